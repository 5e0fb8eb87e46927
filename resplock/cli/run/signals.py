"""Receive signals synchronously in `resplock run`.

Every catchable signal is blocked in every thread, and the main thread takes them with sigwait(3). Unlike
handlers, this works for all signals: a real SIGSEGV still kills the process, a SIGPIPE from a renewal stays
pending in the thread that caused it, and a message written from a background job raises no SIGTTOU.

Invariant: no signal other than SIGKILL and SIGSTOP stops or kills this process, unless it calls
`take_default_action`.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

CATCHABLE = frozenset(signal.valid_signals()) - {signal.SIGKILL, signal.SIGSTOP}
TERMINATING = frozenset({signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT})
"""Signals that conventionally ask a process to exit."""
JOB_CONTROL_STOPS = frozenset({signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU})
_IGNORED_BY_DEFAULT = frozenset(
    getattr(signal, name)
    for name in ("SIGCHLD", "SIGCONT", "SIGURG", "SIGWINCH", "SIGINFO")
    if hasattr(signal, name)
)
_IGNORED_BY_PYTHON = frozenset({signal.SIGPIPE, signal.SIGXFSZ})
"""Python ignores these at startup, so the caller's dispositions are unknown. The default is assumed."""
_TICK_S = 0.1


class Interrupted(BaseException):
    """A signal whose default action is termination arrived in an `interruptible` block."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


class BlockedSignals:
    """The process's signals. Create this on the main thread, before any other thread starts."""

    def __init__(self) -> None:
        self._inherited_mask = signal.pthread_sigmask(signal.SIG_BLOCK, CATCHABLE)
        ignored = {number for number in CATCHABLE if signal.getsignal(number) is signal.SIG_IGN}
        self.inherited_ignored = ignored - _IGNORED_BY_PYTHON
        """The signals that the caller ignores, such as SIGHUP under nohup(1)."""
        self._is_interruptible = False
        # This handler runs only in `interruptible`, the one place where SIGCHLD is unblocked.
        signal.signal(signal.SIGCHLD, lambda *_: self._act_on_pending())
        threading.Thread(target=self._tick, name="signal ticker", daemon=True).start()

    def wait(self) -> int:
        """Wait for a signal and return its number. A SIGCHLD arrives at least every 100 ms."""
        return signal.sigwait(CATCHABLE)

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Raise Interrupted in the block, at most once, if a signal would have terminated the process.

        Stop signals stop the process. Signals that the caller blocks stay pending for the command.
        """
        try:
            self._is_interruptible = True
            # All other signals stay blocked. When one is pending, the ticker thread sends SIGCHLD, which
            # interrupts any system call, and whose handler raises Interrupted.
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
            yield
            self._act_on_pending()  # a signal may have arrived since the last tick
        finally:
            self._is_interruptible = False
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])

    def restore_inherited(self) -> None:
        """Restore the caller's dispositions and mask. Call this in the child, between fork and exec."""
        for number in CATCHABLE:
            is_ignored = number in self.inherited_ignored
            signal.signal(number, signal.SIG_IGN if is_ignored else signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._inherited_mask)

    def _act_on_pending(self) -> None:
        """In an `interruptible` block, emulate the default action of each pending signal."""
        harmless = self.inherited_ignored | _IGNORED_BY_DEFAULT | _IGNORED_BY_PYTHON
        for number in sorted(signal.sigpending() - self._inherited_mask):
            if not self._is_interruptible or not take_pending(number) or number in harmless:
                continue
            if number in JOB_CONTROL_STOPS:
                take_default_action(number)
            else:
                self._is_interruptible = False  # the cleanup must not be interrupted
                raise Interrupted(number)

    def _tick(self) -> None:
        """Wake the main thread with SIGCHLD: from `wait`, or from a system call in `interruptible`.

        sigtimedwait(2) cannot replace this. macOS lacks it, and CPython's wrapper returns uninitialized
        data if the process is stopped for longer than the timeout.
        """
        main_thread = threading.main_thread().ident
        assert main_thread is not None
        while True:
            time.sleep(_TICK_S)
            # In `interruptible`, disturb the main thread only if there is a signal to act on. On macOS,
            # a signal is pending for the main thread alone, so this thread cannot see it.
            if not self._is_interruptible or signal.sigpending() or sys.platform != "linux":
                signal.pthread_kill(main_thread, signal.SIGCHLD)


def send(pid: int, number: int) -> None:
    """Signal a process, unless it has exited, or belongs to another user, as with sudo."""
    with suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def take_pending(number: int) -> bool:
    """Consume a blocked signal without waiting. Return whether it was pending."""
    if hasattr(signal, "sigtimedwait"):
        return signal.sigtimedwait([number], 0) is not None
    return number in signal.sigpending() and signal.sigwait([number]) == number


def take_default_action(number: int) -> None:
    """Stop or terminate this process with a signal. Call this on the main thread.

    Returns when the process is continued, or immediately if the kernel discards the signal, as it does for
    PID 1 and for job-control stops in an orphaned process group.
    """
    if number == signal.SIGSTOP:  # it can be neither handled nor blocked
        signal.raise_signal(number)
        return
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)
    # The signal is pending, and takes effect as soon as it is unblocked.
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
    signal.pthread_sigmask(signal.SIG_BLOCK, [number])
