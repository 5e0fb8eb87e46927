"""Forward the signals of `resplock run` to its command, and mirror the command's job-control stops.

The command stays in this process group, so that it can use the terminal, and so that SIGKILL and SIGSTOP for
the group reach it. Only signals that did not reach it that way are forwarded; see `group_monitor`.

Invariant: this process, which renews the lock, stops itself only while the whole process tree is stopped.
"""

import os
import signal
from collections.abc import Callable

from resplock.cli.run.process_tree import ProcessTree
from resplock.cli.run.signals import (
    JOB_CONTROL_STOPS,
    TERMINATING,
    BlockedSignals,
    take_default_action,
    take_pending,
)

_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGTSTP, signal.SIGWINCH)
"""Signals that a terminal sends to its foreground process group."""
_SIGNALS_PER_POLL_MAX = 16
"""Bounds one poll, so that a flood of signals cannot starve the caller."""


class SignalForwarder:
    """Handles the signals that arrive after the command has started. Use it on the main thread."""

    def __init__(
        self,
        tree: ProcessTree,
        signals: BlockedSignals,
        signal_all: bool,
        before_resume: Callable[[], None],
    ) -> None:
        """Create a forwarder.

        signal_all: forward terminating signals to the descendants too.
        before_resume: called when this process is continued, before it continues any other process.
        """
        self.received: set[int] = set()
        """The terminating signals that have arrived."""
        self._tree = tree
        self._signals = signals
        self._signal_all = signal_all
        self._before_resume = before_resume
        self._requested_stop: int | None = None
        """The last job-control stop signal, until SIGCONT arrives."""

    def poll(self) -> None:
        """Wait up to 100 ms for a signal or a child's exit, and handle all that have occurred."""
        self._forward(self._signals.wait())
        was_running = self._tree.returncode is None
        self._tree.reap()
        if was_running and self._tree.returncode is not None:
            self._requested_stop = None  # the command handled the signal without stopping
        # Check after reaping, so that a group signal that killed the command is known along with its exit.
        for _ in range(_SIGNALS_PER_POLL_MAX):
            pending = signal.sigpending() - {signal.SIGCHLD}
            if not pending:
                break
            if take_pending(min(pending)):  # in the kernel's order of delivery
                self._forward(min(pending))
        if number_to_mirror := self._stop_to_mirror():
            self._suspend(number_to_mirror)

    def _forward(self, number: int) -> None:
        if number == signal.SIGCHLD:  # only a wake-up: a child's change, or the 100 ms tick
            return
        is_for_group = self._was_sent_to_group(number)
        if number in JOB_CONTROL_STOPS:
            if signal.SIGCONT in signal.sigpending():
                return  # SIGCONT cancels pending stop signals, including the monitor's copy
            self._requested_stop = number
        elif number == signal.SIGCONT:
            self._requested_stop = None
        groups = []
        if is_for_group:
            groups = self._tree.relay_group_signal(number)
        else:
            self._tree.signal_command(number)
        if number in TERMINATING:
            self.received.add(number)
            if self._signal_all:
                self._tree.signal_descendants(number, skipped_groups=groups)
            elif number not in self._signals.inherited_ignored:
                self._tree.mark_signaled(groups)

    def _was_sent_to_group(self, number: int) -> bool:
        monitor = self._tree.monitor
        is_for_group = monitor.has_received(number)
        if is_for_group is None:  # there is no monitor, so guess
            return number in _TERMINAL_SIGNALS and _is_in_foreground()
        # timeout(1) signals its child and then the group. Merge the two, as the kernel would have.
        if is_for_group and number in TERMINATING and take_pending(number):
            monitor.has_received(number)
        return is_for_group

    def _stop_to_mirror(self) -> int | None:
        """Return the signal with which this process should stop, so that a shell regains the terminal.

        If only the command is stopped, this process keeps running, and the command keeps its lock.
        """
        tree = self._tree
        if tree.returncode is not None:
            # The command has exited. Stop only along with the background processes that keep the lock.
            is_ignored = self._requested_stop in self._signals.inherited_ignored
            return (
                self._requested_stop if tree.has_background_processes() and not is_ignored else None
            )
        # An editor in raw mode reads Ctrl-Z as a key, and then sends SIGTSTP to itself.
        if self._requested_stop or (tree.stop_signal == signal.SIGTSTP and _is_in_foreground()):
            return tree.stop_signal
        return None

    def _suspend(self, number: int) -> None:
        self._requested_stop = self._tree.stop_signal = None
        with self._tree.frozen():
            if signal.SIGCONT not in signal.sigpending():  # unless the job was continued meanwhile
                with self._tree.monitor.watching_command():
                    take_default_action(number)
            self._before_resume()
        if signal.SIGCONT not in signal.sigpending():
            # The kernel discarded the stop, because no shell could resume this group. Do the same for a
            # command in its own group.
            self._tree.relay_group_signal(signal.SIGCONT)


def _is_in_foreground() -> bool:
    """Return whether this process is in the terminal's foreground process group."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        return False
    finally:
        os.close(terminal)
