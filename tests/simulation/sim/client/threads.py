"""Threads and blocking sockets in virtual time, for the sync client.

A thread is a greenlet that a task of its process's event loop runs. It switches where it blocks, and at
random before each call on a TCP socket. Canceling the task raises an exception there, as Ctrl-C would.
"""

import asyncio
import itertools
import math
import os
import random
import select
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from copy import copy
from functools import partialmethod
from types import ModuleType
from typing import Any

import pytest
import redis
from greenlet import getcurrent, greenlet

from resplock.client import process
from resplock.client.runtime import sync_driver, sync_runtime, threads

# --- threads --------------------------------------------------------------------------------------


async def in_thread(function: Callable[..., Any], *args: Any, **options: Any) -> Any:
    """Call a blocking function, in the thread that the current task stands for."""
    child = greenlet(function)
    outcome = child.switch(*args, **options)
    while not child.dead:
        try:
            result = await outcome
        except (OSError, asyncio.CancelledError) as error:
            outcome = child.throw(error)
        else:
            outcome = child.switch(result)
    return outcome


def _block_on(awaitable: Awaitable[Any]) -> Any:
    return getcurrent().parent.switch(awaitable)


def _sleep(seconds: float) -> None:
    _block_on(asyncio.sleep(seconds))


class _Waiters(list[asyncio.Future[None]]):
    """The threads that wait for a change of one object."""

    def wake(self) -> None:
        for future in self:
            if not (future.done() or future.get_loop().is_closed()):
                future.set_result(None)


def _wait(condition: Callable[[], object], timeout_s: float | None, *lists: _Waiters) -> bool:
    """Block until the condition holds, and return whether it does."""
    loop = asyncio.get_running_loop()
    until = math.inf if timeout_s is None or timeout_s < 0 else loop.time() + timeout_s
    while not condition() and loop.time() < until:
        future = loop.create_future()
        timer = loop.call_at(until, _Waiters([future]).wake)
        try:
            for each in lists:
                each.append(future)
            _block_on(future)
        finally:
            timer.cancel()
            for each in lists:
                each.remove(future)
    return bool(condition())


class _Thread:
    def __init__(self, target: Callable[[], None], name: str, daemon: bool) -> None:
        self._target, self._name = target, name

    def start(self) -> None:
        asyncio.get_running_loop().create_task(in_thread(self._target), name=self._name)


class _Lock:
    def __init__(self) -> None:
        self._is_locked = False
        self._waiters = _Waiters()

    def acquire(self, timeout: float = -1) -> bool:
        is_free = _wait(lambda: not self._is_locked, timeout, self._waiters)
        self._is_locked = True
        return is_free

    def locked(self) -> bool:
        return self._is_locked

    def release(self, *_: object) -> None:
        if not self._is_locked:
            raise RuntimeError("release unlocked lock")
        self._is_locked = False
        self._waiters.wake()

    __enter__, __exit__ = acquire, release


# --- sockets --------------------------------------------------------------------------------------


class _Socket(asyncio.Protocol):
    """A socket on a simulated connection, or one end of a socket pair."""

    def __init__(self, system: _System) -> None:
        self.write: Callable[[bytes], None] = lambda _: None
        self.transport: Any = None
        self.waiters = _Waiters()
        self._system = system
        self._data = b""
        self._has_ended = False
        self._error: Exception | None = None
        self._timeout_s: float | None = None
        self._descriptor = next(system.descriptors)
        system.sockets[self._descriptor] = self

    def connection_made(self, transport: Any) -> None:
        self.transport, self.write = transport, transport.write

    def data_received(self, data: bytes) -> None:
        self._data += data
        self.waiters.wake()

    def eof_received(self) -> bool:
        self.connection_lost(None)
        return True  # only the client can close its end

    def connection_lost(self, exc: Exception | None) -> None:
        self._has_ended, self._error = True, self._error or exc
        self.waiters.wake()

    def is_readable(self) -> bool:
        return bool(self._data) or self._has_ended

    def fileno(self) -> int:
        return self._descriptor

    def settimeout(self, timeout_s: float | None) -> None:
        self._timeout_s = timeout_s

    def setblocking(self, blocks: bool) -> None:
        self._timeout_s = None if blocks else 0

    def getsockname(self) -> tuple[str, int]:
        return "127.0.0.1", 50_000

    getpeername = getsockname

    def send(self, data: bytes) -> int:
        """Like `sendall`, but sometimes find the buffer full."""
        if self.transport is not None and self._system.rng.random() < 0.02:
            raise BlockingIOError
        self.sendall(data)
        return len(data)

    def sendall(self, data: bytes) -> None:
        self._enter()
        self.write(data)

    def recv(self, size: int) -> bytes:
        self._enter()
        if not _wait(self.is_readable, self._timeout_s, self.waiters):
            raise TimeoutError if self._timeout_s else BlockingIOError
        if self.transport is not None and self._system.rng.random() < 0.1:
            size = self._system.rng.randint(1, 20)
        data, self._data = self._data[:size], self._data[size:]
        return data

    def recv_into(self, buffer: bytearray) -> int:
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def shutdown(self, _how: int) -> None:
        self.connection_lost(None)
        if self.transport is not None:
            self.transport.close()

    def close(self) -> None:
        self.shutdown(socket.SHUT_RDWR)
        self._descriptor = -1

    def _enter(self) -> None:
        # The client writes to a socket pair while it holds a real mutex, which excludes no greenlet.
        if self.transport is not None:
            self._system.preempt()
        if self._descriptor < 0:
            raise OSError("bad file descriptor")
        if self._error is not None:
            raise copy(self._error)  # a traceback here would keep the socket's owner alive


class _Poll:
    def __init__(self, system: _System) -> None:
        self._system = system
        self._sockets: dict[int, _Socket] = {}

    def register(self, descriptor: int, _events: int) -> None:
        self._sockets[descriptor] = self._system.sockets[descriptor]

    def poll(self, timeout_ms: float) -> list[tuple[int, int]]:
        def ready() -> list[tuple[int, int]]:
            return [(fd, select.POLLIN) for fd, it in self._sockets.items() if it.is_readable()]

        _wait(ready, timeout_ms / 1000, *(each.waiters for each in self._sockets.values()))
        return ready()


class _System:
    """The sockets and the scheduler of all simulated processes."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.descriptors = itertools.count(3)
        self.sockets: dict[int, _Socket] = {}

    def preempt(self) -> None:
        if self.rng.random() < 0.3:
            _sleep(self.rng.choice((0, 0.002)))

    def socketpair(self) -> tuple[_Socket, _Socket]:
        reader, writer = _Socket(self), _Socket(self)
        writer.write = reader.data_received
        return reader, writer


def _connect(connection: Any, system: _System) -> _Socket:
    own = _Socket(system)
    _block_on(asyncio.get_running_loop().create_connection(lambda: own, connection.host))
    own.settimeout(connection.socket_timeout)
    return own


# --- replacing the standard library ---------------------------------------------------------------


class _Module:
    """A module with replacements, which the real threads of earlier tests do not see."""

    def __init__(self, module: ModuleType, **replacements: Any) -> None:
        self._module, self._replacements = module, replacements
        self._thread = threading.get_ident()

    def __getattr__(self, name: str) -> Any:
        if name in self._replacements and threading.get_ident() == self._thread:
            return self._replacements[name]
        return getattr(self._module, name)


@contextmanager
def simulated_threads(rng: random.Random, pid_of: Callable[[Any], int]) -> Iterator[None]:
    """Make the sync client and redis-py use these threads and sockets. `pid_of` gets an event loop."""
    system = _System(rng)

    def getpid() -> int:
        with suppress(RuntimeError):
            return pid_of(asyncio.get_running_loop())
        return os.getpid()

    def can_read(connection: Any, timeout: float = 0) -> bool:
        return _wait(connection._sock.is_readable, timeout, connection._sock.waiters)

    fake_threading = _Module(
        threading,
        Thread=_Thread,
        Lock=_Lock,
        current_thread=asyncio.current_task,
        get_ident=lambda: id(asyncio.current_task()),
    )
    with pytest.MonkeyPatch.context() as patch:
        for module in (threads, sync_driver, sync_runtime):
            patch.setattr(module, "threading", fake_threading)
        patch.setattr(sync_runtime, "time", _Module(time, sleep=_sleep))
        patch.setattr(sync_driver, "select", _Module(select, poll=lambda: _Poll(system)))
        sockets = _Module(socket, socket=_Socket, socketpair=system.socketpair)
        patch.setattr(sync_driver, "socket", sockets)
        patch.setattr(process, "os", _Module(os, getpid=getpid))
        patch.setattr(redis.Connection, "_connect", partialmethod(_connect, system))
        patch.setattr(redis.Connection, "can_read", can_read)
        # The client's global state must not outlive the run.
        patch.setattr(
            threads, "_threads", process.PerProcess(threads.Threads, threads._threads_key)
        )
        patch.setattr(threads._this_thread, "owner", None)
        patch.setattr(sync_driver, "_drivers", {})
        yield
    for each in system.sockets.values():  # their finalizers would keep the whole run alive
        each.transport, each.write = None, lambda _: None
