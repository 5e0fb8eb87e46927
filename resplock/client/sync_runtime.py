"""The sync runtime: runs rules (see `effects`) in threads, over redis.Redis, Sentinel and RedisCluster.

A command borrows a connection from the client's pool; a waiting command may open an extra connection instead.
redis-py retries only connecting, never a command: after a hidden retry, the reply to the duplicate would be
indistinguishable from a rejection.

All threads are daemons: one timer thread per process, a pool of renewal workers, one loss listener per
client, and one thread per callback. A lock that is released within 500 ms needs no renewal or listener
thread.
"""

from __future__ import annotations

import heapq
import itertools
import logging
import os
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import suppress
from functools import partial
from inspect import GEN_CLOSED, getgeneratorstate, signature
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

from redis import Connection, RedisError, ResponseError
from redis.exceptions import ConnectionError, TimeoutError

from resplock.client.connectors import (
    Clients,
    Connector,
    WaitSlots,
    connector_for,
    encode_command,
    extra_connection,
    get_or_create,
    new_connector,
    node_of,
    ping_timeout_s,
    probe_for,
    probe_timeout_error,
    record_error,
    record_probe,
    wait_slots,
)
from resplock.client.effects import (
    Args,
    Disconnect,
    LockMutex,
    Receive,
    Send,
    Sleep,
    Steps,
    clock,
)
from resplock.client.hold import LostBase
from resplock.client.loss_listener import LossListener
from resplock.client.options import Duration, to_seconds_or_none
from resplock.client.ownership import HoldRegistry
from resplock.client.retries import Unsent, reply_timeout_error

Result = TypeVar("Result")
logger = logging.getLogger("resplock.client")


class Lost(LostBase):
    """The value of `Lock.lost`: a flag that becomes permanently true when the lock is lost.

    Test it with `if lock.lost`, or use `is_set` and `wait` as with a threading.Event.
    """

    _event: threading.Event | None = None
    """Created by the first call to `wait`."""

    def wait(self, timeout: Duration | None = None) -> bool:
        """Block until the lock is lost or `timeout` seconds have passed. Return whether the lock was lost."""
        with _event_mutex:
            event = self._event = self._event or threading.Event()
        # Create the event before checking the hold, which is marked as lost before `set` reads `_event`.
        return bool(self) or event.wait(to_seconds_or_none(timeout)) or bool(self)

    def set(self) -> None:
        """Wake all threads that are blocked in `wait`. The client calls this when the lock is lost."""
        with _event_mutex:
            event = self._event
        if event is not None:
            event.set()


_event_mutex = threading.Lock()
"""Protects the lazy creation of `Lost._event`."""


class SyncRuntime:
    """Runs the rules of a sync client's locks. Implements `lock_base.Runtime`."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._connector = connector_for(client)

    def run(self, steps: Steps[Result]) -> Result:
        """Run a rule in this thread, and return its result."""
        try:
            return self._drive(steps)
        except BaseException as error:
            if getgeneratorstate(steps) == GEN_CLOSED:  # the rule itself raised the error
                raise
            return self._drive(steps, error)  # a signal arrived between two steps

    def _drive(self, steps: Steps[Result], error: BaseException | None = None) -> Result:
        """Run a rule from its start, or resume it by throwing `error` into it."""
        try:
            effect = next(steps) if error is None else steps.throw(error)
            while True:
                try:
                    if isinstance(effect, Send):
                        outcome = execute(self._connector.current, effect)
                    else:
                        outcome = self._perform(effect)
                except BaseException as raised:  # noqa: BLE001 - the rule handles or re-raises it
                    effect = steps.throw(raised)
                else:
                    effect = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result

    def _perform(self, effect: Sleep | LockMutex | Receive | Disconnect) -> Any:
        if isinstance(effect, Sleep):
            time.sleep(effect.seconds)
        elif isinstance(effect, LockMutex):
            effect.mutex.acquire()
        elif isinstance(effect, Receive):
            return effect.connection.receive(effect.args, effect.timeout_s)
        else:
            effect.connection.close(effect.error)
        return None

    # --- Runtime ---

    def enable_discovery(self) -> None:
        """Let all locks of this client fail over to the other members of the cluster."""
        self._connector.enable_discovery()

    clock = staticmethod(clock)

    mutex = staticmethod(threading.Lock)

    def call_at(self, when: float, action: Callable[[], None]) -> Timer:
        """Call `action`, which must not block, at the clock time `when`."""
        return timer_thread().add(when, action)

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return `action` unchanged, because it may run in any thread."""
        return action

    def start(self, steps: Steps[Any], then: Callable[[], None]) -> BackgroundJob:
        """Run a rule in a worker thread, and then call `then`."""
        return BackgroundJob(self, steps, then)

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[Lost]:
        """Return a registry keyed by thread. Without `thread_local`, threads see each other's holds."""
        return HoldRegistry(threading.current_thread, is_shared=not thread_local)

    new_lost = Lost

    def push_connection(self, on_connect: Args = ()) -> PushConnection:
        """Return a new push connection. `on_connect` is the command to send first on each connect."""
        return PushConnection(new_connector(self._client), on_connect)

    def loss_listener(self) -> LossListener:
        """Return the loss listener shared by all locks of this client."""
        return get_or_create(_loss_listeners, self._connector, lambda _: LossListener())

    def notify(self, lost: Lost, callbacks: list[Callable[[Lost], object]]) -> None:
        """Wake all waiters on `lost`, and run each callback in its own thread."""
        lost.set()
        for callback in callbacks:
            _start_daemon("resplock-lost", partial(callback, lost))

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own thread."""
        for callback in callbacks:
            _start_daemon("resplock-callback", partial(callback, argument))


# --- commands ------------------------------------------------------------------------------------


def execute(connector: Connector, command: Send) -> Any:
    """Send a command once and return its reply. See `Send` for the exceptions."""
    has_reply = False
    try:
        put_back, connection = _connect(connector, command)
    except (RedisError, OSError) as error:
        connector.failed(error)
        raise Unsent(error) from error
    try:
        connection.send_packed_command(encode_command(connection, command.args))
        reply = _read_reply(connection, command)
        has_reply = True
        connector.last_reply_at = clock()
        return reply
    except (RedisError, OSError) as error:
        has_reply = record_error(connector, connection, command, error)
        raise
    finally:
        if not has_reply:
            connection.disconnect()
        put_back(connection)


SUPPORTS_READ_TIMEOUT = "timeout" in signature(Connection.read_response).parameters
"""Whether redis-py accepts a timeout for a single reply, as it does since version 8."""


def _read_reply(connection: Any, command: Send) -> Any:
    own_timeout_s = connection.socket_timeout
    timeout_s = command.reply_timeout_s(own_timeout_s)
    try:
        if timeout_s == own_timeout_s:
            return connection.read_response()
        if SUPPORTS_READ_TIMEOUT:
            return connection.read_response(timeout=timeout_s)
    except TimeoutError:
        raise reply_timeout_error(command.args[0], timeout_s, node_of(connection)) from None
    if not connection.can_read(timeout=timeout_s):
        raise reply_timeout_error(command.args[0], timeout_s, node_of(connection))
    return connection.read_response()


Borrowed = tuple[Callable[[Any], object], Any]
"""A borrowed connection, as (release function, connection)."""


def _take(connector: Connector, command: Send) -> Borrowed:
    """Borrow a pooled connection. A waiting command opens an extra one if no wait slot is free."""
    pool = connector.pool()
    if not command.waits:
        return pool.release, pool.get_connection()
    slots = wait_slots(pool)
    if not slots.take():
        connection = extra_connection(pool)
        connection.connect()
        return _disconnect, connection
    try:
        return partial(_put_back, pool, slots), pool.get_connection()
    except BaseException:
        slots.put_back()
        raise


def _put_back(pool: Any, slots: WaitSlots, connection: Any) -> None:
    pool.release(connection)
    slots.put_back()


def _disconnect(connection: Any) -> None:
    connection.disconnect()


def _connect(connector: Connector, command: Send) -> Borrowed:
    """Borrow a connection to a responsive node.

    redis-py can take many seconds to detect a hung node, and cannot be interrupted. If the node has not
    replied recently, a separate thread, which can be abandoned, connects and sends a probe.
    """
    probe = probe_for(connector)
    if probe is None:
        return _take(connector, command)
    timeout_s = ping_timeout_s(command.timeout_s)
    future: Future[Borrowed] = Future()

    def take_and_probe() -> None:
        try:
            borrowed = _take(connector, command)
            _probe(connector, probe, borrowed, timeout_s)
        except BaseException as error:  # noqa: BLE001 - the waiting thread re-raises it
            with suppress(InvalidStateError):
                future.set_exception(error)
            return
        try:
            future.set_result(borrowed)
        except InvalidStateError:  # abandoned
            _return(borrowed)

    try:
        _start_daemon("resplock-connect", take_and_probe)
        if not wait([future], timeout_s / 2).done:
            _start_daemon("resplock-connect", partial(_report_connect_error, connector, future))
            if not wait([future], timeout_s / 2).done:
                raise probe_timeout_error(connector, probe, timeout_s)
        return future.result()
    except BaseException:  # including KeyboardInterrupt
        if not future.cancel() and future.exception() is None:
            _return(future.result())
        raise


def _return(borrowed: Borrowed) -> None:
    put_back, connection = borrowed
    put_back(connection)


def _report_connect_error(connector: Connector, future: Future[Borrowed]) -> None:
    """Connect once without retries, and fail `future` with the error, if any.

    By default, redis-py retries a refused connection for several seconds, which looks like a hung node.
    """
    try:
        connection = extra_connection(connector.pool())
        try:
            connection.connect()
        finally:
            connection.disconnect()
    except ConnectionError as error:
        with suppress(InvalidStateError):
            future.set_exception(error)
    except (RedisError, OSError):
        pass  # the probe's own outcome is more accurate


def _probe(connector: Connector, probe: Args, borrowed: Borrowed, timeout_s: float) -> None:
    """Send a probe and handle its reply. On failure, close and release the connection."""
    put_back, connection = borrowed
    try:
        connection.send_command(*probe)
        if not connection.can_read(timeout=timeout_s):
            raise probe_timeout_error(connector, probe, timeout_s)
        try:
            reply = connection.read_response()
        except ResponseError as error:
            reply = error
        record_probe(connector, probe, connection, reply)
    except BaseException:
        connection.disconnect()
        put_back(connection)
        raise


class PushConnection:
    """The sync implementation of `effects.PushConnection`."""

    def __init__(self, clients: Clients[Connector], on_connect: Args) -> None:
        self._clients = clients
        self._connector = clients.current
        self._on_connect = on_connect
        self._connection: Any = None

    def receive(self, args: Args, timeout_s: float) -> Any:
        """Send `args`, if any, and return the next reply or push, or None on timeout."""
        if self._connection is None:
            self._connector = self._clients.current
            self._connection = extra_connection(self._connector.pool())
            self._connection.connect()
            args = args or self._on_connect
        if args:
            self._connection.send_command(*args)
        if not self._connection.can_read(timeout=timeout_s):
            return None
        return self._connection.read_response(disable_decoding=True, push_request=True)

    def close(self, error: Exception | None = None) -> None:
        """Close the connection. After an error, the next connection may go to another node."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.disconnect()
        if error is not None:
            self._connector.failed(error)


# --- threads -------------------------------------------------------------------------------------


class BackgroundJob:
    """A rule that runs in a worker thread."""

    def __init__(self, runtime: SyncRuntime, steps: Steps[Any], then: Callable[[], None]) -> None:
        self._is_cancelled = False

        def work() -> None:
            runtime.run(steps)
            if not self._is_cancelled:
                then()

        _workers.start(work)

    def cancel(self) -> None:
        """Skip the call to `then`. The rule stops by itself when it sees that its hold has ended."""
        self._is_cancelled = True


class WorkerPool:
    """A pool of background threads. Idle threads are reused, so many renewals need few threads."""

    def __init__(self, idle_s: float = 10.0) -> None:
        """Create an empty pool whose threads exit after `idle_s` seconds without work."""
        self._idle_s = idle_s
        self._mutex = threading.Lock()
        self._idle: list[SimpleQueue[Callable[[], object]]] = []
        """The work queues of the idle threads, used as a stack."""

    def __len__(self) -> int:
        """Return the number of idle threads."""
        return len(self._idle)

    def start(self, work: Callable[[], object]) -> None:
        """Run `work` in an idle thread, or in a new thread if none is idle."""
        with self._mutex:
            if self._idle:
                self._idle.pop().put(work)
                return
        _start_daemon("resplock-background", partial(self._run, work))

    def _run(self, work: Callable[[], object]) -> None:
        inbox: SimpleQueue[Callable[[], object]] = SimpleQueue()
        while True:
            work()
            del work  # drop the reference to the renewed hold
            with self._mutex:
                self._idle.append(inbox)
            try:
                work = inbox.get(timeout=self._idle_s)
            except Empty:
                with self._mutex:
                    if inbox in self._idle:
                        self._idle.remove(inbox)
                        return
                work = inbox.get()  # work was assigned just as the wait timed out


_workers = WorkerPool()


def _start_daemon(name: str, work: Callable[[], object]) -> None:
    threading.Thread(target=work, name=name, daemon=True).start()


class Timer:
    """A scheduled action that can be canceled."""

    __slots__ = ("action",)

    def __init__(self, action: Callable[[], None]) -> None:
        self.action: Callable[[], None] | None = action
        """The action, or None once it has run or been canceled."""

    def cancel(self) -> None:
        """Cancel the action if it has not run yet."""
        self.action = None


class TimerThread:
    """A single thread that runs the actions of all timers when they are due."""

    _SWEEP_SIZE_MIN = 256
    """The minimum heap size at which `add` removes canceled timers. It repeats when the size doubles."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Timer]] = []
        self._sequence = itertools.count()
        self._mutex = threading.RLock()
        """Acquired directly: Ctrl-C inside the Condition's `__enter__` or `__exit__` could leave it
        locked."""
        self._changed = threading.Condition(self._mutex)
        self._sweep_at_size = self._SWEEP_SIZE_MIN
        _start_daemon("resplock-timers", self._run)

    def __len__(self) -> int:
        """Return the number of timers in the heap, including canceled ones."""
        return len(self._heap)

    def add(self, when: float, action: Callable[[], None]) -> Timer:
        """Schedule `action` for the clock time `when`."""
        timer = Timer(action)
        with self._mutex:
            if len(self._heap) >= self._sweep_at_size:
                self._sweep()
            heapq.heappush(self._heap, (when, next(self._sequence), timer))
            if self._heap[0][2] is timer:
                self._changed.notify()
        return timer

    def _sweep(self) -> None:
        """Remove the canceled timers."""
        self._heap = [each for each in self._heap if each[2].action is not None]
        heapq.heapify(self._heap)
        self._sweep_at_size = max(self._SWEEP_SIZE_MIN, 2 * len(self._heap))

    def _run(self) -> None:
        while True:
            try:
                self._next_action()()
            except Exception:
                logger.exception("unexpected error in a lock timer")

    def _next_action(self) -> Callable[[], None]:
        """Wait until a timer is due, and return its action."""
        with self._mutex:
            while True:
                now = clock()
                if self._heap and self._heap[0][0] <= now:
                    timer = heapq.heappop(self._heap)[2]
                    action, timer.action = timer.action, None
                    if action is not None:
                        return action
                    self._sweep()  # avoids a wakeup for each of many short holds
                    continue
                self._changed.wait(self._heap[0][0] - now if self._heap else None)


_timer_thread: TimerThread | None = None
_timer_thread_mutex = threading.Lock()


def timer_thread() -> TimerThread:
    """Return this process's timer thread, starting it on first use."""
    global _timer_thread
    if (future := _timer_thread) is not None:
        return future
    with _timer_thread_mutex:
        if _timer_thread is None:
            _timer_thread = TimerThread()
        return _timer_thread


_loss_listeners: weakref.WeakKeyDictionary[Clients[Connector], LossListener] = (
    weakref.WeakKeyDictionary()
)


def _reset_after_fork() -> None:
    """Reset the module's state in a forked child, which inherits no threads or holds."""
    global _timer_thread, _timer_thread_mutex, _event_mutex, _loss_listeners, _workers
    _timer_thread = None
    _timer_thread_mutex = threading.Lock()
    _event_mutex = threading.Lock()
    _workers = WorkerPool()
    _loss_listeners = weakref.WeakKeyDictionary()


os.register_at_fork(after_in_child=_reset_after_fork)
