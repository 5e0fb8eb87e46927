"""The machines of the joining simulator (see `scenario`), and the network between them.

A pod takes the place of `resplock.server.app`: it starts with or without a cluster file, and runs the
server's own `Formation`, `AutoJoin`, `RivalCheck`, handshake checks, node and turn. Raft messages move in
lockstep, because the main simulator covers their timing. Probes do not: each has its own random delay.
"""

import copy
import random
from collections.abc import Callable
from itertools import combinations

from msgspec.structs import replace

from resplock import levels
from resplock.cluster.addresses import Address, ClusterNode
from resplock.node import NotReadyReason, NotReadySource
from resplock.raft.entries import Configuration, HardState, Member, SnapshotMeta
from resplock.server.disk.file_contents import ClusterFile, Rivalry
from resplock.server.membership import membership_conflict
from resplock.server.membership import restore as restore_module
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.formation import (
    Formation,
    Replies,
    level_floor,
    listed_member,
    new_cluster,
)
from resplock.server.membership.rivals import RESTORED, RivalCheck
from resplock.server.peers.handshake import (
    ConnectionKind,
    Hello,
    Identity,
    JoinReport,
    check_hello,
    hello,
)
from resplock.state.snapshots import restore
from resplock.types import Index, InitialToken, NodeId
from tests.simulation.sim.environment.world import MS, S, World
from tests.unit.node.servers import UNIX_MS, Server, image

STEP = 50 * MS
Listing = tuple[ClusterNode, ...]


def listing(size: int) -> Listing:
    """Return the --cluster list with the nodes n1 to n<size>."""
    ids = [f"n{number + 1}" for number in range(size)]
    return tuple(ClusterNode(id, Address(id, 7379, 17379)) for id in ids)


class Pod:
    """A node ID with a volume, a --cluster list, and at most one process."""

    def __init__(self, network: PodNetwork, entry: ClusterNode) -> None:
        self.network = network
        self.world = network.world
        self.id = NodeId(entry.id)
        self.rng: random.Random = self.world.rng(f"pod/{self.id}")
        self.listed: Listing = ()
        """The list that the process reads at the start of each round."""
        self.ignored_id = ""
        """The value of --ignore-cluster for the next start."""
        self.is_running = False
        self.is_paused = False
        self.incarnation = 0
        self._entry = entry
        self._volumes = 0
        self._clock_offset_ms = self.rng.randrange(20)
        self.wipe()

    # --- the volume -------------------------------------------------------------------------------

    def wipe(self) -> None:
        """Stop the process, and give the pod an empty volume."""
        self.stop()
        self._volumes += 1
        self.me = replace(listed_member(self._entry), uuid=f"{self.id}-{self._volumes}")
        self.cluster = ClusterFile("")
        self._is_verified = True
        self.rivalry = Rivalry()
        self.claimed_by = ""
        """The ID of the cluster that has claimed this node, if any."""
        self._is_restored = False
        self.server = Server(
            (),
            self.id,
            uuid=self.me.uuid,
            snapshot_entries=40,
            takes_snapshots=True,
            level=levels.FIRST,  # as in a new cluster
        )

    def restore(self, meta: SnapshotMeta, chunks: list[bytes]) -> None:
        """Replace the volume with a backup, like `resplock restore`."""
        self.wipe()
        table = restore(iter(chunks))
        table.has_compact_tokens &= self.network.initial_token == "compact"
        table.mark_restored(restore_module._fencing_token_floor(table, self._unix_ms))
        table.raise_level(levels.NEWEST)
        me = Member(self.id, self.me.uuid)
        # An ID without clock tokens, so that no start raises them and hides a wrong floor of the restore.
        self.cluster = new_cluster((me,), me)
        self.rivalry, self._is_restored = RESTORED, True
        self.server.chunks = image(table)
        self.server.log.hard_state = HardState(meta.term)
        self.server.log.snapshot = replace(
            meta, configuration=Configuration(voters=(me,), level=table.feature_level)
        )
        self.server.start()  # only to load the volume, which the operator inspects

    def _persist_verified(self, is_verified: bool) -> None:
        self._is_verified = is_verified

    def _persist_rivalry(self, rivalry: Rivalry) -> None:
        self.rivalry = rivalry

    @property
    def _unix_ms(self) -> int:
        return UNIX_MS + self._clock_offset_ms + self.world.now // MS

    # --- the process ------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the process, unless it is running."""
        if self.is_running:
            return
        self.is_running = True
        self.incarnation += 1
        server = self.server
        server.incarnation, server.voters = self.incarnation, self.cluster.initial
        server.config = copy.replace(server.config, tick_ms=server.settings.tick_ms)
        server.start()
        self.world.note(self.id, f"starts as {self.me.uuid} in {self.cluster.cluster_id[:6]!r}")
        self.auto_join = AutoJoin(
            server.node,
            self.me,
            self.listed,
            self._persist_verified,
            RivalCheck(server.node, self._persist_rivalry, self.ignored_id),
            is_enabled=True,
            initial_token=self.network.initial_token,
        )
        self._formation = Formation(self.me, initial_token=self.network.initial_token)
        self._advertised: tuple[Member, ...] = ()
        if self.cluster.cluster_id:
            self._enter_cluster(is_restart=True)
        self._start_round()

    def stop(self) -> None:
        """Kill the process, if there is one."""
        if self.is_running:
            self.world.note(self.id, "stops")
            self.is_running = self.is_paused = False
            self.network.disconnect(self)
            self.server.log.crash()
            self.server.outbox.clear()
            self.server.node_outbox.clear()
            self.server.recipients.clear()

    def tick(self) -> None:
        """Advance the clocks, and run a turn."""
        server = self.server
        server.now_ms, server.unix_ms = self.world.now // MS, self._unix_ms
        server.node.tick(server.now_ms)
        server.turn()
        self.auto_join.rivals.poll()

    @property
    def allows_links(self) -> bool:
        return bool(self.cluster.cluster_id) and not self.auto_join.rivals.is_waiting

    def _enter_cluster(self, *, is_restart: bool = False) -> None:
        self._advertised = self.cluster.initial
        self.server.node.upgrade.floor = level_floor(self.cluster.cluster_id)
        self.auto_join.rivals.load(self.cluster.cluster_id, self.rivalry)
        self.auto_join.start(
            self.cluster.cluster_id,
            self._unix_ms,
            was_verified=self._is_verified,
            is_restart=is_restart,
        )
        if self.server.node.core.is_sole_voter:
            self.server.node.member_seen(self.me)
        self._set_claim("" if self.claimed_by == self.ignored_id else self.claimed_by)

    def on_dialed_by(self, other: Pod) -> None:
        """Check a member of another cluster, in place of the I/O in `MembershipConflictDetector`."""
        if self._is_restored or len(self.members) != 1 or not self.server.node.core.is_sole_voter:
            return
        reply = other.answer_probe(hello(self.identity, ConnectionKind.PROBE))
        is_ignored = self.auto_join.rivals.ignores_claim(reply)
        if not is_ignored and membership_conflict.confirms_claim(reply, self.me):
            self._set_claim(self.claimed_by or reply.cluster_id)
            self.auto_join.rivals.on_claim(reply)

    def _set_claim(self, cluster_id: str) -> None:
        self.claimed_by = cluster_id
        reason = NotReadyReason("claimed", f"by {cluster_id}", "") if self.claimed_by else None
        self.server.node.readiness.set(NotReadySource.CLAIM, reason)

    def _later(self, delay_us: int, action: Callable[[], None]) -> None:
        """Schedule work of the current process, which waits while the process is paused."""
        incarnation = self.incarnation

        def run() -> None:
            if self.is_running and self.incarnation == incarnation:
                self._later(STEP, action) if self.is_paused else action()

        self.world.after(delay_us, run)

    # --- probes -----------------------------------------------------------------------------------

    @property
    def members(self) -> tuple[Member, ...]:
        configuration = self.server.node.core.configuration
        return configuration.voters + configuration.learners

    @property
    def identity(self) -> Identity:
        return Identity(
            self.me,
            self.incarnation,
            self.cluster.cluster_id,
            empty=not self.cluster.cluster_id,
            initial=self._advertised,
            members=self.members,
        )

    def answer_probe(self, prober: Hello) -> Hello:
        report = self.auto_join.answer_probe(prober)
        assert isinstance(report, JoinReport)
        return replace(hello(self.identity, ConnectionKind.PROBE), join=report)

    def prepare_round(self) -> list[NodeId]:
        """Read the list, and return the nodes to probe."""
        listed = self.auto_join.listed = self.listed
        self.network.on_list_read(self)
        if self.cluster.cluster_id:
            return [member.id for member in self.auto_join.start_round()]
        self._advertised = tuple(map(listed_member, listed))
        return [NodeId(node.id) for node in listed if node.id != self.id]

    def _start_round(self) -> None:
        listed, targets = self.listed, self.prepare_round()
        replies: dict[str, Hello | str] = dict.fromkeys(targets, "timed out")
        own_hello = hello(self.identity, ConnectionKind.PROBE)

        is_finished = False

        def finish() -> None:
            nonlocal is_finished
            if not is_finished:
                is_finished = True
                self.finish_round(listed, dict(replies))

        def probe(target: Pod) -> None:
            if self.incarnation == own_hello.incarnation and self.network.can_reach(self, target):
                reply = replies[target.id] = target.answer_probe(own_hello)
                if self.auto_join.ends_round(reply):
                    self._later(1, finish)

        delays = [self._probe_delay() for _ in targets]
        for id, delay in zip(targets, delays, strict=True):
            self.world.after(delay, probe, self.network.pods[id])
        self._later(max(delays, default=0) + 1, finish)

    def _probe_delay(self) -> int:
        is_slow = self.rng.random() < self.network.slow_probes
        return self.rng.randrange(3 * S if is_slow else 5 * MS)

    def finish_round(self, listed: Listing, replies: Replies) -> None:
        """Act on the replies, and schedule the next round."""
        if self.cluster.cluster_id:
            was_waiting = not self.allows_links
            self.auto_join.finish_round(replies)
            if self.auto_join.must_discard_data:
                self.network.on_discard(self)
                self.wipe()
                self.start()
            else:
                self._later(250 * MS, self._start_round)
                self.network.on_round(self, replies, was_waiting)
            return
        found = self._formation.on_round(listed, replies)
        if isinstance(found, ClusterFile):
            role = "forms" if found.initial else "finds"
            self.world.note(self.id, f"{role} cluster {found.cluster_id[:6]}")
            self.cluster = found
            if found.initial:
                self.server.node.bootstrap(Configuration(voters=found.initial))
            self._enter_cluster()
        self._later(1 if found is None else 100 * MS, self._start_round)


class PodNetwork:
    """All pods, and the links that the real handshake would establish between them."""

    def __init__(
        self,
        world: World,
        size: int,
        on_list_read: Callable[[Pod], None],
        on_round: Callable[[Pod, Replies, bool], None],
        on_discard: Callable[[Pod], None],
    ) -> None:
        self.world = world
        self.on_list_read = on_list_read
        self.on_round = on_round
        """Called with a member's replies, and whether it was waiting for them to allow its links."""
        self.on_discard = on_discard
        self.initial_token: InitialToken = "compact"
        """The setting of the processes that start, and the restores that run, from now on."""
        self.slow_probes = 0.0
        self.cut_off: set[NodeId] = set()
        """One side of a partition."""
        self._links: set[tuple[NodeId, NodeId]] = set()
        self.pods = {NodeId(entry.id): Pod(self, entry) for entry in listing(size)}

    def active(self) -> list[Pod]:
        """Return the pods whose processes are running, and not paused."""
        return [pod for pod in self.pods.values() if pod.is_running and not pod.is_paused]

    def can_reach(self, one: Pod, other: Pod) -> bool:
        is_same_side = (one.id in self.cut_off) == (other.id in self.cut_off)
        return is_same_side and other.is_running and not other.is_paused

    def linked_to(self, pod: Pod) -> list[Pod]:
        """Return the pods with which a pod has a link."""
        return [other for other in self.pods.values() if (pod.id, other.id) in self._links]

    def disconnect(self, pod: Pod) -> None:
        """Break the links of a pod."""
        for other in self.pods.values():
            self._unlink(pod, other)

    def step(self) -> None:
        """Tick all processes, and deliver their messages and the replies."""
        pods = [pod for pod in self.active() if pod.cluster.cluster_id]
        for one, other in combinations([pod for pod in self.pods.values() if pod.is_running], 2):
            if not (self.can_reach(one, other) and self.can_reach(other, one)):
                self._unlink(one, other)
            elif (one.id, other.id) not in self._links and one in pods and other in pods:
                self._link(one, other)
        for pod in pods:
            pod.tick()
        for _ in range(3):
            receivers = {id for pod in pods for id in self._deliver(pod)}
            for id in sorted(receivers):
                self.pods[id].server.turn()

    def _link(self, one: Pod, other: Pod) -> None:
        ends = ((one, other), (other, one))
        if one.cluster.cluster_id != other.cluster.cluster_id:
            for pod, peer in ends:
                if peer.allows_links and any(member.id == pod.id for member in peer.members):
                    pod.on_dialed_by(peer)
        if not (one.allows_links and other.allows_links):
            return
        if not any(member.id == peer.id for pod, peer in ends for member in pod.members):
            return  # neither dials the other
        for pod, peer in ends:
            removed = frozenset(pod.server.node.applier.applied_configuration.removed)
            if check_hello(pod.identity, hello(peer.identity, ConnectionKind.RAFT), removed):
                return
        for pod, peer in ends:
            self._links.add((pod.id, peer.id))
            pod.server.node.member_seen(peer.me)
            level = peer.server.settings.newest_level
            pod.server.node.link_up(peer.id, peer.incarnation, level)

    def _unlink(self, one: Pod, other: Pod) -> None:
        if (one.id, other.id) in self._links:
            self._links -= {(one.id, other.id), (other.id, one.id)}
            one.server.node.link_down(other.id)
            other.server.node.link_down(one.id)

    def _deliver(self, pod: Pod) -> list[NodeId]:
        """Deliver what a pod has sent, and return the receivers."""
        server, receivers = pod.server, []
        while server.outbox:
            message = server.outbox.popleft()
            if (pod.id, message.to_id) in self._links:
                self.pods[message.to_id].server.node.step(message)
                receivers.append(message.to_id)
        while server.node_outbox:
            to_id, mail = server.node_outbox.popleft()
            if (pod.id, to_id) in self._links:
                self.pods[to_id].server.node.receive(pod.id, mail)
                receivers.append(to_id)
        while server.recipients:
            self._send_snapshot(pod, self.pods[server.recipients.pop()])
        return receivers

    def _send_snapshot(self, pod: Pod, to: Pod) -> None:
        meta, chunks = pod.server.node.snapshots.newest, pod.server.chunks
        is_linked = (pod.id, to.id) in self._links
        if is_linked and to.server.node.snapshots.wants(meta):
            to.server.node.snapshots.on_received(meta, restore(iter(chunks)))
            to.server.turn()
            if to.server.log.snapshot.index == meta.index:
                to.server.chunks = chunks
        pod.server.node.snapshots.on_sent(to.id, Index(meta.index), ok=is_linked)
