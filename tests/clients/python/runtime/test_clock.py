"""Linux's usual monotonic clock stops during a system suspend, but the server's clock does not."""

from typing import Any

import pytest

from tests.clients.python.programs import Program, suspend


async def test_lock_is_lost_immediately_after_suspend_past_ttl(
    program: Program, r: Any, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = program.lock(r, name, ttl=30)
    assert await lock.acquire()
    assert not lock.lost
    with monkeypatch.context() as sleep:
        suspend(sleep, 60)
        assert lock.lost
        assert lock.remaining == 0
