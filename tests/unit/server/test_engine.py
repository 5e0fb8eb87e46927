"""The engine's turn: commands are batched into one synced write, and no reply precedes that write."""

import asyncio
import gc
import weakref
from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from structlog.testing import capture_logs

from resplock import levels, limits
from resplock.errors import StorageError
from resplock.node import Node
from resplock.operations import Acquire, CheckFencingToken, Granted, Publish, Result
from resplock.raft.configurations import with_level
from resplock.raft.entries import Entry, HardState
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.raft.messages import Heartbeat
from resplock.server import engine as engine_module
from resplock.server.engine import Engine
from resplock.state.table import LockTable
from resplock.types import NodeId, lock_name
from tests.framework.waiting import eventually
from tests.unit.node.servers import Server
from tests.unit.server.engine_fakes import FakePeers, FakeSnapshots
from tests.unit.server.fakes import FakeLoop

NAME = lock_name(0, b"a")


class FakeLog:
    """Records what is saved, and fails on request."""

    def __init__(self, server: Server, events: list[str]) -> None:
        self.saved: list[tuple[HardState | None, Sequence[Entry]]] = []
        self.failure: Exception | None = None
        self._server = server
        self._events = events
        self.snapshot_directory = Path("snapshots")
        self.missing: Path | None = None
        self.is_synced = True
        self.sync_ns = 0
        self.on_done: Callable[[], None] | None = None
        """What the sync thread calls when the pending sync has ended; None if there is none."""

    def save(self, hard_state: HardState | None, entries: Sequence[Entry], *, sync: bool) -> None:
        assert not sync
        self.saved.append((hard_state, entries))
        self._server.write(hard_state, tuple(entries))
        self.is_synced = False

    def sync(self) -> None:
        self.is_synced = True
        self.finish_sync()

    def start_sync(self, on_done: Callable[[], None]) -> None:
        assert self.on_done is None, "only one sync may be pending"
        self._events.append("start sync")
        self.is_synced, self.on_done = True, on_done

    def finish_sync(self) -> None:
        self._events.append("sync")
        self.on_done = None
        if self.failure is not None:
            raise self.failure


class Caller:
    """A client."""

    sender = b""

    def __init__(self, events: list[str], *, broken: bool = False) -> None:
        self.results: list[Result] = []
        self._events = events
        self._broken = broken

    def deliver(self, results: Sequence[Result]) -> None:
        self._events.append("deliver")
        if self._broken:
            raise KeyError("a bug in an encoder")
        self.results += results

    def abort(self) -> None:
        self._events.append("abort")


class Bench:
    """An engine with a fake loop, log and clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **settings: Any) -> None:
        self.events: list[str] = []
        self.fatal: list[Exception] = []
        self.loop = FakeLoop()
        self.now_ms = 1_000
        self.beats = 0
        self.server = server = Server(**settings)
        self.log = FakeLog(server, self.events)
        self.node = server.node
        monkeypatch.setattr(engine_module, "now_ms", lambda: self.now_ms)
        monkeypatch.setattr(engine_module, "now_ns", lambda: self.now_ms * 1_000_000)
        monkeypatch.setattr(engine_module, "unix_ms", lambda: 1_800_000_000_000 + self.now_ms)
        monkeypatch.setattr(engine_module, "SnapshotJob", lambda *_: self.snapshots)
        monkeypatch.setattr(engine_module, "SnapshotTransfers", lambda *_: None)
        self.snapshots = FakeSnapshots()
        self.peers = FakePeers(self.events)
        self.listener = mock.Mock(spec=engine_module.EngineListener)
        self._make_engine()
        self.loop.run()
        self.events.clear()
        self.log.saved.clear()

    def restart(self) -> Node:
        """Restart the node from its log, with a new engine. Its first turn is scheduled."""
        self.server.start()
        self.node = self.server.node
        self._make_engine()
        return self.node

    def _make_engine(self) -> None:
        with mock.patch.object(asyncio, "get_running_loop", return_value=self.loop):
            self.engine = Engine(
                self.node,
                self.log,  # type: ignore[arg-type]
                self.peers,  # type: ignore[arg-type]
                self.listener,
                lambda level: self.events.append(f"allows level {level}"),
                SimpleNamespace(beat=self._beat),  # type: ignore[arg-type]
                self.fatal.append,
            )
        self.node.core.campaign()
        self.engine.schedule()

    def _beat(self) -> None:
        self.beats += 1

    def caller(self, **settings: Any) -> Caller:
        return Caller(self.events, **settings)


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    return Bench(monkeypatch)


def acquire(owner: str) -> Acquire:
    return Acquire(NAME, owner.encode())


def test_concurrent_commands_share_one_write_before_replies(bench: Bench) -> None:
    callers = [bench.caller() for _ in range(20)]
    for caller in callers:
        bench.engine.submit(caller, [acquire("me"), acquire("me")])
    assert bench.events == [], "nothing is done before the loop turns"
    assert len(bench.loop.soon) == 1, "one turn for all"
    bench.loop.turn()
    assert bench.events == [], "it looks once more whether others come"
    bench.loop.turn()
    assert bench.events == ["sync"] + ["deliver"] * 20
    assert all(len(caller.results) == 2 for caller in callers)
    assert not bench.loop.soon


def test_single_client_is_written_without_batching_delay(bench: Bench) -> None:
    bench.engine.submit(bench.caller(), [acquire("me")])
    bench.loop.turn()
    assert bench.events == ["sync", "deliver"]


def test_large_batch_is_written_without_batching_delay(bench: Bench) -> None:
    for _ in range(100):
        bench.engine.submit(bench.caller(), [acquire("me")])
    bench.loop.turn()
    assert bench.events == ["sync"] + ["deliver"] * 100


def test_large_batch_waits_for_more_clients_if_syncs_cost_more(bench: Bench) -> None:
    bench.node.disks.mean_sync_us = 2_000
    for _ in range(2):
        for _ in range(50):
            bench.engine.submit(bench.caller(), [acquire("me")])
        bench.loop.turn()
        assert bench.events == []
    bench.loop.turn()
    assert bench.events == ["sync"] + ["deliver"] * 100


def test_batching_delay_is_bounded_while_clients_keep_arriving(bench: Bench) -> None:
    callers = [bench.caller(), bench.caller()]
    for caller in callers:
        bench.engine.submit(caller, [acquire("me")])
    while not bench.events:
        callers.append(bench.caller())
        bench.engine.submit(callers[-1], [acquire("me")])
        bench.loop.turn()
    assert 3 < len(callers) < 20
    assert bench.events == ["sync"] + ["deliver"] * len(callers)


def test_long_log_is_applied_over_several_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a starting node would neither feed the watchdog nor reply until it caught up."""
    monkeypatch.setattr(limits, "APPLIED_PER_TURN", 10)
    bench = Bench(monkeypatch, committed_bytes_max=1)
    for _ in range(100):
        bench.engine.submit(bench.caller(), [acquire("me")])
        bench.loop.run()
    node = bench.restart()
    bench.loop.turn()
    assert node.core.applied_index < 20
    assert bench.loop.run() >= 8
    assert node.core.applied_index == node.core.last_index > 100


def test_turn_ends_at_apply_time_budget(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a log of slow commands would make a starting node look hung."""
    for _ in range(50):
        bench.engine.submit(bench.caller(), [acquire("me")])
        bench.loop.run()
    monkeypatch.setattr(limits, "APPLY_MS_PER_TURN", 0)
    node = bench.restart()
    bench.loop.turn()
    assert node.core.applied_index == 1
    assert bench.loop.run() >= 50
    assert node.core.applied_index == node.core.last_index > 50


def test_read_writes_nothing(bench: Bench) -> None:
    caller = bench.caller()
    bench.engine.submit_query(caller, CheckFencingToken(NAME, 1))
    bench.loop.run()
    assert caller.results == [0]
    assert bench.events == ["deliver"]


def test_failed_write_is_fatal_and_sends_no_reply(bench: Bench) -> None:
    caller = bench.caller()
    bench.log.failure = StorageError("the disk is gone")
    bench.engine.submit(caller, [acquire("me")])
    with pytest.raises(StorageError):
        bench.loop.run()
    assert bench.fatal == [bench.log.failure]
    assert bench.events == ["sync"], "not tried again"
    assert caller.results == []


def test_failed_delivery_aborts_only_that_client(bench: Bench) -> None:
    one, broken, other = bench.caller(), bench.caller(broken=True), bench.caller()
    for caller in (one, broken, other):
        bench.engine.submit(caller, [acquire("me")])
    with mock.patch.object(bench.engine, "_fatal"):
        bench.loop.run()
    assert len(one.results) == len(other.results) == 1
    assert bench.events == ["sync", "deliver", "deliver", "abort", "deliver"]


def test_command_submitted_during_delivery_runs_next_turn(bench: Bench) -> None:
    class Eager(Caller):
        sender = b""

        def deliver(self, results: Sequence[Result]) -> None:
            super().deliver(results)
            if len(self.results) < 3:
                bench.engine.submit(self, [acquire("me")])

    caller = Eager(bench.events)
    bench.engine.submit(caller, [acquire("me")])
    bench.loop.turn()
    assert bench.events == ["sync", "deliver"]
    bench.loop.run()
    assert bench.events == ["sync", "deliver"] * 3


def test_tick_feeds_watchdog_and_expires_holds(bench: Bench) -> None:
    bench.engine.start()
    bench.engine.submit(bench.caller(), [Acquire(NAME, b"me", 500)])
    bench.loop.run()
    for _ in range(100):
        bench.now_ms += 10
        bench.loop.fire_timers()
        bench.loop.run()
    assert bench.beats == 100
    assert len(bench.node.table.locks) == 0, "the hold has ended without any traffic"


def test_directory_gets_level_before_log(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an older release could open the log after a crash."""
    level = levels.NEWEST + 1
    monkeypatch.setattr(levels, "KNOWN", (*levels.KNOWN, level))
    core = bench.node.core
    assert isinstance(core.propose_configuration(with_level(core.configuration, level)), Entry)
    bench.engine.schedule()
    bench.loop.run()
    assert bench.events[:2] == [f"allows level {level}", "sync"]
    assert bench.node.table.feature_level == level


def test_idle_engine_writes_nothing(bench: Bench) -> None:
    bench.engine.start()
    for _ in range(1_000):
        bench.now_ms += 10
        bench.loop.fire_timers()
        bench.loop.run()
    assert bench.log.saved == []


def next_tick_ms(bench: Bench) -> int:
    """Return the delay of the engine's next timer."""
    [timer] = [timer for timer in bench.loop.timers if not timer.cancelled]
    return round(1000 * timer.delay_s)


def tick(bench: Bench) -> None:
    bench.now_ms += next_tick_ms(bench)
    bench.loop.fire_timers()
    bench.loop.run()


def test_idle_engine_sleeps_until_next_deadline(bench: Bench) -> None:
    bench.engine.start()
    for _ in range(3):
        tick(bench)
    assert next_tick_ms(bench) == limits.IDLE_SLEEP_MS_MAX
    bench.now_ms += 5
    bench.engine.submit(bench.caller(), [Acquire(NAME, b"me", 120)])
    bench.loop.run()
    ends_ms = bench.now_ms + 120
    assert next_tick_ms(bench) <= 10, "it does not sleep through the end of a new hold"
    ticks = 0
    while len(bench.node.table.locks):
        tick(bench)
        ticks += 1
    assert ends_ms <= bench.now_ms <= ends_ms + 20
    assert ticks < 8


def test_stop_replies_to_submitted_commands(bench: Bench) -> None:
    bench.engine.start()
    caller = bench.caller()
    bench.engine.submit(caller, [acquire("me")])
    bench.engine.stop()
    assert isinstance(caller.results[0], Granted)
    bench.loop.fire_timers()
    assert bench.beats == 0, "no more ticks"


def test_published_message_precedes_replies(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bench = Bench(monkeypatch)
    bench.node.keeps_events = True
    bench.listener.on_events = lambda events: bench.events.append(type(events[0]).__name__)
    bench.loop.run()
    bench.events.clear()
    for operation in (Publish(b"channel", b"message"), acquire("me")):
        bench.engine.submit(bench.caller(), [operation])
        bench.loop.run()
    told = [event for event in bench.events if event != "sync"]
    assert told == ["PublishedMessage", "deliver", "deliver", "LockEvent"]


@pytest.mark.parametrize("operation", [Publish(b"channel", b"message"), acquire("me")])
def test_failure_to_publish_events_does_not_block_reply(
    monkeypatch: pytest.MonkeyPatch, operation: Publish | Acquire
) -> None:
    """The subscribers are disconnected instead, and the log has the traceback."""
    bench = Bench(monkeypatch)
    bench.node.keeps_events = True
    bench.listener.on_events = mock.Mock(side_effect=KeyError("a bug"))
    bench.listener.on_events_lost = lambda: bench.events.append("disconnect subscribers")
    caller = bench.caller()
    bench.engine.submit(caller, [operation])
    with capture_logs() as log:
        bench.loop.run()
    assert len(caller.results) == 1
    assert "disconnect subscribers" in bench.events
    assert [line["exc_info"] for line in log] == [True]
    assert bench.fatal == []


def test_exception_in_raft_core_is_fatal(bench: Bench) -> None:
    """Its state may be inconsistent, so nothing more may be written or sent."""
    bug = KeyError("a bug")
    with mock.patch.object(bench.node, "step", side_effect=bug), pytest.raises(KeyError):
        bench.engine.raft_message(Heartbeat(1, NodeId("n2"), NodeId("n1"), 0, 1, 0, 0))
    with mock.patch.object(bench.node, "tick", side_effect=bug):
        bench.engine.start()
        with pytest.raises(KeyError):
            bench.loop.fire_timers()
    assert bench.fatal == [bug, bug]


@pytest.mark.parametrize("is_missing", [False, True])
def test_node_with_deleted_log_ignores_heartbeats(bench: Bench, is_missing: bool) -> None:
    bench.log.missing = Path("log") if is_missing else None
    bench.engine.raft_message(Heartbeat(5, NodeId("n2"), NodeId("n1"), 0, 0, 0, 0))
    bench.loop.run()
    assert ("send HeartbeatReply" in bench.events) is not is_missing


def test_process_restored_from_old_memory_image_exits(bench: Bench) -> None:
    """Its requests would reuse serial numbers that are already in the log."""
    uuid = bench.node.core.config.uuid
    bench.engine.log_reported("u-n2", LogReport(1, 1, 1, (AckWatermark(uuid, 1, 1),)))
    assert bench.fatal == []
    bench.engine.log_reported("u-n2", LogReport(9, 9, 9, (AckWatermark(uuid, 9, 9),)))
    assert ["old memory image" in str(error) for error in bench.fatal] == [True]


def test_snapshot_starts_when_due_by_apply_time(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench(monkeypatch)
    bench.engine.start()
    bench.engine.submit(bench.caller(), [acquire("me")])
    tick(bench)
    assert bench.snapshots.applied_ns > 0
    assert bench.snapshots.started == 0
    bench.snapshots.is_due = True
    tick(bench)
    assert bench.snapshots.started == 1


@pytest.mark.parametrize("has_apply_error", [False, True])
def test_replaced_state_is_freed_without_collector(bench: Bench, has_apply_error: bool) -> None:
    def fail(*_: object) -> None:
        """Lives as long as the table, which has no weak references in the compiled build."""
        raise KeyError("a bug")

    bench.engine.start()
    bench.engine.submit(bench.caller(), [acquire("me")])
    tick(bench)
    bench.node.table.on_applied, reference = fail, weakref.ref(fail)
    del fail
    gc.disable()
    try:
        with mock.patch.object(type(bench.node.recovery), "needs_rebuild", new=False):
            if has_apply_error:
                bench.engine.submit(bench.caller(), [Acquire(lock_name(0, b"b"), b"you")])
                tick(bench)
                assert bench.node.recovery.health.error is not None
            bench.engine.recovery.poll()
            with mock.patch.object(type(bench.node.recovery), "finish_rebuild", return_value=True):
                bench.node.finish_rebuild(SimpleNamespace(table=LockTable()))
            poll = bench.engine.recovery.poll
            eventually(lambda: poll() or reference() is None, "the old state is freed")
    finally:
        gc.enable()


def test_only_one_snapshot_starts_when_due(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench(monkeypatch, snapshot_entries=10)
    for number in range(30):
        bench.engine.submit(bench.caller(), [acquire("me")])
        bench.loop.run()
        assert bench.snapshots.started == (bench.node.core.applied_index >= 10), number


def test_poll_records_apply_rate(bench: Bench) -> None:
    """Without it, the write window has no room for slow disks, and renewals wait for it to grow."""
    rate = bench.node.pacing.apply_rate
    assert rate.commands_in(1) == 0
    bench.engine.start()
    for _ in range(20):
        bench.engine.submit(bench.caller(), [acquire("me")] * 500)
        tick(bench)
    assert rate.commands_in(1) > 0


# --- syncs in the thread -------------------------------------------------------------------------


def start_background_sync(bench: Bench) -> Caller:
    """Make the disk too slow for the event loop, and return a client whose command is being synced."""
    bench.engine.start()
    bench.log.sync_ns = 5_000_000
    caller = bench.caller()
    for each in (bench.caller(), caller):
        bench.engine.submit(each, [acquire("me")])
        bench.loop.run()
    assert bench.events == ["sync", "deliver", "start sync"], "only the first slow sync blocks"
    bench.events.clear()
    return caller


def end_background_sync(bench: Bench) -> None:
    bench.log.on_done()
    bench.loop.run()


def test_reply_waits_for_background_sync_while_reads_continue(bench: Bench) -> None:
    caller, reader = start_background_sync(bench), bench.caller()
    bench.engine.submit_query(reader, CheckFencingToken(NAME, 1))
    for _ in range(5):
        tick(bench)
    assert (caller.results, reader.results) == ([], [0])
    end_background_sync(bench)
    assert bench.events == ["deliver", "sync", "deliver"]
    assert len(caller.results) == 1


def test_commands_submitted_during_sync_share_next_one(bench: Bench) -> None:
    start_background_sync(bench)
    callers = [bench.caller() for _ in range(5)]
    for caller in callers:
        bench.engine.submit(caller, [acquire("me")] * limits.BATCH_COMMANDS_TARGET)
        bench.loop.run()
    assert bench.events == []
    end_background_sync(bench)
    assert bench.events == ["sync", "start sync", "deliver"]
    end_background_sync(bench)
    assert bench.events[3:] == ["sync"] + ["deliver"] * 5


def test_syncs_return_to_event_loop_once_disk_is_fast(bench: Bench) -> None:
    start_background_sync(bench)
    bench.log.sync_ns = 0
    end_background_sync(bench)
    bench.engine.submit(bench.caller(), [acquire("me")])
    bench.loop.run()
    assert bench.events == ["sync", "deliver"] * 2


def test_failed_background_sync_is_fatal_and_sends_no_reply(bench: Bench) -> None:
    caller = start_background_sync(bench)
    bench.log.failure = StorageError("the disk is gone")
    with pytest.raises(StorageError):
        end_background_sync(bench)
    assert (bench.fatal, caller.results) == ([bench.log.failure], [])


def test_watchdog_is_not_fed_while_sync_is_pending(bench: Bench) -> None:
    start_background_sync(bench)
    for _ in range(5):
        tick(bench)
    assert bench.beats == 0
    end_background_sync(bench)
    assert bench.beats == 1, "under load, every tick may find a sync pending"


def test_stop_waits_for_pending_sync_and_replies(bench: Bench) -> None:
    first, second = start_background_sync(bench), bench.caller()
    on_done = bench.log.on_done
    bench.engine.submit(second, [acquire("me")] * 2)
    bench.engine.stop()
    assert (len(first.results), len(second.results)) == (1, 2)
    on_done()
    bench.loop.run()
    assert (bench.events, bench.fatal) == (["sync", "sync", "deliver", "deliver"], [])
