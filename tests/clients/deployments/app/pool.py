"""Run each job that is named on standard input in a new process. usage: python -m pool START_METHOD"""

import multiprocessing
import sys

import jobs

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[1])
    context.set_forkserver_preload(["jobs"])
    for line in sys.stdin:
        context.Process(target=jobs.run, args=[line.strip()]).start()
