"""A leader may apply entries that only its followers have synced, but it syncs a user change itself."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from unittest import mock

import pytest
from structlog.testing import capture_logs

from resplock import levels, limits
from resplock.operations import AclSetUser, Operation, User
from resplock.raft.entries import Entry, HardState
from resplock.server import engine as engine_module
from tests.unit.node.servers import Caller, acquire, led_by_n1
from tests.unit.server.engine_fakes import FakePeers, FakeSnapshots
from tests.unit.server.fakes import FakeLoop

pytestmark = pytest.mark.standard


@pytest.mark.parametrize(
    ("operation", "expected"),
    [(acquire("a"), ["write"]), (AclSetUser(User(b"u")), ["write", "sync", "enforce"])],
    ids=["lock", "user change"],
)
def test_leader_syncs_only_user_change_before_it_replies(
    monkeypatch: pytest.MonkeyPatch, operation: Operation, expected: list[str]
) -> None:
    monkeypatch.setattr(limits, "QUORUM_ONLY_CLIENTS_MAX", 0)  # as under load
    trio = led_by_n1(level=levels.NEWEST)
    leader, loop, events = trio["n1"], FakeLoop(), []

    def save(hard_state: HardState | None, entries: Sequence[Entry], *, sync: bool) -> None:
        events.append("sync" if sync else "write")
        leader.write(hard_state, tuple(entries))

    monkeypatch.setattr(engine_module, "now_ms", lambda: leader.now_ms)
    monkeypatch.setattr(engine_module, "now_ns", lambda: leader.now_ms * 1_000_000)
    monkeypatch.setattr(engine_module, "unix_ms", lambda: leader.unix_ms)
    monkeypatch.setattr(engine_module, "SnapshotJob", lambda *_: FakeSnapshots())
    monkeypatch.setattr(engine_module, "SnapshotTransfers", lambda *_: None)
    log = SimpleNamespace(save=save, is_synced=False, missing=None, snapshot_directory=None)
    log.sync = lambda: events.append("sync")
    peers = FakePeers([])
    peers.send = leader.outbox.append
    listener = mock.Mock(on_users_changed=lambda: events.append("enforce"))
    with mock.patch.object(asyncio, "get_running_loop", return_value=loop):
        engine = engine_module.Engine(
            leader.node, log, peers, listener, mock.Mock(), mock.Mock(), pytest.fail
        )
    leader.turn = lambda: (engine.schedule(), loop.run())
    caller = Caller()
    with capture_logs():
        engine.submit(caller, [operation])
        trio.settle()
    assert caller.results
    assert events == expected
