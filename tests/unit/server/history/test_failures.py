"""A slow, full, corrupt or buggy history loses records, counts and declares the loss, and recovers."""

import random
import sqlite3
import threading
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.server.history.store import DAY_MS, Store
from resplock.state.journal.journal import RECORDS_BYTES_MAX
from resplock.state.journal.sampling import DurationSampler
from tests.framework.waiting import eventually
from tests.unit.server.history.replica import EPOCH, MakeReplica, Replica, cycles, pick


def is_declared(reply: dict[str, Any], ended_at: int) -> bool:
    return any(gap["from"] <= ended_at <= gap["to"] for gap in reply["gaps"])


async def test_hung_disk_drops_records_instead_of_blocking(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_back, make_room = threading.Event(), Store.make_room

    def hang(store: Store, new_rows: int) -> None:
        is_back.wait()
        make_room(store, new_rows)

    monkeypatch.setattr(Store, "make_room", hang)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(limits, "HISTORY_QUEUED_BYTES_MAX", 20_000)
            patch.setattr(limits, "HISTORY_ANSWER_MS", 1)
            for _ in range(20):
                replica.run(*cycles(10), after_ms=1000)
                replica.recorder.flush()
            assert pick((await replica.ask())["nodes"], "status") == [("unavailable",)]
            patch.setattr(limits, "HISTORY_ANSWER_MS", 600_000)  # the next query must not wait
            assert pick((await replica.ask())["nodes"], "status") == [("unavailable",)]
    finally:
        is_back.set()
    eventually(lambda: not replica.recorder._worker.has_queries)
    reply = await replica.ask(count=1000)
    assert 0 < len(reply["holds"]) <= 40
    assert replica.recorder.lost_records["dropped"] == 200 - len(reply["holds"])
    stored = {each["ended_at"] for each in reply["holds"]}
    assert all(
        is_declared(reply, at) for at in set(range(EPOCH + 1000, EPOCH + 20_001, 1000)) - stored
    )


async def test_journal_bounds_the_memory_of_large_values(replica: Replica) -> None:
    value, count = b"v" * 4096, 6000
    replica.run(*([b"SET", b"cache/%d" % n, value] for n in range(count)))
    replica.run(*(f"DEL cache/{n}" for n in range(count)), by="other", after_ms=1000)
    reply = await replica.ask()
    kept = count - replica.recorder.lost_records["dropped"]
    assert RECORDS_BYTES_MAX // 2 < kept * len(value) <= RECORDS_BYTES_MAX
    assert is_declared(reply, EPOCH + 1000)
    replica.run(*cycles(1), after_ms=1000)
    assert await replica.holds("end", key=b"k0") == [(b"released",)]


async def test_records_lost_to_full_disk_are_reported_as_gap(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica.run(*cycles(1), after_ms=1000)
    await replica.ask()
    with monkeypatch.context() as patch, capture_logs() as logs:
        patch.setattr(Store, "make_room", lambda store, _: store.value("PRAGMA max_page_count = 1"))
        replica.run(*cycles(500), after_ms=1000)
        during = await replica.ask()
        replica.recorder.poll()
        await replica.ask()
    assert ("failed to write the lock history", "database or disk is full") in pick(
        logs, "event", "reason"
    )
    assert replica.recorder.lost_records["dropped"] == 500
    replica.run(*cycles(1), after_ms=1000)
    replica.restart()
    for reply, count in ((during, 1), (await replica.ask(), 2)):
        assert len(reply["holds"]) == count
        assert is_declared(reply, EPOCH + 2000)


@pytest.mark.parametrize("damage", ["header", "pages", "truncated", "row", "newer format"])
async def test_corrupt_file_is_replaced(replica: Replica, damage: str) -> None:
    replica.run(*cycles(300), after_ms=1000)
    replica.snapshot = replica.take_snapshot()

    def corrupt() -> None:
        data = replica.file.read_bytes()
        noise = random.Random(1).randbytes(len(data))
        if damage in ("row", "newer format"):
            statement = (
                "UPDATE released SET held_ms = 'x'"
                if damage == "row"
                else "PRAGMA user_version = 2"
            )
            connection = sqlite3.connect(replica.file, isolation_level=None)
            connection.execute(statement)
            connection.close()
        else:
            kept = {
                "header": noise,
                "pages": data[:-40_000] + noise[:40_000],
                "truncated": data[:10_000],
            }
            replica.file.write_bytes(kept[damage])

    replica.restart(meanwhile=corrupt)
    assert (await replica.ask(count=1000))["complete"] == 0
    reply = await replica.ask()
    assert pick(reply["gaps"], "reason", "from") == [("dropped", 0)]
    assert is_declared(reply, EPOCH + 1000)
    assert replica.recorder.lost_records["corrupt"] == (damage != "newer format")
    replica.run(*cycles(1))
    assert await replica.holds("end") == [(b"released",)]


async def test_file_that_cannot_be_opened_is_retried(replica: Replica) -> None:
    def block() -> None:
        replica.file.unlink()
        replica.file.mkdir()

    replica.restart(meanwhile=block)
    replica.run(*cycles(3), after_ms=1000)
    assert pick((await replica.ask())["nodes"], "status") == [("unavailable",)]
    assert replica.recorder.lost_records["dropped"] == 3
    replica.file.rmdir()
    replica.run(*cycles(1), after_ms=1000)
    reply = await replica.ask()
    assert len(reply["holds"]) == 1
    assert is_declared(reply, EPOCH + 1000)


async def test_journal_error_is_logged_and_reported_as_gap(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(DurationSampler, "admits", None)
        replica.run(*cycles(1), after_ms=1000)
    with capture_logs() as logs:
        reply = await replica.ask()
    assert "this is a bug" in logs[0]["event"]
    assert is_declared(reply, EPOCH + 1000)
    replica.run(*cycles(1))
    assert await replica.holds("end") == [(b"released",)]


# --- retention -----------------------------------------------------------------------------------


async def test_full_file_evicts_old_releases_first(make_replica: MakeReplica) -> None:
    replica = make_replica(max_bytes=1 << 19)
    replica.run("LOCK.ACQUIRE lost me TTL 1", "LOCK.ACQUIRE long me TTL 0")
    for number in range(40):
        replica.run(*cycles(100, "x" * 40 + "{}"), after_ms=100_000)
        if number == 35:
            replica.run("LOCK.RELEASE long me")
        await replica.ask(count=1)
    assert replica.recorder.lost_records["dropped"] == 0
    assert await replica.holds("end", match=b"lo*") == [(b"expired",), (b"released",)]
    assert (await replica.ask("lost"))["complete"] == 1
    [gap] = (await replica.ask())["gaps"]
    assert gap["reason"] == "retention"
    rest = await replica.ask(from_ms=gap["to"] + 1, match=b"x*", count=4000)
    assert rest["complete"] == 1
    assert 500 <= len(rest["holds"]) == (EPOCH + replica.clock_ms - gap["to"]) // 1000
    replica.restart()
    assert replica.file.stat().st_size <= 1 << 19

    replica.max_bytes = 1 << 18
    replica.restart()
    await replica.ask()
    replica.restart()
    assert replica.file.stat().st_size <= 1 << 18


async def test_file_is_limited_to_10_percent_of_free_space(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica.run(*cycles(2000, "x" * 200 + "{}"))
    await replica.ask()
    monkeypatch.setattr("shutil.disk_usage", lambda _: type("Usage", (), {"free": 3 << 20}))
    replica.run(*cycles(1), after_ms=1000)
    replica.restart()
    assert replica.file.stat().st_size <= (3 << 20) // 9 * 1.5


async def test_old_records_expire(replica: Replica) -> None:
    replica.run("LOCK.ACQUIRE long me TTL 0", "LOCK.ACQUIRE lost me TTL 1", *cycles(3))
    replica.run(after_ms=1)
    replica.run("LOCK.RELEASE long me", after_ms=5 * DAY_MS - 1)
    replica.days = 3
    replica.restart()
    reply = await replica.ask()
    assert pick(reply["holds"], "key") == [(b"long",)]
    assert {gap["reason"] for gap in reply["gaps"]} == {"retention"}
    assert (await replica.ask(from_ms=EPOCH + 4 * DAY_MS))["complete"] == 1
