"""Run `resplock` with a SIGUSR1 handler that forces a full garbage collection.

A full collection may not occur naturally for hours, so bench.scale forces one to measure the pause.

usage: python -m bench.launchers.collecting serve ...
"""

import gc
import signal

from resplock.cli import main

if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, lambda *_: gc.collect())
    main()
