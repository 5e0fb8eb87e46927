"""A fork server that imports `resplock` once and forks a process for each start.

The imports take a second of CPU time, which would dominate a short end-to-end test. A forked process behaves
like `python -m resplock`, except that all of them share one hash seed.

`forking.py` runs this file and sends requests to its stdin, which is a socket. A request is a single byte,
because macOS has no SOCK_SEQPACKET to delimit longer ones. It carries five file descriptors: a JSON file with
a command line, a directory and an environment; stdin, stdout and stderr; and a pipe for reporting the process
ID and later the exit status.
"""

import json
import os
import runpy
import signal
import socket
import sys

import resplock.cli
import resplock.server.app  # noqa: F401 - what a server imports when it starts


def next_process() -> tuple[bytes, list[int]]:
    """Fork for each request. Return the request and its file descriptors, in the child only."""
    requests = socket.socket(fileno=os.dup(0))
    while True:
        request, files, _, _ = socket.recv_fds(requests, 1, 5)
        if not request:
            sys.exit()  # the test process has exited
        if os.fork() == 0:
            requests.close()
            with open(files[0], "rb") as file:
                return file.read(), files[1:]
        for file in files:
            os.close(file)


def watch(pid: int, report: int) -> None:
    """Report the process ID, and then the exit status once the process exits."""
    os.write(report, b"%d\n" % pid)
    _, status = os.waitpid(pid, 0)
    os.write(report, b"%d\n" % os.waitstatus_to_exitcode(status))


def main() -> None:
    """Serve requests. In each forked process, run `resplock` and then exit."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reap the watcher processes automatically
    request, (*streams, report) = next_process()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if pid:
        for file in (0, 1, *streams):
            os.close(file)
        try:
            watch(pid, report)
        finally:
            os._exit(0)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.close(report)
    for number, file in enumerate(streams):
        os.dup2(file, number)
        os.close(file)
    arguments, directory, environment = json.loads(request)
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(directory)
    sys.argv[1:] = arguments
    runpy.run_module("resplock", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
