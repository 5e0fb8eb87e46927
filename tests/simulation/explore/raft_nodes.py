"""Real `RaftCore`s as numbered states. Each (state, input) pair runs once, and is then a table lookup.

A state is the pickled core with its disk, so no field can be left out by mistake. Compiled classes cannot be
pickled, so this needs the pure-Python build.
"""

import hashlib
import io
import pickle
from collections.abc import Hashable
from typing import Any, NamedTuple

from resplock import compiled, limits
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Member
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Message
from resplock.types import NodeId
from tests.unit.raft.cluster import complete
from tests.unit.raft.memory import MemoryLog

IDS = (NodeId("n1"), NodeId("n2"), NodeId("n3"))

type Log = tuple[tuple[int, bytes], ...]
"""The term and the payload of each entry."""


class Facts(NamedTuple):
    """What the search may know about a node's state without unpickling it."""

    uuid: str
    term: int
    leader: int | None
    """The position in `IDS` of the leader that this node knows, which may be itself."""
    log: Log
    applied: Log
    report: LogReport
    is_stale: bool
    was_rolled_back: bool
    has_unsynced: bool


class _NoRandomness:
    """Timeouts are steps of the search, so their lengths do not matter."""

    def randrange(self, start: int, stop: int | None = None) -> int:
        return 0 if stop is None else start


class Nodes:
    """All node states that a search has seen."""

    def __init__(self, defers_sync: bool) -> None:
        """defers_sync: whether a write that needs no immediate sync waits for the input `sync`."""
        self.facts: list[Facts] = []
        self._defers_sync = defers_sync
        self._pickles: list[bytes] = []
        self._numbers: dict[bytes, int] = {}
        self._results: dict[Hashable, tuple[int, tuple[Message, ...]]] = {}
        self._messages: dict[Message, Message] = {}

    def new(self, id: NodeId) -> int:
        """Return the state of a founding member before its first election."""
        if compiled.is_in_use():
            raise RuntimeError("the Raft searches need the pure-Python build")
        disk = MemoryLog(Configuration(tuple(Member(each, f"u-{each}") for each in IDS)))
        return self._number(_boot(RaftConfig(id, f"u-{id}"), disk), disk)

    def run(self, state: int, name: str, *arguments: Any) -> tuple[int, tuple[Message, ...]]:
        """Give a node an input. Return its next state, and the messages that it sends."""
        key = (state, name, arguments)
        if (result := self._results.get(key)) is None:
            core, disk = _apply(*pickle.loads(self._pickles[state]), name, arguments)
            sent: list[Message] = []
            while core.has_ready():
                ready = core.ready()
                disk.persist(ready)
                complete(core, ready)
                if not self._defers_sync:
                    core.sync_deferred()
                sent += ready.send_now + ready.send_after_persist
            shared = tuple(self._messages.setdefault(each, each) for each in sent)
            result = self._results[key] = self._number(core, disk), shared
        return result

    def _number(self, core: RaftCore, disk: MemoryLog) -> int:
        # These only affect logging and timing.
        core.events.clear()
        core.cancel_early_campaign()
        core.election_elapsed = core.election_timeout = core.election_backoffs = disk.reads = 0
        core.leader_commit_index = core.caught_up_index = 0
        core.pre_vote_yields = limits.PRE_VOTE_YIELDS_MAX  # yielding would only hide split votes
        report = core.log_report()  # also updates a leader's watermarks
        core.watermarks = dict(sorted(core.watermarks.items()))
        core.reports = dict(sorted(core.reports.items()))
        core.reported_at = dict(sorted(core.reported_at.items()))
        core.was_reported_stale = dict.fromkeys(core.reports, False)  # only for diagnostics
        # Without its memo, pickle writes equal values as equal bytes, however they are shared.
        pickler = pickle.Pickler(flat := io.BytesIO())
        pickler.fast = True
        pickler.dump(core)  # includes the disk, which its log reads
        digest = hashlib.blake2b(flat.getvalue(), digest_size=16).digest()
        number = self._numbers.setdefault(digest, len(self._pickles))
        if number == len(self._pickles):
            self._pickles.append(pickle.dumps((core, disk)))
            log = tuple((entry.term, bytes(entry.payload)) for entry in disk.kept)
            self.facts.append(
                Facts(
                    core.config.uuid,
                    core.term,
                    IDS.index(core.leader_id) if core.leader_id else None,
                    log,
                    log[: core.applied_index],
                    report,
                    core.has_stale_log,
                    core.was_rolled_back,
                    core.has_unsynced,
                )
            )
        return number


def _boot(config: RaftConfig, disk: MemoryLog) -> RaftCore:
    return RaftCore(config, disk, _NoRandomness())


def _apply(
    core: RaftCore, disk: MemoryLog, name: str, arguments: tuple[Any, ...]
) -> tuple[RaftCore, MemoryLog]:
    match name:
        case "step":
            # The election timeout may pass at any time, so no candidate is ignored for a leader's sake.
            core.election_elapsed = core.config.election_ticks
            core.step(*arguments)
        case "sync":
            core.sync_deferred()
        case "restart":
            disk.crash()
            core = _boot(core.config, disk)
        case "wipe":
            disk = MemoryLog()
            core = _boot(RaftConfig(core.id, f"{core.config.uuid}+"), disk)
        case _:
            getattr(core, name)(*arguments)
    return core, disk
