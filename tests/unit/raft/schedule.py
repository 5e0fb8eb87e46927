"""Randomized Raft tests. Each seed determines one sequence of events, and the fault rates.

A run first injects faults, checking safety at every step. Then all faults are healed, and the cluster must
converge to one leader and one log within a bounded time.
"""

import random
from collections.abc import Callable

from resplock.raft import configurations
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Member
from resplock.types import Index, NodeId
from tests.unit.raft.cluster import Cluster

SERVERS_MAX = 7
TICK_MS = 50


class Schedule:
    """One randomized run. `run` raises AssertionError or Violation on failure."""

    def __init__(self, seed: int, steps: int = 300) -> None:
        self.rng = rng = random.Random(seed)
        self.steps = steps
        check_quorum = rng.random() < 0.5
        self.cluster = cluster = Cluster(
            rng.choice((1, 2, 3, 3, 3, 4, 5)),
            seed,
            election_ticks=4,
            pre_vote=rng.random() < 0.5,
            check_quorum=check_quorum,
            lease=check_quorum and rng.random() < 0.7,
            tick_ms=TICK_MS,
            inflight_messages_max=rng.choice((1, 3, 256)),
            append_bytes_max=rng.choice((1, 150, 1 << 20)),
            committed_bytes_max=rng.choice((1, 1 << 20)),
            tail_bytes_max=rng.choice((1, 300, 1 << 20)),
        )
        cluster.syncs_late = seed % 2 == 0
        cluster.quorum_first = seed % 3 == 0
        for core in cluster.cores():
            core.quorum_first = cluster.quorum_first
        cluster.loss = rng.choice((0.0, 0.0, 0.05, 0.2))
        cluster.repeat = rng.choice((0.0, 0.1))
        cluster.reorder = rng.choice((0.0, 0.3))
        self.pace = rng.choice((1, 2, 4))
        self.paused: set[NodeId] = set()
        self.down: set[tuple[NodeId, NodeId]] = set()  # (server, peer): links seen as broken
        self.incarnations = dict.fromkeys(cluster.servers, 0)
        self.seen = dict(self.incarnations)  # as of the last reported link failure
        self.wiped: NodeId | None = None
        self.disk_speeds = {id: rng.choice((0.1, 0.4, 1.0, 1.0)) for id in cluster.servers}
        events: list[tuple[Callable[[], None], float]] = [
            (self.tick, 40),
            (self.propose, 20),
            (self.read, 10),
            (self.campaign, rng.choice((0, 0, 2, 6))),
            (self.crash, rng.choice((0, 1, 3))),
            (self.restart, 10),
            (self.crash_briefly, rng.choice((0, 1, 4))),
            (self.cut, rng.choice((0, 1, 3))),
            (self.heal, 2),
            (self.compact, rng.choice((0, 4))),
            (self.change_membership, rng.choice((0, 0, 8))),
            (self.transfer, rng.choice((0, 1, 3))),
            (self.pause, rng.choice((0, 0, 2, 4))),
            (self.break_links, rng.choice((0, 1, 4))),
            (self.restore_links, 4),
            (self.campaign_early, 4),
            (self.wipe, rng.choice((0, 0, 2))),
            (self.suspend, random.Random(f"suspend/{seed}").choice((0, 0, 0, 2))),
        ]
        self.events, self.weights = zip(*events, strict=True)

    def run(self) -> Cluster:
        for event in self.rng.choices(self.events, self.weights, k=self.steps):
            for _ in range(self.pace):
                self.work()
                self.deliver()
            event()
        self.cluster.safety.check_logs()
        self.recover()
        return self.cluster

    def up(self) -> NodeId:
        return self.rng.choice([core.id for core in self.cluster.cores()])

    def victim(self) -> NodeId:
        """Pick a running server, favoring leaders."""
        leaders = self.cluster.leaders()
        return self.rng.choice(leaders).id if leaders and self.rng.random() < 0.5 else self.up()

    # --- continuous activity ---------------------------------------------------------------------

    def work(self) -> None:
        """Let each server complete its pending sync, or not yet, and process a `Ready`."""
        for core in self.cluster.cores():
            if core.id in self.paused:
                continue
            if self.rng.random() < self.disk_speeds.get(core.id, 1.0):
                self.cluster.finish(core.id)
            self.cluster.begin(core.id)

    def deliver(self) -> None:
        flying = self.cluster.in_flight
        for _ in range(self.rng.randrange(len(flying) + 2)):
            if flying and flying[0].to_id in self.paused:
                flying.append(flying.pop(0))
            elif flying:
                self.cluster.deliver_some(self.paused)

    # --- random events ---------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance real time by one tick. A process may miss the tick, but its clock still advances."""
        self.cluster.advance_clocks(TICK_MS)
        for core in self.cluster.cores():
            if self.rng.random() < 0.7 and core.id not in self.paused:
                core.tick()
                core.sync_deferred()

    def campaign(self) -> None:
        """Start an election on one server, or on two simultaneously."""
        for _ in range(self.rng.randrange(1, 3)):
            self.cluster.core(self.up()).campaign()

    def propose(self) -> None:
        for leader in self.cluster.leaders():
            for _ in range(self.rng.randrange(1, 3)):
                self.cluster.propose(leader.id, self.rng.randrange(1, 6))

    def read(self) -> None:
        for leader in self.cluster.leaders():
            if leader.id not in self.paused:
                self.cluster.read(leader.id)

    def crash(self) -> None:
        """Crash a server until `restart`."""
        if len(self.cluster.cores()) == 1:
            return
        self.stop(self.victim())

    def crash_briefly(self) -> None:
        """Crash a server, and restart it before its peers notice."""
        id = self.victim()
        self.stop(id)
        self.start(id)

    def stop(self, id: NodeId) -> None:
        """Crash a server at a random point: before the sync, after it, or after sending the dependent
        messages.
        """
        self.paused.discard(id)
        self.cluster.begin(id)
        if moment := self.rng.choice(("", "persist", "send")):
            self.cluster.finish(id, crash_after=moment)
        else:
            self.cluster.crash(id)

    def restart(self) -> None:
        down = [server.id for server in self.cluster.servers.values() if server.core is None]
        if down:
            self.start(self.rng.choice(down))

    def start(self, id: NodeId) -> None:
        """Start a server without links. Some of its peers notice the restart."""
        self.cluster.restart(id)
        self.on_started(id)
        started = self.cluster.core(id)
        for core in self.cluster.cores():
            if core.id != id and self.rng.random() < 0.5:
                started.on_log_report(core.config.uuid, core.log_report())
                core.on_log_report(started.config.uuid, started.log_report())
                assert not started.has_stale_log, "its disk has everything"
                core.report_link_up(id, same_incarnation=False)
                self.down.discard((core.id, id))

    def on_started(self, id: NodeId) -> None:
        self.incarnations[id] += 1
        self.down = {(observer, peer) for observer, peer in self.down if observer != id}

    def cut(self) -> None:
        """Block one direction between two servers, or partition the cluster, often with a leader in the
        minority.
        """
        ids = list(self.cluster.servers)
        if self.rng.random() < 0.2:
            self.cluster.cut.add((self.rng.choice(ids), self.rng.choice(ids)))
        else:
            others = self.rng.sample(ids, self.rng.randrange(len(ids) // 2 + 1))
            self.cluster.partition([self.victim(), *others])

    def heal(self) -> None:
        self.cluster.heal()

    def compact(self) -> None:
        id = self.up()
        server = self.cluster.servers[id]
        core = self.cluster.core(id)
        if core.installed is None and core.applied_index > server.disk.snapshot.index:
            self.cluster.compact(id, keep=self.rng.choice((0, 5)))

    def suspend(self) -> None:
        """Make a state machine unusable. It is later replaced with another server's."""
        id = self.victim()
        core = self.cluster.core(id)
        if core.is_suspended:
            self.resume(id)
        else:
            core.is_suspended = core.is_degraded = True

    def resume(self, id: NodeId) -> None:
        """Resume with another server's state machine, or with the server's own."""
        server, core = self.cluster.servers[id], self.cluster.core(id)
        if core.installed is None:
            other = self.cluster.servers[self.up()]
            self.cluster.copy_state(server, other)
            core.is_suspended = core.is_degraded = False

    def transfer(self) -> None:
        """Request a leadership transfer to any server, even an ineligible one."""
        for leader in self.cluster.leaders():
            leader.transfer(self.rng.choice([None, *self.cluster.servers]))

    def pause(self) -> None:
        """Pause a process while its clock keeps running, or resume it and deliver its queued messages."""
        if self.paused:
            self.paused.clear()
            self.read()
            for leader in self.cluster.leaders():
                self.cluster.work(leader.id)
        else:
            self.paused.add(self.victim())

    def break_links(self) -> None:
        """Report links to a server as broken, possibly spuriously: messages may still arrive."""
        peer = self.victim()
        self.seen[peer] = self.incarnations[peer]
        for core in self.cluster.cores():
            if core.id != peer and self.rng.random() < 0.7:
                core.report_link_down(peer)
                self.down.add((core.id, peer))

    def restore_links(self) -> None:
        for observer, peer in sorted(self.down):
            core = self.cluster.servers[observer].core
            if core is not None and self.rng.random() < 0.5:
                core.report_link_up(peer, self.seen[peer] == self.incarnations[peer])
                self.down.discard((observer, peer))

    def campaign_early(self) -> None:
        """Start an early election, possibly too early."""
        core = self.cluster.core(self.up())
        if core.take_early_campaign_ms() is not None or self.rng.random() < 0.2:
            core.campaign_early()

    def wipe(self) -> None:
        """Wipe one data directory at a time, and only if the other servers form a quorum.

        The old server's links and messages in flight are dropped.
        """
        id = self.up()
        if self.wiped is not None or not self.is_expendable(id):
            return
        self.wiped = id
        self.paused.discard(id)
        self.cluster.wipe(id)
        self.on_started(id)
        flying = self.cluster.in_flight
        flying[:] = [message for message in flying if message.from_id != id]
        for core in self.cluster.cores():
            if core.id != id:
                core.report_link_up(id, same_incarnation=False)

    def is_expendable(self, id: NodeId) -> bool:
        """Return whether every configuration that may be active has at least three voters, including this
        one.
        """
        cores = [server.core for server in self.cluster.servers.values()]
        return all(
            core is not None
            and all(
                len(configuration.voters) >= 3
                and id in configurations.member_ids(configuration.voters)
                for _, configuration in core.membership.history
                if configuration.voters
            )
            for core in cores
        )

    def change_membership(self) -> None:
        for leader in self.cluster.leaders():
            leader.propose_configuration(self.next_configuration(leader))

    def next_configuration(self, leader: RaftCore) -> Configuration:
        old = leader.configuration
        members = configurations.member_ids(old.voters + old.learners)
        if self.wiped is not None:
            return self.with_wiped(old, self.wiped)
        if old.learners and self.rng.random() < 0.6:
            return configurations.with_voter(old, self.rng.choice(old.learners).id)
        if len(members) > 1 and self.rng.random() < 0.4:
            return configurations.without_member(old, self.rng.choice(members))
        if len(self.cluster.servers) >= SERVERS_MAX:
            return old
        id = NodeId(f"n{len(self.cluster.servers) + 1}")
        self.cluster.add_server(id)
        self.incarnations[id] = self.seen[id] = 0
        return configurations.with_learner(old, Member(id, f"u-{id}"))

    def with_wiped(self, old: Configuration, id: NodeId) -> Configuration:
        """Return the next configuration that readmits a wiped server. Nothing else changes until it votes."""
        member = Member(id, self.cluster.servers[id].uuid)
        if member in old.voters:
            self.wiped = None
            return old
        if member in old.learners:
            return configurations.with_voter(old, id)
        return configurations.with_replacement(old, member)

    # --- convergence -----------------------------------------------------------------------------

    def recover(self, rounds: int = 300) -> None:
        """Check that all members converge to the same log once the faults stop."""
        cluster = self.cluster
        cluster.loss = cluster.repeat = cluster.reorder = 0.0
        cluster.heal()
        self.paused.clear()
        for server in list(cluster.servers.values()):
            if server.core is None:
                self.start(server.id)
        for core in cluster.cores():
            core.is_suspended = core.is_degraded = False
            for id in cluster.servers:
                if id != core.id:
                    core.report_link_up(id, same_incarnation=True)
        self.pass_time(rounds, self.is_converged)
        assert self.is_converged(), "the cluster does not recover"
        for core in cluster.cores():
            core.quorum_first = False  # all followers must now catch up without a tick
        goal = cluster.leader().last_index
        self.pass_time(rounds, lambda: self.propose_until_replicated(goal))
        assert self.propose_until_replicated(goal), (
            "the cluster has recovered, but makes no progress"
        )
        cluster.safety.check_logs()

    def pass_time(self, rounds: int, is_done: Callable[[], bool]) -> None:
        for _ in range(rounds):
            if is_done():
                return
            self.cluster.advance_clocks(TICK_MS)
            for core in self.cluster.cores():
                core.tick()
                core.sync_deferred()
            self.cluster.settle()
            self.change_membership_of_wiped()

    def change_membership_of_wiped(self) -> None:
        for leader in self.cluster.leaders():
            if self.wiped is not None and leader.id != self.wiped:
                leader.propose_configuration(self.with_wiped(leader.configuration, self.wiped))

    def propose_until_replicated(self, goal: Index) -> bool:
        """Propose an entry, and return whether all members have an entry after `goal`.

        A removed server may depose the leader in the meantime, unless voters ignore it.
        """
        for leader in self.cluster.leaders():
            self.cluster.propose(leader.id)
            self.cluster.settle()
            leader.announce_commit()
            self.cluster.settle()
        return self.is_converged() and self.cluster.leader().last_index > goal

    def is_converged(self) -> bool:
        """Return whether there is a leader, and every member has applied the leader's whole log."""
        if not self.cluster.leaders():
            return False
        leader = self.cluster.leader()
        configuration = leader.configuration
        members = configurations.member_ids(configuration.voters + configuration.learners)
        applied = {self.cluster.core(id).applied_index for id in members}
        return applied == {leader.last_index}
