"""Run the clients against a three-node cluster, inject faults, and ask questions after each stage."""

import contextlib
import math
import random
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from resplock.raft.config import TAIL_BYTES_MAX
from tests.campaigns.history import mutants
from tests.campaigns.history.checker import Checker
from tests.campaigns.history.clients import PASSWORD, USER, Client, OnClose, RedisPy, Resplock
from tests.campaigns.history.journal import Attempt, Journal, Span, now
from tests.campaigns.history.questions import (
    RESTRICTED_KEYS,
    RESTRICTED_USER,
    Question,
    ask,
    random_question,
)
from tests.campaigns.history.workload import DEADLINE_S, OPERATOR, Flood, Operator, Worker
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import eventually

SERVER_OPTIONS = ("--election-timeout-ms=1000",)
_ATTEMPTS_MAX = 1_900
"""The server keeps its first 2,000 normal releases at any rate."""
_FILLER = bytes(64 * 1024)
"""A value that is too long to be recorded as a lock."""
_ROUNDS_MAX = 8
"""How often a stage is repeated if an election or a stall keeps it from producing its events."""


@dataclass(frozen=True)
class Plan:
    """The size of a campaign."""

    libraries: Sequence[type[Client]]
    cycles: int
    """The number of attempts per worker and stage."""
    questions: int
    """The number of random questions per checkpoint."""
    wait_s: float
    """The duration of a short staged wait."""
    releases: int
    expiries: int
    """The size of the flood."""
    is_precise: bool = False
    """Whether each library's waits must be measured to within 5%, which a busy machine may not allow."""


SHORT = Plan((RedisPy, Resplock), cycles=10, questions=15, wait_s=1.05, releases=2_750, expiries=0)


class Campaign:
    """The stages of a campaign. Each one ends with the clients idle, and then checks the history."""

    def __init__(self, cluster: Cluster, plan: Plan, seed: int, mutant: str = "") -> None:
        self.journal = Journal()
        self.checker = Checker(self.journal)
        self.seen = self.checker.seen
        self._cluster = cluster
        self._plan = plan
        self._rng = random.Random(seed)
        self._mutant = mutant
        self._ports = [node.port for node in cluster]
        self._operator = Operator(self._ports)
        self._teams: list[list[Worker]] = []
        """The workers of each library."""
        self._pinned: list[tuple[Worker, Attempt]] = []
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> Campaign:
        with self._cleanup:
            self._cleanup.callback(self._operator.close)
            self._start()
            self._cleanup = self._cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def _start(self) -> None:
        for node in self._cluster:
            node.through = mutants.launcher(self._mutant)
        self._cluster.start().wait_for_newest_level()
        everything = ("~*", "&*", "+@all")
        users = {
            USER: everything,
            OPERATOR: everything,
            RESTRICTED_USER: (f"~{RESTRICTED_KEYS}", "+@all", "-client|list"),
        }
        for name, rules in users.items():
            words = ("ACL", "SETUSER", name, "on", f">{PASSWORD}", *rules)
            eventually(lambda words=words: self._cluster.leader().call(*words) == "OK", "a user")
        self._cluster.wait_until_healthy()
        for library in self._plan.libraries:
            self._teams.append([self._new_worker(library, number) for number in range(3)])
        self._teams.append([self._new_worker(OnClose, number) for number in range(2)])

    def _new_worker(self, library: type[Client], number: int) -> Worker:
        ports = self._ports[number % 3 :] + self._ports[: number % 3]
        worker = Worker(library(ports, number), ports, self.journal, self._rng.getrandbits(32))
        self._cleanup.callback(worker.close)
        return worker

    # --- stages ---

    def pin_locks(self) -> None:
        """Acquire locks that stay open until the flood."""
        for library, key in ((RedisPy, "pay/pinned"), (Resplock, "app/pinned")):
            worker = self._new_worker(library, 9)
            while not (attempt := worker.acquire(key, 0, 0)).is_granted:
                self._operator.break_hold(attempt)
            self._pinned.append((worker, attempt))

    def churn(self) -> None:
        """End holds in every way, with no faults."""
        for _ in range(_ROUNDS_MAX):
            with self._without_faults():
                self._churn_during()
            self.check(questions=0)
            if not self._missing(self._expected_ends()):
                break
        self.check()

    def stage_waits(self) -> None:
        """Make each library's clients wait for known times."""
        for number in range(_ROUNDS_MAX):
            with self._without_faults():
                self._in_parallel(
                    [partial(self._wait_in_turns, team, number) for team in self._teams[:-1]]
                )
            self.check(questions=0)
            if not self._missing(self._expected_waits()):
                break
        self.check()

    def _wait_in_turns(self, team: list[Worker], number: int) -> None:
        """The restricted user cannot see the most contended locks, which have two holders to blame."""
        name = f"busy-{team[0].client.identity.library}-{number}"
        duration_s = self._plan.wait_s * (1 + number / 2 + self._teams.index(team) / 8)
        for holder, key in zip(team, (f"pay/{name}", f"pay/{name}", f"app/{name}"), strict=True):
            holder.make_others_wait(key, [each for each in team if each is not holder], duration_s)

    def kill_leader(self) -> None:
        """Kill the leader under load. Ask questions before and after it restarts."""
        self._churn_during(lambda: self._kill(self._cluster.leader()))
        self.check()
        self._cluster.start()
        self.check()

    def fail_over_with_clock_skew(self) -> None:
        """Move leadership to a node whose wall clock is behind, and then kill that node, both under load."""
        node = self._rng.choice(self._cluster.followers())
        node.kill9()
        self.journal.skewed = Span(now(), math.inf)
        node.through = mutants.launcher(self._mutant, mutants.set_clock_behind)
        self._cluster.start()
        node.through = mutants.launcher(self._mutant)

        def is_leader() -> bool:
            if (leader := self._cluster.leader()) is not node:
                leader.call("RAFT.TRANSFER", node.id)
            return leader is node

        def transfer() -> None:
            eventually(is_leader, f"{node.id} leads", deadline_s=DEADLINE_S)

        self._churn_during(transfer)
        self._churn_during(transfer, partial(self._kill, node))
        self.journal.skewed = Span(self.journal.skewed.low, now())
        self.check()
        self._cluster.start()
        self.check()

    def restore_from_snapshot(self) -> None:
        """Keep a follower down until it needs a snapshot. Then stop the others, which fill its gap."""
        node = self._rng.choice(self._cluster.followers())
        self._churn_during(node.kill9)
        for _ in range(TAIL_BYTES_MAX // len(_FILLER) + 1):  # Evict its entries from memory.
            self._operator.insist("SET", "filler", _FILLER)

        def is_inactive() -> bool:
            peers = (self._cluster.leader().status() or {}).get("peers", [])
            return any(each[b"id"].decode() == node.id and not each[b"is_active"] for each in peers)

        # The leader keeps the log for a follower that is still active.
        eventually(is_inactive, deadline_s=DEADLINE_S)
        others = [each for each in self._cluster if each is not node]
        for _ in range(2):  # The log is compacted up to the previous snapshot.
            self._wait_until_applied()
            for other in others:
                assert isinstance(other.call("RAFT.SNAPSHOT"), dict)
        self._cluster.start()
        node.wait_for_log("snapshot received")
        self.seen["snapshots installed"] += 1
        self.check()
        for other in others:
            other.kill9()
        self._ask_and_check(self._plan.questions)
        self._cluster.start()

    def flood(self) -> None:
        """Exceed the sampling thresholds, while the other clients continue."""
        assert len(self.journal.attempts) < _ATTEMPTS_MAX
        self.journal.flooded_at = now()
        flood = Flood(self._cluster.leader().port, self._operator, self.journal)
        self._cleanup.callback(flood.close)
        for _ in range(_ROUNDS_MAX):
            with self._without_faults():
                self._churn_during(lambda: flood.release_many(self._plan.releases))
                flood.expire_many(self._plan.expiries)
                while self._pinned:
                    worker, attempt = self._pinned.pop()
                    worker.release(attempt)
            self.check(questions=0)
            if not self._missing(self._expected_gaps()):
                break
        self.check()

    # --- activity ---

    def _churn_during(self, *actions: Callable[[], object]) -> None:
        """Run all workers, and start the actions when they have made a third of their attempts."""
        workers = [worker for team in self._teams for worker in team]
        first = len(self.journal.attempts)

        def act() -> None:
            enough = first + len(workers) * self._plan.cycles // 3
            eventually(lambda: len(self.journal.attempts) >= enough, deadline_s=DEADLINE_S)
            for action in actions:
                action()

        self._in_parallel([act, *(partial(each.churn, self._plan.cycles) for each in workers)])
        for attempt in self.journal.attempts[first:]:
            if attempt.acquire.succeeded is None:
                self._operator.break_hold(attempt)

    def _in_parallel(self, functions: Sequence[Callable[[], None]]) -> None:
        with ThreadPoolExecutor(len(functions)) as pool:
            for future in [pool.submit(each) for each in functions]:
                future.result()

    def _kill(self, leader: ClusterNode) -> None:
        leader.kill9()
        self.seen["leaders killed"] += 1

    @contextlib.contextmanager
    def _without_faults(self) -> Iterator[None]:
        """Record the block as a stable period, unless there was an election."""

        def term() -> int:
            self._operator.insist("PUBLISH", "barrier", "")
            return eventually(lambda: self._cluster.leader().status())["term"]

        before, started = term(), now()
        yield
        ended = now()
        if term() == before:
            self.journal.stable.append(Span(started, ended))

    def _wait_until_applied(self) -> None:
        """Write to the log, and wait until the running nodes have applied all of it."""
        self._operator.insist("PUBLISH", "barrier", "")
        index = eventually(lambda: self._cluster.leader().status())["commit_index"]

        def has_applied(node: ClusterNode) -> bool:
            return not node.running or (node.status() or {}).get("last_applied", 0) >= index

        eventually(lambda: all(map(has_applied, self._cluster)), "all nodes", deadline_s=DEADLINE_S)

    # --- questions ---

    def check(self, questions: int | None = None) -> None:
        self._wait_until_applied()
        self._ask_and_check(self._plan.questions if questions is None else questions)

    def _ask_and_check(self, count: int) -> None:
        """Ask for everything, and then `count` random questions, each of a random node."""
        attempts = self.journal.attempts
        questions = [Question("holds"), Question("locks"), Question("waits")]
        questions += [Question("locks", is_restricted=True, count=1)]
        questions += [Question("holds", key=attempt.key) for _, attempt in self._pinned]
        questions += [random_question(self._rng, attempts) for _ in range(count)]
        running = [node for node in self._cluster if node.running]
        stopped = set(self._cluster.nodes) - {node.id for node in running}
        self.checker.refresh()
        for question in questions:
            node = self._rng.choice(running)
            with node.wire(protocol=self._rng.choice((2, 3)), patience_s=DEADLINE_S) as wire:
                if question.is_restricted:
                    assert wire.call("AUTH", RESTRICTED_USER, PASSWORD) == "OK"
                try:
                    self.checker.check(question, ask(wire, question), stopped)
                except AssertionError as error:
                    error.add_note(f"{node.id} was asked {question}")
                    raise
        self.seen["random questions"] += count

    # --- coverage ---

    def _names(self) -> list[str]:
        return [team[0].client.identity.library for team in self._teams[:-1]]

    def _expected_ends(self) -> list[str]:
        ends = [
            f"{fate}: {team[0].client.identity.library}"
            for team in self._teams
            for fate in team[0].client.fates
            if fate != "crashed"
        ]
        late = [f"late attempts: {name}" for name in self._names()]
        return [*ends, *late, "lost with a closed connection", "renewed holds", "open holds"]

    def _expected_waits(self) -> list[str]:
        compared = "rankings compared within 5%" if self._plan.is_precise else "rankings compared"
        return [
            f"{event}: {name}" for event in (compared, "waits listed") for name in self._names()
        ]

    def _expected_gaps(self) -> list[str]:
        reasons = ("sampled", "limit") if self._plan.expiries else ("sampled",)
        return [f"omissions declared: {reason}" for reason in reasons]

    def _missing(self, events: Sequence[str]) -> list[str]:
        return [each for each in events if not self.seen[each]]

    def assert_coverage(self, *more: str) -> None:
        """Assert that the checker has confirmed each kind of event, and those in `more`, at least once."""
        events = [
            *self._expected_ends(),
            *self._expected_gaps(),
            *self._expected_waits(),
            "grants ordered against the wall clock",
            "leaders killed",
            "questions while a node was down",
            "top-N rankings as a restricted user",
            *more,
        ]
        assert not self._missing(events), f"not covered: {self._missing(events)}\n{self.report()}"

    def report(self) -> str:
        lines = [f"{len(self.journal.attempts):8} attempts in the journal"]
        lines += [f"{count:8} {event}" for event, count in sorted(self.seen.items())]
        lines.append(f"{self.checker.worst_ranking_error:8.1%} worst error of a waiting time")
        return "\n".join(lines)
