"""An acquire that is abandoned while its node is frozen does not block the lock when the node resumes."""

import asyncio
import signal
from contextlib import suppress

import pytest
import redis

from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("blocking", [False, True])
async def test_acquire_abandoned_on_frozen_node_is_canceled_after_it_resumes(
    program: Program, own_server: ServerProcess, blocking: bool
) -> None:
    client = program.client(own_server.port, socket_timeout=0.5)
    lock = program.lock(
        client, "k", ttl=600, blocking=blocking, blocking_timeout=0.5, retry_timeout=0
    )
    await lock.locked()  # connects, so that the acquire is written to the frozen node's socket
    own_server.signal(signal.SIGSTOP)
    try:
        if program.is_async:
            with suppress(TimeoutError, redis.TimeoutError):
                await asyncio.wait_for(lock.acquire(), 0.2)
        else:
            with pytest.raises(
                redis.RedisError, match=r"no reply|Timeout"
            ):  # the class varies with redis-py
                await lock.acquire()
    finally:
        own_server.signal(signal.SIGCONT)

    def is_canceled() -> bool:
        remembered = "number_of_cached_replies:1" in own_server.call("INFO", "memory").decode()
        return remembered and own_server.call("LOCK.GET", "k") is None

    await asyncio.to_thread(eventually, is_canceled, "the cancellation")
    assert by_field(own_server.call("LOCK.ACQUIRE", "k", "next"))["status"] == b"granted"
