"""The driver for threads and greenlets. Its coroutines block instead of suspending, except in `sync_tasks`.

One thread at a time owns a socket. A caller that finds the connection idle writes and reads by itself, which
saves two thread switches. In every other case, the connection's I/O thread does, which exists only while it
has work.

Invariant: a caller that is interrupted while it owns the socket closes it. A signal handler can raise between
any two steps, and a lost byte would give later replies to the wrong commands.
"""

import _thread
import atexit
import importlib
import select
import socket
import ssl
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any

from redis.exceptions import RedisError, ResponseError

from resplock.client import uwsgi
from resplock.client.process import ForkedError, process_key, raise_if_forked
from resplock.client.protocol.effects import clock
from resplock.client.protocol.loss_listener import LossListener
from resplock.client.protocol.retries import is_interrupt
from resplock.client.runtime.hooks import has_custom_io
from resplock.client.runtime.pipeline import Pipeline, Request, Work
from resplock.client.runtime.session import Session
from resplock.client.runtime.threads import Threads, current_threads

_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_READ_BYTES = 32768
"""More than a TLS record, so that OpenSSL keeps no data that `poll` cannot see."""
_LINGER_S = 1.0
"""How long an I/O thread waits for more work."""
_WRITE_RETRY_S = 0.005
_WRITE_CHECK_S = 0.02
"""How often a caller that awaits its reply writes the requests of other threads, which cannot wake it."""
_BLOCK_MAX_S = 60.0
_EXIT_WAIT_S = 0.3


def run_blocking[Result](
    function: Callable[..., Coroutine[Any, Any, Result]], *args: Any
) -> Result:
    """Call a coroutine function that awaits only this driver."""
    try:
        function(*args).send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    raise AssertionError("a blocking coroutine was suspended")


def run_in_background(work: Work) -> None:
    with suppress(BaseException):  # `work` has reported it to its caller
        run_blocking(work)


class SyncSignal:
    """Implements `driver.Signal`. Not an Event, whose inner mutex Ctrl-C could leave locked."""

    def __init__(self, lock: Any, process: int) -> None:
        self._lock = lock
        self._process = process
        lock.acquire()

    def set(self) -> None:
        try:
            self._lock.release()
        except RuntimeError:  # it is already set
            pass

    def block(self, timeout_s: float) -> bool:
        """Return whether the signal was set before the timeout."""
        is_set: bool = self._lock.acquire(timeout=max(timeout_s, 0.0))
        raise_if_forked(self._process)
        return is_set

    async def wait(self, timeout_s: float) -> None:
        self.block(timeout_s)


class SyncDriver:
    """Implements `driver.Driver`.

    It keeps the primitives from its creation, because its threads stay native if gevent patches later.
    """

    is_closed = False

    def __init__(self, threads: Threads) -> None:
        self.process = process_key()
        self.sessions: weakref.WeakValueDictionary[int, Session] = weakref.WeakValueDictionary()
        self.io_threads: dict[threading.Thread, Pipeline] = {}
        self._threads = threads
        self._new_lock = threading.Lock
        module = _select_module()
        self._select, self._new_poll = module.select, getattr(module, "poll", None)

    def signal(self) -> SyncSignal:
        return SyncSignal(self._new_lock(), self.process)

    def transport(self, pipeline: Pipeline) -> SyncTransport:
        return SyncTransport(self, pipeline)

    def call_later(self, delay_s: float, action: Callable[[], None]) -> None:
        if not uwsgi.is_master():  # which must not wake up for housekeeping
            self._threads.timers.add(clock() + delay_s, action)

    def getaddrinfo(self, host: str, port: int, family: int) -> Any:
        return socket.getaddrinfo(host, port, family, socket.SOCK_STREAM)

    def readable(self, descriptors: list[int], timeout_s: float) -> list[int]:
        """Wait until any of the sockets is readable, and return those that are."""
        timeout_s = min(max(timeout_s, 0.0), _BLOCK_MAX_S)
        if self._new_poll is None:  # on Windows, and with eventlet
            ready: list[int] = self._select(descriptors, [], [], timeout_s)[0]
        else:
            poll = self._new_poll()
            for each in descriptors:
                poll.register(each, select.POLLIN)
            ready = list(dict(poll.poll(timeout_s * 1000)))
        if timeout_s:
            raise_if_forked(self.process)  # before a child takes a reply from its parent
        return ready

    def start_thread(self, work: Callable[[], None], pipeline: Pipeline) -> None:
        def run() -> None:
            try:
                work()
            finally:
                if not uwsgi.is_master():  # where `quiesce` must see it exit
                    self.io_threads.pop(thread, None)
            self._threads.block_if_outdated()

        if self._new_lock is threading.Lock:
            thread = threading.Thread(target=run, name="resplock-io", daemon=True)
            self.io_threads[thread] = pipeline
            thread.start()
        else:
            self._threads.start_native(work, ())

    def quiesce(self) -> None:
        """Prepare a uWSGI master for a fork: end the threads that no call or hold needs."""
        sessions = [it for each in self.sessions.valuerefs() if (it := each())]
        self._threads.quiesce(
            is_watching=any(it.shared(LossListener).is_watching for it in sessions)
        )
        for thread, pipeline in self.io_threads.copy().items():
            if pipeline.is_unused and thread.is_alive():
                if pipeline.is_busy or pipeline.is_suspect:
                    pipeline.close("before a fork")
                thread.join(_LINGER_S)
            if not thread.is_alive():
                self.io_threads.pop(thread, None)


def _select_module() -> Any:
    """Return a `select` that blocks only its caller. An application may patch threads, but not `select`."""
    library = str(_thread.start_new_thread.__module__).partition(".")[0]
    cooperative = {"gevent": "gevent.select", "eventlet": "eventlet.green.select"}
    return importlib.import_module(cooperative[library]) if library in cooperative else select


def current_driver() -> SyncDriver:
    """Return the driver of the caller's threads."""
    threads = current_threads()
    return _drivers.get(threads) or _drivers.setdefault(threads, SyncDriver(threads))


_drivers: dict[Threads, SyncDriver] = {}


@atexit.register
def _let_handshakes_finish() -> None:
    """Python stops a daemon thread even while it holds a pool's mutex, and `Redis.__del__` then hangs."""
    deadline = clock() + _EXIT_WAIT_S
    for thread, pipeline in current_driver().io_threads.copy().items():
        if not pipeline.is_open and thread.is_alive():
            thread.join(max(deadline - clock(), 0.0))


class SyncTransport:
    """Implements `driver.Transport`."""

    def __init__(self, driver: SyncDriver, pipeline: Pipeline) -> None:
        self._driver = driver
        self._pipeline = pipeline
        self._socket: Any = None
        self._is_custom = False
        self._unwritten = b""
        self._owner: dict[None, list[int]] = {}
        """Unlike a mutex, `setdefault` lets an interrupted caller find out whether it became the owner."""
        self._has_thread = self._is_polling = False
        self._work = driver.signal()
        """Wakes the I/O thread while it does not own the socket."""
        self._wakeup: _Wakeup | None = None
        """Wakes the I/O thread while it does."""

    def start(self, dial: Work) -> None:
        # A credential provider may read the caller's context variables.
        self._driver.start_thread(partial(copy_context().run, self._connect, dial), self._pipeline)

    def flush(self) -> None:
        self._wake()
        if not self._has_thread:
            try:
                self._has_thread = True
                self._driver.start_thread(self._run, self._pipeline)
            except BaseException:
                self._has_thread = False  # a second thread would be harmless
                raise

    def exchange(self, request: Request, until: float) -> None:
        pipeline, me = self._pipeline, [threading.get_ident()]
        try:
            if (owner := self._owner.setdefault(None, me)) is me:
                if not (pipeline.is_reply_due or pipeline.error):
                    self._exchange(request, until)
                self._release()
            elif (
                owner == me
            ):  # a signal handler, which cannot wait for the call that it has interrupted
                pipeline.close("by a signal handler")
            if not pipeline.error and pipeline.is_busy:
                self.flush()
        except BaseException:
            if self._owner.get(None) is me and self._driver.process == process_key():
                pipeline.close("by an interrupt")
                self._release()
            raise

    def close_if_due(self) -> None:
        if self._driver.process != process_key():
            return
        me = [0]
        try:
            if self._owner.setdefault(None, me) is not me:
                self._wake()
                if self._pipeline.error and self._wakeup is None:  # a caller is reading
                    self._shut_down()
        finally:
            if self._owner.get(None) is me:
                self._release()

    def _shut_down(self) -> None:
        """End another thread's read. Not through the TLS socket, which would change its state under it."""
        with suppress(OSError, AttributeError, TypeError):
            socket.socket.shutdown(self._pipeline.connection._sock, socket.SHUT_RDWR)

    # --- for the owner of the socket -------------------------------------------------------------

    def _exchange(self, request: Request, until: float) -> None:
        pipeline, descriptors = self._pipeline, [self._socket.fileno()]
        if self._driver.readable(descriptors, 0):  # the server has closed the idle connection
            self._read()
        self._write()
        while not (request.is_answered or pipeline.error or self._unwritten):
            left_s = until - clock()
            wait_s = min(left_s, _WRITE_CHECK_S)
            if self._driver.readable(descriptors, wait_s):
                self._read()
            elif wait_s == left_s:  # the time is up
                return
            if pipeline.is_write_due and not request.is_answered:
                self._write()

    def _write(self) -> None:
        if self._pipeline.error:
            return
        self._unwritten += self._pipeline.poll(clock())
        try:
            if self._unwritten and self._is_custom:
                self._pipeline.connection.send_packed_command([self._unwritten])
                self._unwritten = b""
            elif self._unwritten:
                self._unwritten = self._unwritten[self._socket.send(self._unwritten) :]
        except _WOULD_BLOCK:
            pass
        except (RedisError, OSError) as error:
            if is_interrupt(error):
                raise
            self._pipeline.mark_broken(error)

    def _read(self) -> None:
        try:
            if self._is_custom:
                self._read_with_redis_py()
            elif data := self._socket.recv(_READ_BYTES):
                self._pipeline.feed(data, clock())
            else:
                self._pipeline.mark_broken("closed by the server")
        except _WOULD_BLOCK:
            pass
        except (RedisError, OSError) as error:
            if is_interrupt(error):
                raise
            self._pipeline.mark_broken(error)

    def _read_with_redis_py(self) -> None:
        pipeline = self._pipeline
        while pipeline.connection.can_read(timeout=0):
            try:
                message = pipeline.connection.read_response(**pipeline.read_options)
            except ResponseError as error:
                message = error
            pipeline.deliver(message, pipeline.has_pushes and isinstance(message, list), clock())

    def _release(self) -> None:
        """Give up the socket, and close it if that is due."""
        pipeline = self._pipeline
        if is_closed := pipeline.must_close():
            if self._socket is None:
                self._shut_down()
            else:
                pipeline.connection.disconnect()
        self._owner.clear()
        if self._has_thread and (pipeline.error or pipeline.is_busy):
            self._work.set()
        if pipeline.error and not is_closed:  # another thread has ended it just now
            self.close_if_due()

    # --- background threads ----------------------------------------------------------------------

    def _connect(self, dial: Work) -> None:
        pipeline = self._pipeline
        run_in_background(dial)
        if pipeline.error is None and self._driver.process == process_key():
            own = pipeline.connection._sock
            self._is_custom = has_custom_io(pipeline.connection)
            if not self._is_custom:
                own.setblocking(False)
            _close_with(self, own)
            self._socket = own
            self.close_if_due()  # it may have ended since the check above
            pipeline.mark_open()
        elif pipeline.connection is not None:
            pipeline.connection.disconnect()

    def _wake(self) -> None:
        self._work.set()
        if self._is_polling and (wakeup := self._wakeup) is not None:
            with suppress(BlockingIOError):  # there are enough wakeups already
                wakeup.writer.send(b"\0")

    def _run(self) -> None:
        """Serve the pipeline whenever it is busy, until it has been idle for a while."""
        pipeline, me, wakeup = self._pipeline, [0], None
        with suppress(ForkedError):  # a greenlet's copy in a forked child
            while self._driver.process == process_key():
                if self._owner.setdefault(None, me) is me:
                    try:
                        wakeup = self._wakeup = wakeup or _Wakeup()
                        self._serve(wakeup)
                    except BaseException as error:  # noqa: BLE001 - the callers get it
                        pipeline.mark_broken(repr(error))
                        raise_if_forked(self._driver.process)
                    self._wakeup = None
                    self._release()
                if pipeline.error:
                    return
                if not self._work.block(_WRITE_RETRY_S if uwsgi.is_master() else _LINGER_S):
                    self._has_thread = False  # before the check, so that no request is missed
                    if not pipeline.is_busy:
                        return
                    self._has_thread = True

    def _serve(self, wakeup: _Wakeup) -> None:
        pipeline, own, other = self._pipeline, self._socket.fileno(), wakeup.reader.fileno()
        timeout_s = 0.0  # read first, in case the server has closed the idle connection
        while not pipeline.must_close():
            ready = self._driver.readable([own, other], timeout_s)
            self._is_polling = False
            if other in ready:
                wakeup.reader.recv(4096)
            if own in ready:
                self._read()
            self._is_polling = True  # before the write, so that no request is missed
            self._write()
            if not pipeline.is_busy:
                return
            timeout_s = _WRITE_RETRY_S if self._unwritten else pipeline.poll_at - clock()


class _Wakeup:
    """A socket pair that closes with its last reference, and so never under a thread that writes to it."""

    def __init__(self) -> None:
        self.reader, self.writer = socket.socketpair()
        self.writer.setblocking(False)
        _close_with(self, self.reader, self.writer)


_owners: set[weakref.ref[object]] = set()
"""A weak reference calls back only if it outlives its referent."""


def _close_with(owner: object, *sockets: socket.socket) -> None:
    """Close the sockets when `owner` is collected. Call this once per owner.

    `weakref.finalize` does nothing once the process is exiting, and Python 3.14 hangs if it then stops a
    daemon thread that is printing the ResourceWarning.
    """
    # The module's globals may be cleared before the callback.
    owners, is_finalizing = _owners, sys.is_finalizing

    def close(reference: weakref.ref[object]) -> None:
        owners.discard(reference)
        if not is_finalizing():  # an application's `__del__` may still use the connection
            for each in sockets:
                each.close()

    owners.add(weakref.ref(owner, close))
