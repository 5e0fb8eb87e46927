"""The invariants of the joining simulator: J1 to J6, J8 to J10 and I100 in spec/rules.md. See `scenario`."""

from resplock import levels
from resplock.raft.configurations import member_ids, tombstone, with_replacement
from resplock.raft.entries import Configuration
from resplock.raft.proposals import check_change
from resplock.server.membership.formation import Replies
from resplock.server.peers import Hello
from resplock.types import LockName, NodeId
from tests.simulation.sim.environment.world import S, Violation, World
from tests.simulation.sim.joining.pods import Pod

_LIST_AGE_MAX = 10 * S
"""How long after it has read a list a leader may still act on it: one slow round, and one pause."""
_REPLACEMENT_STEPS_MAX = 20


class JoiningChecker:
    """Compares what the clusters do with what the operator has asked for."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.cluster_id = ""
        """The cluster that has granted the latest lock."""
        self.grants: dict[LockName, int] = {}
        """The locks that the current cluster must have, with their tokens. None is ever released."""
        self._successor_grants: dict[LockName, int] | None = {}
        """What the next cluster must start with; None unless the operator has asked for a new cluster."""
        self._restored: list[LockName] = []
        """The locks that the current cluster has from a backup, and that no client has acquired again."""
        self._retired: set[str] = set()
        self._revived_id = ""
        self.last_token = 0
        self._members: dict[str, tuple[int, set[NodeId]]] = {}
        """By cluster: the index and the IDs of the newest committed configuration."""
        self._removed: dict[NodeId, set[NodeId]] = {}
        """The IDs that the operator is removing, each with the members that have listed it ever since."""
        self._listed_at: dict[tuple[str, str], int] = {}
        self._tombstones: set[str] = set()
        self._grown_by_old_release: set[str] = set()
        self.rival_seen_by: set[str] = set()
        """The UUIDs of the volumes in other clusters that have seen a cluster serve while they did not."""
        self._replacement_steps: dict[NodeId, int] = {}
        """By leader: for how many successive steps it could have replaced a wiped member."""

    # --- the operator's intentions ----------------------------------------------------------------

    def expect_new_cluster(self, grants: dict[LockName, int]) -> None:
        """Allow one new cluster, which must have these locks."""
        self._successor_grants = dict(grants)

    def expect_revival(self, cluster_id: str, grants: dict[LockName, int]) -> None:
        """Allow an earlier cluster, which must have these locks, to replace the current one."""
        self._retired.remove(cluster_id)
        self._revived_id = cluster_id
        self.expect_new_cluster(grants)

    def on_removal_requested(self, id: NodeId) -> None:
        self._removed[id] = set(self._members[self.cluster_id][1])

    def on_add_requested(self, id: NodeId) -> None:
        self._removed.pop(id, None)

    def on_addition_by_old_release(self, pod: Pod) -> None:
        self._grown_by_old_release.add(pod.cluster.cluster_id)

    # --- the nodes' actions -----------------------------------------------------------------------

    def on_list_read(self, pod: Pod) -> None:
        listed = [node.id for node in pod.listed]
        for id in listed:
            self._listed_at[pod.id, id] = self._world.now
        for id, listers in self._removed.items():
            if id not in listed:
                listers.discard(pod.id)

    def is_retired(self, pod: Pod) -> bool:
        """Return whether a pod's volume is from a cluster that another one has replaced."""
        return pod.cluster.cluster_id in self._retired

    def on_round(self, pod: Pod, replies: Replies, was_waiting: bool) -> None:
        """Check what a member has concluded from a round of probes."""
        serving = {
            reply.cluster_id
            for reply in replies.values()
            if isinstance(reply, Hello) and reply.join and reply.join.service
            if reply.join.service.is_serving
        }
        is_foreign = pod.cluster.cluster_id != self.cluster_id
        is_out_of_service = was_waiting or pod.server.node.not_ready_reason is not None
        if is_foreign and is_out_of_service and self.cluster_id in serving:
            self.rival_seen_by.add(pod.me.uuid)
        has_passed = was_waiting and pod.allows_links
        if has_passed and self.is_retired(pod) and pod.me.uuid in self.rival_seen_by:
            raise Violation(
                f"J9: {pod.id} resumes an earlier cluster, after it has seen a later one"
            )

    def check_restart_beside_stray(self, pod: Pod) -> None:
        """Check a member while only one listed node is in another cluster, and has stepped aside."""
        if pod.rivalry.rival_id:
            raise Violation(f"J10: {pod.id} waits because of one stray node")

    def on_discard(self, pod: Pod) -> None:
        self._world.note(pod.id, "discards its data")
        if tombstone(pod.me) not in self._tombstones:
            raise Violation(f"J6: {pod.id} discards its data, but its removal is not committed")

    def on_grant(self, pod: Pod, name: LockName, token: int, earlier_token: int) -> None:
        """Check a grant that a pod has just acknowledged.

        earlier_token: `last_token` when the lock was requested. A paused leader can reply after its
        successor.
        """
        if (level := pod.server.node.table.feature_level) < levels.NEWEST:
            raise Violation(
                f"I100: {pod.id} grants a lock at level {level}, below that of its founders"
            )
        cluster_id = pod.cluster.cluster_id
        if cluster_id != self.cluster_id:
            if cluster_id in self._retired or self._successor_grants is None:
                raise Violation(
                    f"J1: {pod.id} grants locks in cluster {cluster_id[:6]}, beside {self.cluster_id[:6]}"
                )
            self._check_no_survivor(pod, "grants locks")
            self._retired.add(self.cluster_id)
            self.cluster_id, self.grants = cluster_id, self._successor_grants
            self._successor_grants = None
            self._restored = list(self.grants)
            self._removed.clear()
        self.check_grants(pod, up_to=earlier_token)
        if token <= earlier_token:
            raise Violation(f"J3: {pod.id} grants token {token} after {earlier_token}")
        self.grants[name] = token
        self.last_token = max(self.last_token, token)

    def take_restored_lock(self, pod: Pod) -> LockName | None:
        """Return a lock from the backup for a client to acquire again, which changes its token; or None."""
        if not self._restored or pod.cluster.cluster_id != self.cluster_id:
            return None
        name = self._restored.pop()
        del self.grants[name]
        return name

    def _check_no_survivor(self, pod: Pod, action: str) -> None:
        if pod.cluster.cluster_id == self._revived_id:
            return  # the operator empties the other volumes afterward
        for node in pod.listed:
            other = pod.network.pods[NodeId(node.id)]
            if other.server.log.last_index and other.cluster.cluster_id != pod.cluster.cluster_id:
                raise Violation(f"J1: {pod.id} {action} while {other.id} is in another cluster")

    def check_grants(self, pod: Pod, up_to: int) -> None:
        """Check that a pod has every acknowledged grant whose token is at most `up_to`."""
        found = {name: lock.holds[0].version for name, lock in pod.server.node.table.locks}
        for name, token in self.grants.items():
            if token <= up_to and found.get(name) != token:
                raise Violation(f"J2: {pod.id} has lost the grant of {name!r} with token {token}")

    def check_membership(self, pod: Pod) -> None:
        """Check the change, if any, that a pod is the first to know as committed."""
        core = pod.server.node.core
        index, configuration = max(
            (each for each in core.membership.history if each[0] <= core.commit_index),
            key=lambda each: each[0],
            default=(0, Configuration()),
        )
        self._tombstones.update(configuration.removed)
        ids = set(member_ids(configuration.voters + configuration.learners))
        cluster_id = pod.cluster.cluster_id
        known_index, known = self._members.get(cluster_id, (-1, ids))
        if index <= known_index or not ids:
            return
        self._members[cluster_id] = index, ids
        if cluster_id != self.cluster_id:
            if ids - known and cluster_id not in self._retired | self._grown_by_old_release:
                self._check_no_survivor(pod, "adds a member")
            return  # the operator's requests were meant for another cluster
        if lost := sorted(known - ids - self._removed.keys()):
            raise Violation(f"J4: {lost[0]} was removed without an operator")
        for id in sorted(ids - known):
            self._check_addition(id, known)

    def _check_addition(self, id: NodeId, members: set[NodeId]) -> None:
        self._world.note("sim", f"{id} is added")
        since = self._world.now - _LIST_AGE_MAX
        if not any(self._listed_at.get((member, id), since) > since for member in members):
            raise Violation(f"J4: {id} was added, but no member lists it")
        if id in self._removed and (
            listers := (members & self._removed[id]) - self._removed.keys()
        ):
            raise Violation(f"J5: {id} has returned, but {min(listers)} has listed it ever since")

    def check_replacement(self, pod: Pod) -> None:
        """Check, once per step, that a leader does not postpone a replacement that Raft would accept."""
        node = pod.server.node
        core, uuids = node.core, {member.id: member.uuid for member in pod.members}
        is_possible = (
            core.is_leader
            and node.not_ready_reason is None
            and any(
                uuids.get(other.id, other.me.uuid) != other.me.uuid
                and check_change(core, with_replacement(core.configuration, other.me)) is None
                for other in pod.network.linked_to(pod)
            )
        )
        steps = self._replacement_steps.get(pod.id, 0) + 1 if is_possible else 0
        self._replacement_steps[pod.id] = steps
        if steps > _REPLACEMENT_STEPS_MAX:
            raise Violation(f"J8: {pod.id} could replace a wiped member, but does not")

    def on_joined(self, ids: list[NodeId]) -> None:
        """Forget the removals of nodes that have returned."""
        for id in ids:
            self._removed.pop(id, None)
