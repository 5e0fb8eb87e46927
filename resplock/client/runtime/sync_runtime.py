"""The sync runtime: runs rules (see `effects`) in threads, over redis.Redis, Sentinel and RedisCluster.

A command borrows a connection from the client's pool; a waiting command may open an extra connection instead.
redis-py retries only connecting, never a command: after a hidden retry, the reply to the duplicate would be
indistinguishable from a rejection.

All threads are daemons (see `threads`): one timer thread per process, a pool of renewal workers, one loss
listener per client, and one thread per callback. A lock that is released within 500 ms needs no renewal or
listener thread.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import suppress
from functools import cache, partial
from inspect import GEN_CLOSED, getgeneratorstate, signature
from typing import Any, TypeVar

import redis.utils
from redis import Connection, RedisError, ResponseError
from redis.exceptions import ConnectionError, TimeoutError

from resplock.client import uwsgi
from resplock.client.ownership import HoldRegistry
from resplock.client.process import ForkedError, process_key, stop_if_forked
from resplock.client.protocol.effects import (
    Args,
    Disconnect,
    LockMutex,
    Mutex,
    Receive,
    Send,
    Sleep,
    Steps,
    clock,
)
from resplock.client.protocol.hold import LostBase
from resplock.client.protocol.options import Duration, to_seconds_or_none
from resplock.client.protocol.retries import Unsent, reply_timeout_error
from resplock.client.runtime import naming
from resplock.client.runtime.congestion import (
    Congested,
    CongestionBackoff,
    probing,
    raise_if_congested,
)
from resplock.client.runtime.connectors import (
    Clients,
    Connector,
    WaitSlots,
    check_pool,
    connector_for,
    encode_command,
    extra_connection,
    new_connector,
    node_of,
    ping_timeout_s,
    probe_for,
    probe_timeout_error,
    record_error,
    record_probe,
    shared_instance,
    wait_slots,
)
from resplock.client.runtime.threads import (
    Timer,
    current_threads,
    is_unpatched_thread,
    start_daemon,
)

Result = TypeVar("Result")


class Lost(LostBase):
    """The value of `Lock.lost`: a flag that becomes permanently true when the lock is lost.

    Test it with `if lock.lost`, or use `is_set` and `wait` as with a threading.Event.
    """

    _event: threading.Event | None = None
    """Created by the first call to `wait`."""

    def wait(self, timeout: Duration | None = None) -> bool:
        """Block until the lock is lost or `timeout` seconds have passed. Return whether the lock was lost."""
        event = vars(self).setdefault("_event", threading.Event())  # atomic
        # Create the event before checking the hold, which is marked as lost before `set` reads `_event`.
        return (
            bool(self) or event.wait(self._wait_limit_s(to_seconds_or_none(timeout))) or bool(self)
        )

    def set(self) -> None:
        """Wake all threads that are blocked in `wait`. The client calls this when the lock is lost."""
        if self._event is not None:
            self._event.set()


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
        finally:
            if uwsgi.is_master():
                current_threads().quiesce()

    def _drive(self, steps: Steps[Result], error: BaseException | None = None) -> Result:
        """Run a rule from its start, or resume it by throwing `error` into it."""
        process = process_key()
        try:
            effect = next(steps) if error is None else steps.throw(error)
            while True:
                try:
                    if isinstance(effect, Send):
                        outcome = self._send(effect, steps, process)
                    else:
                        outcome = self._perform(effect)
                except BaseException as raised:  # noqa: BLE001 - the rule handles or re-raises it
                    stop_if_forked(steps, process)
                    effect = steps.throw(raised)
                else:
                    stop_if_forked(steps, process)
                    effect = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result

    def _send(self, command: Send, steps: Steps[Any], process: int) -> Any:
        """Execute a command, as soon as the client has a connection for it."""
        backoff: CongestionBackoff | None = None
        while True:
            connector = self._connector.current
            try:
                return execute(connector, command)
            except Congested as congested:
                backoff = backoff or CongestionBackoff(command)
                delay_s = backoff.next_s(connector, congested)
            time.sleep(delay_s)
            stop_if_forked(steps, process)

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

    def may_poll(self) -> bool:
        """Return False where a thread that wakes up can hang a forked process. See `uwsgi`."""
        return not uwsgi.forks_without_hooks()

    def mutex(self) -> Mutex:
        """Return a new, unlocked mutex."""
        return threading.Lock()

    def call_at(self, when: float, action: Callable[[], None]) -> Timer:
        """Call `action`, which must not block, at the clock time `when`."""
        return current_threads().timers.add(when, action)

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return `action` unchanged, because it may run in any thread."""
        return action

    def start(self, steps: Steps[Any], then: Callable[[], None]) -> BackgroundJob:
        """Run a rule in a worker thread, and then call `then`."""
        return BackgroundJob(self, steps, then)

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[Lost]:
        """Return a registry keyed by thread. Without `thread_local`, threads see each other's holds."""
        return HoldRegistry(_current_thread, is_shared=not thread_local)

    new_lost = Lost

    def push_connection(self, on_connect: Args = ()) -> PushConnection:
        """Return a new push connection. `on_connect` is the command to send first on each connect."""
        return PushConnection(new_connector(self._client), on_connect)

    def shared(self, kind: Callable[[], Result]) -> Result:
        """Return the instance of `kind` that all locks of this client share."""
        return shared_instance(current_threads().shared, self._connector, kind)

    def notify(self, lost: Lost, callbacks: list[Callable[[Lost], object]]) -> None:
        """Wake all waiters on `lost`, and run each callback in its own thread."""
        lost.set()
        for callback in callbacks:
            start_daemon("resplock-lost", partial(callback, lost))

    def run_callbacks(self, callbacks: Sequence[Callable[[Any], object]], argument: Any) -> None:
        """Run each callback in its own thread."""
        for callback in callbacks:
            start_daemon("resplock-callback", partial(callback, argument))


def _current_thread() -> threading.Thread:
    return threading.current_thread()  # looked up on each call, because eventlet replaces it


# --- commands ------------------------------------------------------------------------------------


def execute(connector: Connector, command: Send) -> Any:
    """Send a command once and return its reply. See `Send` for the exceptions."""
    has_reply = False
    try:
        put_back, connection = _connect(connector, command)
    except (RedisError, OSError) as error:
        raise_if_congested(error)
        connector.failed(error)
        raise Unsent(error) from error
    try:
        packed = encode_command(connection, command.args)
        is_new = naming.is_first_use(connection, getattr(connection, "_sock", None))
        if is_new and not connection.client_name:
            _name_and_send(connector, connection, command, packed)
        else:
            connection.send_packed_command(packed)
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


def _name_and_send(connector: Connector, connection: Any, command: Send, packed: Any) -> None:
    """Give a connection the default name, unless it has one, and send `packed`, the encoded command."""
    set_name = naming.set_name_command(connection)
    if naming.is_known_unnamed(connection):  # pipelined, or every such command would be slower
        connection.send_packed_command([b"".join([*encode_command(connection, set_name), *packed])])
        with suppress(ResponseError):
            _read_reply(connection, command)
        return
    try:
        name = None
        if naming.should_ask_for_name(connection):
            name = _call(connection, Send(naming.GETNAME, command.timeout_s))
        if naming.is_unnamed(connection, name):
            _call(connection, Send(set_name, command.timeout_s))
    except (RedisError, OSError) as error:
        connector.failed(error)
        raise Unsent(error) from error
    connection.send_packed_command(packed)


def _call(connection: Any, command: Send) -> Any:
    """Send a command, and return its reply or error reply."""
    connection.send_command(*command.args)
    try:
        return _read_reply(connection, command)
    except ResponseError as error:
        return error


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
    if is_patched := _is_patched():
        _forget_unpatched_tls_contexts()
    pool = connector.pool()
    if is_patched and is_unpatched_thread():
        return _open_extra(pool)
    get_connection = (
        partial(_get_cooperative_connection, pool) if is_patched else pool.get_connection
    )
    if not command.waits:
        return pool.release, get_connection()
    slots = wait_slots(pool)
    if not slots.take():
        return _open_extra(pool)
    try:
        return partial(_put_back, pool, slots), get_connection()
    except BaseException:
        slots.put_back()
        raise


def _open_extra(pool: Any) -> Borrowed:
    connection = naming.single_use(extra_connection(pool))
    connection.connect()
    return _disconnect, connection


def _get_cooperative_connection(pool: Any) -> Any:
    """Borrow a pooled connection. Reconnect it if its socket would block all greenlets."""
    connection = pool.get_connection()
    if type(getattr(connection, "_sock", None)).__module__ in ("socket", "ssl"):
        try:
            connection.disconnect()
            connection.connect()
        except BaseException:
            pool.release(connection)
            raise
    return connection


def _is_patched() -> bool:
    """Return whether gevent or eventlet has patched the socket module."""
    return socket.socket.__module__.startswith(("gevent", "eventlet"))


@cache
def _forget_unpatched_tls_contexts() -> None:
    """Clear redis-py 8.2's cache of TLS contexts, once. A context from before the patch raises TypeError."""
    getattr(redis.utils, "_SHARED_SSL_CONTEXTS", {}).clear()


def _put_back(pool: Any, slots: WaitSlots, connection: Any) -> None:
    pool.release(connection)
    slots.put_back()


def _disconnect(connection: Any) -> None:
    connection.disconnect()


def _connect(connector: Connector, command: Send) -> Borrowed:
    """Borrow a connection to a responsive node. Send a probe first if it has not replied recently."""
    probe = probe_for(connector)
    if probe is None:
        return _take(connector, command)
    with probing(connector):
        return _connect_with_probe(connector, command, probe)


def _connect_with_probe(connector: Connector, command: Send, probe: Args) -> Borrowed:
    """Connect and probe in a separate thread, which can be abandoned.

    redis-py can take many seconds to detect a hung node, and cannot be interrupted.
    """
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
        thread = start_daemon("resplock-connect", take_and_probe)
        if not wait([future], timeout_s / 2).done:
            start_daemon("resplock-connect", partial(_report_connect_error, connector, future))
            if not wait([future], timeout_s / 2).done:
                raise probe_timeout_error(connector, probe, timeout_s)
        borrowed = future.result()
        thread.join()  # it is exiting, and must not be caught halfway by a fork or by gevent's patch
        return borrowed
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
        if self._connection is not None:
            check_pool(self._connector)
        else:
            if _is_patched():
                _forget_unpatched_tls_contexts()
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
            with suppress(ForkedError):  # a greenlet's copy in a forked child
                runtime.run(steps)
                if not self._is_cancelled:
                    then()

        current_threads().workers.start(work)

    def cancel(self) -> None:
        """Skip the call to `then`. The rule stops by itself when it sees that its hold has ended."""
        self._is_cancelled = True
