"""Acquire a lock, run a command under it, and forward signals to the command.

The main thread waits for the command and forwards signals. The client's threads renew the lock, and one of
them terminates the command if the lock is lost.

Invariant: while this process runs, no other client is granted the lock until the work has stopped.

- If the command is terminated (by a signal, or because the lock is lost), its descendants are terminated and
  waited for too. The command goes first, because it may need them for cleanup.
- If the command exits by itself, its background processes keep the lock, as with flock(1), until the last one
  closes a descriptor inherited from the command. Daemons close inherited descriptors, so they do not count.
- If the lock is broken or no server is reachable, the client considers the lock lost before the server frees
  it. The lock-delay (DELAY) then blocks other owners for as long as the command has to exit. That time counts
  from the hold's deadline, and includes time during which the machine is suspended.

Not covered: processes that do not descend from the command (see `process_tree`); systems other than Linux,
where only the command itself is terminated; other users' processes, which cannot be signaled; a lock that is
broken while no server is reachable; and SIGKILL of this process. After SIGKILL, the lock is no longer
renewed, and Linux sends SIGTERM to the command but not to its descendants.

The command stays in this process group, so that it can read from the terminal and receive its signals.
"""

from __future__ import annotations

import math
import os
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import IntEnum
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple

from resplock.cli.messages import flush_streams, print_line
from resplock.cli.process_tree import ProcessTree

if TYPE_CHECKING:
    from resplock.cli.once_marker import OnceMarker
    from resplock.client import Lock, Lost, Semaphore

_TERMINATING = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT)
"""Signals that ask the command to exit."""
_FORWARDED = (*_TERMINATING, signal.SIGUSR1, signal.SIGUSR2)
_KEYBOARD_SIGNALS = (signal.SIGINT, signal.SIGQUIT)
"""Signals that a terminal also sends to the command, because it is in the same process group."""
_WRONG_PASSWORD = "invalid username-password pair"
"""Part of Redis's error for a wrong password. The error for a missing password mentions HELLO instead."""
_POLL_INTERVAL_S = 0.1
_NOTICE_DELAY_S = 1.0
"""How long background processes may keep the lock before a message reports it."""


class ExitStatus(IntEnum):
    """The exit statuses of `resplock run` itself, which commands should avoid. See --help."""

    LOST = 123
    TIMED_OUT = 124
    SERVER_ERROR = 125
    CANNOT_EXECUTE = 126
    NOT_FOUND = 127


class RunOptions(NamedTuple):
    """Options for running a command.

    grace_s: the time allowed to exit, for the command after lock loss and for its descendants after a signal.
    close: release the lock when the command exits, even if background processes remain.
    signal_all: forward terminating signals to the descendants immediately.
    conflict_status: the exit status if the lock is not acquired in time; None means 124 and a message.
    """

    grace_s: float
    close: bool = False
    signal_all: bool = False
    conflict_status: int | None = None


class Interrupted(BaseException):
    """A signal arrived before the command was started."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


class Runner:
    """Runs one command under a lock, and forwards signals to it."""

    def __init__(
        self,
        lock: Lock | Semaphore,
        command: Sequence[str],
        options: RunOptions,
        once_marker: OnceMarker | None = None,
    ) -> None:
        """once_marker: with --once, the marker that keeps a command from running again after a success."""
        self._lock = lock
        self._command = command
        self._options = options
        self._once_marker = once_marker
        self._tree: ProcessTree | None = None
        self._is_starting = False
        self._early_signals: list[int] = []  # signals that arrived before the command was started
        self._has_started = threading.Event()
        self._is_terminating = False
        self._has_exited = threading.Event()
        self._is_lost = False
        self._is_loss_reported = threading.Event()
        lock.on_lost(self._terminate_after_loss)

    def run(self) -> int:
        """Acquire the lock, run the command, and return the exit status."""
        try:
            with self._signals():
                return self._run_with_lock()
        except Interrupted as interrupted:
            return 128 + interrupted.number
        finally:
            flush_streams()

    @property
    def _name(self) -> str:
        return repr(self._lock.name)

    def _describe_holder(self) -> str:
        """Return a message suffix that names the lock's holder, or "" if the holder is unknown."""
        from redis import RedisError

        try:
            info = self._lock.info()
        except (RedisError, OSError):
            return ""
        owner = info and info.get("owner")
        return f": it is held by {owner.decode(errors='replace')!r}" if owner else ""

    # --- running under the lock -------------------------------------------------------------------

    def _run_with_lock(self) -> int:
        try:
            status = self._acquire()
            return self._run_and_release() if status is None else status
        except Interrupted:
            if self._lock.version is not None:  # the signal came just after the grant
                self._release()
            raise

    def _acquire(self) -> int | None:
        """Acquire the lock. Return None on success, or the exit status if the command must not run."""
        from redis import AuthenticationError, RedisError

        try:
            if self._once_marker is not None and self._once_marker.exists():
                return 0
            if self._lock.acquire():
                return None
        except (RedisError, OSError) as error:
            reason = str(error)
            if isinstance(error, AuthenticationError) and _WRONG_PASSWORD not in reason:
                reason = "the server wants a password: --url redis://:PASSWORD@HOST:PORT"
            _report(f"cannot acquire the lock {self._name}: {reason}")
            return ExitStatus.SERVER_ERROR
        if self._options.conflict_status is not None:
            return self._options.conflict_status
        _report(f"could not acquire the lock {self._name} in time{self._describe_holder()}")
        return ExitStatus.TIMED_OUT

    def _run_and_release(self) -> int:
        status: int = ExitStatus.LOST
        if self._has_succeeded_meanwhile():
            status = 0
        elif not self._lock.lost:  # this process may have been suspended since the grant
            try:
                tree = self._start_command()
            except FileNotFoundError:
                _report(f"{self._command[0]}: not found")
                status = ExitStatus.NOT_FOUND
            except OSError as error:
                _report(f"{self._command[0]}: {error.strerror}")
                status = ExitStatus.CANNOT_EXECUTE
            else:
                # If this raises, the lock is not released: the command may still run.
                status = self._wait_for_exit(tree)
                if not status and not self._is_terminating and not self._lock.lost:
                    self._record_success()
        return ExitStatus.LOST if self._release() else status

    def _has_succeeded_meanwhile(self) -> bool:
        """Return whether a previous holder has done the work. On an error, assume that none has."""
        from redis import RedisError

        try:
            return self._once_marker is not None and self._once_marker.exists()
        except (RedisError, OSError):
            return False

    def _record_success(self) -> None:
        from redis import RedisError

        try:
            if self._once_marker is not None:
                self._once_marker.write(self._lock.version)
        except (RedisError, OSError) as error:
            _report(f"could not note that the command has succeeded, so it may run again: {error}")

    def _wait_for_exit(self, tree: ProcessTree) -> int:
        """Wait for the command and all other work under the lock. Return the command's exit status."""
        status = tree.wait(self._check_clock)
        self._wait_for_background(tree)
        if self._is_terminating:
            tree.terminate_descendants(self._options.grace_s)
        self._has_exited.set()
        return 128 - status if status < 0 else status

    def _start_command(self) -> ProcessTree:
        self._is_starting = True
        environment = {**os.environ, **self._variables()}
        tree = self._tree = ProcessTree(
            self._command, environment, track_background=not self._options.close
        )
        self._has_started.set()
        for number in self._early_signals:
            self._forward(number, None)
        return tree

    def _wait_for_background(self, tree: ProcessTree) -> None:
        """Wait until the background processes have exited, or termination has been requested."""
        silent_until = time.monotonic() + _NOTICE_DELAY_S
        while not self._is_terminating and tree.has_background_processes(_POLL_INTERVAL_S):
            self._check_clock()
            if time.monotonic() >= silent_until:
                silent_until = math.inf
                _report(
                    f"the command has ended; processes that it left running keep the lock {self._name}"
                )

    def _check_clock(self) -> None:
        """Poll `lost` to detect expiry during a system suspend, which the client's timers do not count."""
        bool(self._lock.lost)

    def _variables(self) -> dict[str, str]:
        token, slot = self._lock.token or b"", self._lock.slot
        return {
            "RESPLOCK_VERSION": str(self._lock.version),
            "RESPLOCK_LOCK": str(self._lock.name),
            "RESPLOCK_OWNER": token.decode(),
            **({} if slot is None else {"RESPLOCK_SLOT": str(slot)}),
        }

    def _release(self) -> bool:
        """Release the lock. Return whether it was lost."""
        from redis import RedisError
        from redis.exceptions import LockNotOwnedError

        try:
            self._lock.release()
        except LockNotOwnedError as error:
            if self._is_lost:
                self._is_loss_reported.wait(_NOTICE_DELAY_S)
            else:
                _report(f"the lock {self._name} was lost: {error}")
            return True
        except (RedisError, OSError) as error:
            _report(
                f"could not release the lock {self._name}, which ends --grace after its TTL: {error}"
            )
        return False

    def _terminate_after_loss(self, lost: Lost) -> None:
        """Terminate the command after the lock is lost, and report the loss. Runs on a client thread.

        The command gets SIGTERM first, because it may need its descendants to finish. They get SIGTERM
        halfway through the grace period, and all remaining processes get SIGKILL at its end.
        """
        self._has_started.wait()
        assert self._tree is not None
        self._is_lost = self._is_terminating = True
        grace_s, passed_s = self._options.grace_s, lost.overdue_s
        if passed_s < grace_s:
            self._tree.signal_command(signal.SIGTERM)
        _report(f"the lock {self._name} was lost, ending the command: {lost.reason}")
        self._is_loss_reported.set()
        until = _clock() + grace_s - passed_s
        if not self._exits_before(until - grace_s / 2) and _clock() < until:
            self._tree.signal_descendants(signal.SIGTERM)
        has_exited = self._exits_before(until)
        while not has_exited:
            self._tree.signal_all(signal.SIGKILL)
            has_exited = self._has_exited.wait(_POLL_INTERVAL_S)

    def _exits_before(self, deadline: float) -> bool:
        """Return whether all work stops before the deadline. Time in system suspend counts."""
        while (left_s := deadline - _clock()) > 0:
            if self._has_exited.wait(min(left_s, _POLL_INTERVAL_S)):
                return True
        return self._has_exited.is_set()

    # --- signals ----------------------------------------------------------------------------------

    @contextmanager
    def _signals(self) -> Iterator[None]:
        """Forward signals to the command. Before the command starts, a signal aborts the wait for the
        lock."""
        numbers = set(_FORWARDED)
        if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
            numbers.remove(signal.SIGHUP)  # ignored by nohup(1); the command inherits that
        before = {number: signal.signal(number, self._forward) for number in numbers}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def _forward(self, number: int, _: FrameType | None) -> None:
        tree = self._tree
        if tree is None:
            self._early_signals.append(number)
            if not self._is_starting and len(self._early_signals) == 1:
                raise Interrupted(number)  # only once, so the release is not interrupted
        elif number not in _TERMINATING:
            tree.signal_command(number)
        else:
            self._is_terminating = True
            if number in _KEYBOARD_SIGNALS and _is_in_foreground():
                tree.note_terminal_signal()
            elif self._options.signal_all:
                tree.signal_all(number)
            else:
                tree.signal_command(number)


def _clock() -> float:
    """Return the client's lock clock, in seconds."""
    from resplock.client.effects import clock

    return clock()


def _is_in_foreground() -> bool:
    """Return whether this process, and thus the command, is in the terminal's foreground process group."""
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


def _report(text: str) -> None:
    print_line(f"resplock: {text}", is_error=True)
