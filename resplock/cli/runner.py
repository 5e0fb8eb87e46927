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

from resplock.cli.messages import finish, tell
from resplock.cli.process_tree import ProcessTree

if TYPE_CHECKING:
    from resplock.cli.successes import Successes
    from resplock.client import Lock, Lost, Semaphore

_ENDING = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT)
"""Signals that ask the command to exit."""
_PASSED_ON = (*_ENDING, signal.SIGUSR1, signal.SIGUSR2)
_OF_THE_TERMINAL = (signal.SIGINT, signal.SIGQUIT)
"""Signals that a terminal also sends to the command, because it is in the same process group."""
_WRONG_PASSWORD = "invalid username-password pair"
"""Part of Redis's error for a wrong password. The error for a missing password mentions HELLO instead."""
_LOOK_EVERY_S = 0.1
_SILENCE_S = 1.0
"""How long background processes may keep the lock before a message reports it."""


class Exit(IntEnum):
    """The exit statuses of `resplock run` itself, which commands should avoid. See --help."""

    LOST = 123
    TIMED_OUT = 124
    NO_LOCK = 125
    CANNOT_RUN = 126
    NOT_FOUND = 127


class Rules(NamedTuple):
    """Options for running a command.

    grace_s: the time allowed to exit, for the command after lock loss and for its descendants after a signal.
    closes: release the lock when the command exits, even if background processes remain.
    signals_all: forward terminating signals to the descendants immediately.
    taken_status: the exit status if the lock is not acquired in time; None means 124 and a message.
    """

    grace_s: float
    closes: bool = False
    signals_all: bool = False
    taken_status: int | None = None


class Signalled(BaseException):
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
        rules: Rules,
        successes: Successes | None = None,
    ) -> None:
        """successes: with --once, the marker that keeps a command from running again after a success."""
        self._lock = lock
        self._command = command
        self._rules = rules
        self._successes = successes
        self._tree: ProcessTree | None = None
        self._is_starting = False
        self._early: list[int] = []  # signals that arrived before the command was started
        self._has_started = threading.Event()
        self._is_ending = False
        self._has_ended = threading.Event()
        self._is_lost = False
        self._is_loss_reported = threading.Event()
        lock.on_lost(self._end_command)

    def run(self) -> int:
        """Acquire the lock, run the command, and return the exit status."""
        try:
            with self._signals():
                return self._run_with_lock()
        except Signalled as signalled:
            return 128 + signalled.number
        finally:
            finish()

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
            refusal = self._acquire()
            return self._run_and_release() if refusal is None else refusal
        except Signalled:
            if self._lock.version is not None:  # the signal came just after the grant
                self._release()
            raise

    def _acquire(self) -> int | None:
        """Acquire the lock. Return None on success, or the exit status if the command must not run."""
        from redis import AuthenticationError, RedisError

        try:
            if self._successes is not None and self._successes.are_known():
                return 0
            if self._lock.acquire():
                return None
        except (RedisError, OSError) as error:
            reason = str(error)
            if isinstance(error, AuthenticationError) and _WRONG_PASSWORD not in reason:
                reason = "the server wants a password: --url redis://:PASSWORD@HOST:PORT"
            _say(f"cannot acquire the lock {self._name}: {reason}")
            return Exit.NO_LOCK
        if self._rules.taken_status is not None:
            return self._rules.taken_status
        _say(f"could not acquire the lock {self._name} in time{self._describe_holder()}")
        return Exit.TIMED_OUT

    def _run_and_release(self) -> int:
        status: int = Exit.LOST
        if self._has_succeeded_meanwhile():
            status = 0
        elif not self._lock.lost:  # this process may have been suspended since the grant
            try:
                tree = self._start_command()
            except FileNotFoundError:
                _say(f"{self._command[0]}: not found")
                status = Exit.NOT_FOUND
            except OSError as error:
                _say(f"{self._command[0]}: {error.strerror}")
                status = Exit.CANNOT_RUN
            else:
                # If this raises, the lock is not released: the command may still run.
                status = self._wait_for_end(tree)
                if not status and not self._is_ending and not self._lock.lost:
                    self._note_success()
        return Exit.LOST if self._release() else status

    def _has_succeeded_meanwhile(self) -> bool:
        """Return whether a previous holder has done the work. On an error, assume that none has."""
        from redis import RedisError

        try:
            return self._successes is not None and self._successes.are_known()
        except (RedisError, OSError):
            return False

    def _note_success(self) -> None:
        from redis import RedisError

        try:
            if self._successes is not None:
                self._successes.note(self._lock.version)
        except (RedisError, OSError) as error:
            _say(f"could not note that the command has succeeded, so it may run again: {error}")

    def _wait_for_end(self, tree: ProcessTree) -> int:
        """Wait for the command and all other work under the lock. Return the command's exit status."""
        status = tree.wait(self._check_clock)
        self._wait_for_background(tree)
        if self._is_ending:
            tree.end_descendants(self._rules.grace_s)
        self._has_ended.set()
        return 128 - status if status < 0 else status

    def _start_command(self) -> ProcessTree:
        self._is_starting = True
        environment = {**os.environ, **self._variables()}
        tree = self._tree = ProcessTree(self._command, environment, is_tied=not self._rules.closes)
        self._has_started.set()
        for number in self._early:
            self._pass_on(number, None)
        return tree

    def _wait_for_background(self, tree: ProcessTree) -> None:
        """Wait until the background processes have exited, or termination has been requested."""
        silent_until = time.monotonic() + _SILENCE_S
        while not self._is_ending and tree.is_kept_open(_LOOK_EVERY_S):
            self._check_clock()
            if time.monotonic() >= silent_until:
                silent_until = math.inf
                _say(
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
                self._is_loss_reported.wait(_SILENCE_S)
            else:
                _say(f"the lock {self._name} was lost: {error}")
            return True
        except (RedisError, OSError) as error:
            _say(
                f"could not release the lock {self._name}, which ends --grace after its TTL: {error}"
            )
        return False

    def _end_command(self, lost: Lost) -> None:
        """Terminate the command after the lock is lost, and report the loss. Runs on a client thread.

        The command gets SIGTERM first, because it may need its descendants to finish. They get SIGTERM
        halfway through the grace period, and all remaining processes get SIGKILL at its end.
        """
        self._has_started.wait()
        assert self._tree is not None
        self._is_lost = self._is_ending = True
        grace_s, passed_s = self._rules.grace_s, lost.overdue_s
        if passed_s < grace_s:
            self._tree.signal_command(signal.SIGTERM)
        _say(f"the lock {self._name} was lost, ending the command: {lost.reason}")
        self._is_loss_reported.set()
        until = _clock() + grace_s - passed_s
        if not self._ends_before(until - grace_s / 2) and _clock() < until:
            self._tree.signal_descendants(signal.SIGTERM)
        has_ended = self._ends_before(until)
        while not has_ended:
            self._tree.signal_all(signal.SIGKILL)
            has_ended = self._has_ended.wait(_LOOK_EVERY_S)

    def _ends_before(self, deadline: float) -> bool:
        """Return whether all work stops before the deadline. Time in system suspend counts."""
        while (left_s := deadline - _clock()) > 0:
            if self._has_ended.wait(min(left_s, _LOOK_EVERY_S)):
                return True
        return self._has_ended.is_set()

    # --- signals ----------------------------------------------------------------------------------

    @contextmanager
    def _signals(self) -> Iterator[None]:
        """Forward signals to the command. Before the command starts, a signal aborts the wait for the
        lock."""
        numbers = set(_PASSED_ON)
        if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
            numbers.remove(signal.SIGHUP)  # ignored by nohup(1); the command inherits that
        before = {number: signal.signal(number, self._pass_on) for number in numbers}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def _pass_on(self, number: int, _: FrameType | None) -> None:
        tree = self._tree
        if tree is None:
            self._early.append(number)
            if not self._is_starting and len(self._early) == 1:
                raise Signalled(number)  # only once, so the release is not interrupted
        elif number not in _ENDING:
            tree.signal_command(number)
        else:
            self._is_ending = True
            if number in _OF_THE_TERMINAL and _is_in_foreground():
                tree.note_terminal_signal()
            elif self._rules.signals_all:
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


def _say(text: str) -> None:
    tell(f"resplock: {text}", is_error=True)
