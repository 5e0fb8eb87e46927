"""Detect uWSGI's master, whose forks restrict background threads.

uWSGI's master imports the application and then forks in C, without resetting the interpreter in the child. If
another thread holds or is waiting for the GIL at that moment, the worker can deadlock. In the master, the
client therefore keeps threads only while it holds a lock, and a call returns only when the timer thread has
blocked. Unless uWSGI has --py-call-uwsgi-fork-hooks, the master does not listen for lost locks either, so its
threads wake only for what the application cannot do without: a renewal, a deadline, or `on_contended`.
"""

import sys


def is_master() -> bool:
    """Return whether this process is a uWSGI master, which will fork workers."""
    uwsgi = sys.modules.get("uwsgi")  # exists only inside uWSGI
    if uwsgi is None or not hasattr(uwsgi, "mule_id"):
        return False
    # Workers and mules (uWSGI's background processes) are numbered from 1.
    return bool(uwsgi.worker_id() == 0 and uwsgi.mule_id() == 0)


def forks_without_hooks() -> bool:
    """Return whether this is a uWSGI master that does not reset the interpreter in its workers."""
    return is_master() and not sys.modules["uwsgi"].opt.get("py-call-uwsgi-fork-hooks")
