"""A real state machine, recorder and history file, driven by commands on a fake clock."""

from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from resplock import levels, limits
from resplock import operations as ops
from resplock.node.clock import UnixClock
from resplock.resp.commands import find
from resplock.server.clocks import unix_ms
from resplock.server.history.files import FILE_NAME
from resplock.server.history.merge import merge
from resplock.server.history.recorder import Recorder
from resplock.server.history.rows import Query
from resplock.server.history.store import DAY_MS
from resplock.server.history.worker import Worker
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable

EPOCH = (unix_ms() // DAY_MS - 5) * DAY_MS
"""The Unix time at which the fake clock starts: midnight, recent enough for the default retention."""

type Reply = dict[str, Any]


def bind(command: str | Sequence[bytes]) -> Any:
    argv = command.encode().split() if isinstance(command, str) else list(command)
    return find(argv).bind(argv, 0)


def sender(name: str) -> bytes:
    """Return the client `NAME` with the address `NAME:1`, or the client `USER NAME ADDRESS`."""
    if " " in name:
        user, name, address = name.split(" ")
        return ops.pack_sender(user.encode(), name.encode(), address)
    return ops.pack_sender(b"shipping", name.encode(), f"{name}:1")


class Replica:
    """Stands in for a `Node`, which leads unless a test changes `core.is_leader`."""

    def __init__(
        self,
        directory: Path,
        days: int = 14,
        max_bytes: int = 1 << 30,
        sample_rate: int = limits.HISTORY_SAMPLE_RATE_DEFAULT,
    ) -> None:
        self.sample_rate = sample_rate
        self.file = directory / FILE_NAME
        self.origin, self.days, self.max_bytes = "uuid", days, max_bytes
        self.core = SimpleNamespace(is_leader=True, applied_index=0)
        self.health = SimpleNamespace(has_valid_state=True, divergence_reason="", taint_reason="")
        self.recovery = SimpleNamespace(health=self.health)
        self.disks = SimpleNamespace(long_syncs=())
        self.clock_ms = 0
        self.unix_clock = UnixClock()
        self.log: list[tuple[int, int, list[Any], ops.Senders]] = []
        self.table = LockTable()
        self.table.raise_level(levels.NEWEST)
        self.snapshot = self.take_snapshot()
        self._start()
        self.run(ops.SetUnixOffset(EPOCH))

    def _start(self, started_at: int = EPOCH) -> None:
        worker = Worker(self.file.parent, self.origin, self.days, self.max_bytes)
        self.recorder = Recorder(self, worker, self.sample_rate, started_at)
        self.recorder.journal.is_leader = self.core.is_leader

    def run(self, *commands: Any, by: str = "importer", after_ms: int = 0) -> list[ops.Answer]:
        """Apply an entry with these commands or operations, from one client."""
        self.clock_ms += after_ms
        operations = [bind(each) if isinstance(each, str | list) else each for each in commands]
        senders = ops.Senders((sender(by),) * len(operations))
        self.log.append((self.core.applied_index + 1, self.clock_ms, operations, senders))
        return self.apply(self.log[-1])

    def apply(self, entry: tuple[int, int, list[Any], ops.Senders]) -> list[ops.Answer]:
        answers = self.table.apply(*entry)
        self.clock_ms = entry[1]
        self.core.applied_index = entry[0] + max(len(entry[2]), 1) - 1
        return answers

    def take_snapshot(self) -> tuple[int, list[bytes]]:
        return self.core.applied_index, list(iter(TableSnapshot(self.table).next_chunk, None))

    def install(self, snapshot: tuple[int, list[bytes]]) -> None:
        """Skip ahead to a snapshot, as a lagging follower does."""
        self.core.applied_index, self.table = snapshot[0], restore(iter(snapshot[1]))
        self.clock_ms = self.table.clock_ms
        self.recorder.journal.move_to(self.table)

    def restart(self, *, crash: bool = False, meanwhile: Callable[[], object] = tuple) -> None:
        """Start again from `snapshot`, and replay the log. A crash loses what was not flushed."""
        if crash:
            self.recorder.flush = lambda: None
        self.recorder.stop()
        meanwhile()
        started_at = EPOCH + self.clock_ms
        self.core.applied_index, self.table = self.snapshot[0], restore(iter(self.snapshot[1]))
        self.clock_ms, is_leader, self.core.is_leader = (
            self.table.clock_ms,
            self.core.is_leader,
            False,
        )
        self._start(started_at)
        for entry in self.log:
            if entry[0] > self.snapshot[0]:
                self.apply(entry)
        self.core.is_leader = self.recorder.journal.is_leader = is_leader

    async def ask(self, kind: Any = "holds", **filters: Any) -> Reply:
        return await ask([self], kind, **filters)

    async def holds(self, *fields: str, **filters: Any) -> list[tuple[Any, ...]]:
        """Return some fields of the matching holds, oldest first."""
        return pick((await self.ask(**filters))["holds"], *fields)[::-1]


type MakeReplica = Callable[..., Replica]


async def ask(replicas: Sequence[Replica], kind: Any = "holds", **filters: Any) -> Reply:
    query = Query(kind, **{"hides_addresses": False, **filters})
    answers = {each.file.parent.name: await each.recorder.answer(query) for each in replicas}
    return merge(query, answers)


def pick(records: Sequence[Reply], *fields: str) -> list[tuple[Any, ...]]:
    return [tuple(each[name] for name in fields) for each in records]


def cycles(count: int, key: str = "k{}") -> list[str]:
    """Return commands that acquire and release this many locks."""
    return [
        f"LOCK.{verb} {key.format(n)} me" for n in range(count) for verb in ("ACQUIRE", "RELEASE")
    ]
