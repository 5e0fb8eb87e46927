"""Detect whether a signal was sent to `resplock run` alone, or to its whole process group.

The command shares the group, so forwarding a group signal would deliver it twice. The kernel does not tell
the receiver how a signal was addressed. The monitor is an idle child process in the same group, with all
signals blocked: if a signal is pending there too, it was sent to the group.

The monitor has its own name and command line. Otherwise `pkill -f resplock` would reach it too, and the
signal would never be forwarded. That requires Linux, so there is no monitor on other systems.
"""

import os
import select
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from resplock.cli.run import launch, procfs
from resplock.cli.run.signals import TERMINATING, take_pending

_WATCH, _UNWATCH = 254, 255
"""Requests are single bytes: one of these, or a signal number. Only a signal number gets a reply."""
_REPLY_TIMEOUT_S = 3.0
_SETTLE_S = 0.05
"""How long to wait for a terminating signal. systemd and timeout(1) signal the main process first, and the
other processes just afterwards."""
_WATCH_INTERVAL_S = 0.1
_STALE_AFTER_S = 2.0
"""A signal that is not queried for this long was sent to the monitor alone, and is discarded."""


class GroupMonitor:
    """The handle of the monitor process. All methods keep working, without effect, if it is gone."""

    def __init__(self, command_pid: int) -> None:
        """Start the monitor, if possible. All signals must be blocked."""
        self.pid: int | None = None
        self._socket: socket.socket | None = None
        if sys.platform != "linux":
            return
        with suppress(OSError):  # out of processes or descriptors
            self.pid, self._socket = launch.start_helper(
                b"pgrp-monitor", lambda connection: _serve(connection, command_pid)
            )
            self._socket.settimeout(_REPLY_TIMEOUT_S)

    def has_received(self, number: int) -> bool | None:
        """Return whether the monitor got this signal too, and consume it. None means unknown."""
        self._send(number)
        return self._receive()

    @contextmanager
    def watching_command(self) -> Iterator[None]:
        """In this block, the monitor continues this process if it is stopped and the command is not."""
        self._send(_WATCH)
        try:
            yield
        finally:
            self._send(_UNWATCH)

    def disconnect(self) -> None:
        """Stop using the monitor, which then exits."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _send(self, request: int) -> None:
        if self._socket is not None:
            try:
                self._socket.send(bytes([request]), socket.MSG_NOSIGNAL)
            except OSError:
                self.disconnect()

    def _receive(self) -> bool | None:
        """Return the monitor's reply, or None if it is gone or too slow, after which it is not used again."""
        if self._socket is not None:
            with suppress(OSError):
                if reply := self._socket.recv(1):
                    return bool(reply[0])
        self.disconnect()  # a late reply would be taken for the next one
        return None


def _serve(connection: socket.socket, command_pid: int) -> None:
    """Run the monitor process until the connection is closed."""
    requests = select.poll()
    requests.register(connection, select.POLLIN)
    # The signals that were pending at the last idle check. If no request follows, they are stale.
    unclaimed: set[int] = set()
    while True:
        if not requests.poll(_STALE_AFTER_S * 1000):
            for number in unclaimed:
                take_pending(number)
            unclaimed = set(signal.sigpending())
            continue
        unclaimed.clear()
        request = connection.recv(1)
        if not request:
            return
        if request[0] == _WATCH:
            while not requests.poll(_WATCH_INTERVAL_S * 1000):
                _continue_parent_if_running(command_pid)
        elif request[0] != _UNWATCH:
            connection.send(bytes([_await_signal(request[0])]))


def _await_signal(number: int) -> bool:
    """Consume a signal and return whether it arrived. Wait briefly, but only for a terminating signal."""
    deadline = time.monotonic() + (_SETTLE_S if number in TERMINATING else 0)
    while not take_pending(number):
        if time.monotonic() >= deadline:
            return False
        time.sleep(_SETTLE_S / 10)
    return True


def _continue_parent_if_running(command_pid: int) -> None:
    """Continue the stopped parent if the command was continued or killed behind its back."""
    command, parent = procfs.read_process(command_pid), procfs.read_process(os.getppid())
    if command and parent and command.parent == parent.pid:
        # The states of ps(1): T is stopped by a signal, and t is stopped by a debugger.
        if parent.state == b"T" and command.state not in (b"T", b"t"):
            os.kill(parent.pid, signal.SIGCONT)
