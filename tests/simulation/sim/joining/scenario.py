"""The joining simulator: clusters that form, scale, lose volumes, and are restored and reinstalled.

    python -m tests.simulation.sim.joining --seeds 300    run a campaign, starting at a random seed
    python -m tests.simulation.sim.joining 17             replay one seed, with a readable trace

All nodes run with --auto-join, and either unit of tokens. The main simulator starts from a formed cluster and
assumes that there is only one, so this is a separate, lighter scenario. The operator is careless but follows
the documented steps: lists reach the pods at different times, old pods survive a restore, volumes survive
a reinstall, and a second node may be restored by mistake, or be sent RAFT.ADD too early. Meanwhile pods
crash, pause, lose their volumes and are partitioned.

Only the cases that docs/recovery.md lists as undetectable are left out: see `_on_round` and `_lose_volume`.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from copy import deepcopy

from msgspec.structs import replace

from resplock.limits import MICROSECOND_TOKEN_MIN
from resplock.node.admin_requests import AddServer, AdminRequest, RemoveServer
from resplock.operations import Done, Granted, Result
from resplock.raft.configurations import blocked_ids, member_ids, with_learner
from resplock.raft.entries import Configuration, SnapshotMeta
from resplock.server.disk.file_contents import Rivalry
from resplock.server.membership.formation import Replies
from resplock.types import LockName
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.world import MS, S, Violation, World, exponential_delay
from tests.simulation.sim.joining.checks import JoiningChecker
from tests.simulation.sim.joining.pods import STEP, Pod, PodNetwork, listing
from tests.simulation.sim.report import Report
from tests.unit.node.servers import Caller, acquire, image

_PODS_MAX = 7
_TASKS = 4
_FAULTY_WAIT_MAX = 8 * S
"""How long the operator waits for a step while faults continue. Then they stop until the step is done."""
_HEALED_WAIT_MAX = 20 * S
_REPAIR_INTERVAL = 4 * S

Script = Iterator[int]
"""A part of the operator's work, which yields the times to wait."""


class _MajorityLost(Exception):
    """Too many volumes are lost for the cluster to continue."""


class _Client(Caller):
    """Acquires a new or restored lock, and reports the grant as soon as it is acknowledged."""

    def __init__(self, checker: JoiningChecker, pod: Pod, name: LockName) -> None:
        super().__init__()
        earlier_token = checker.last_token
        self._report = lambda token: checker.on_grant(pod, name, token, earlier_token)

    def deliver(self, results: list[Result]) -> None:
        if isinstance(results[0], Granted):
            self._report(results[0].version)


class Deployment:
    """The pods, operator, clients and faults of one run."""

    def __init__(self, seed: int, log: Callable[[str], None] | None = None) -> None:
        self.world = World(seed, log)
        self.rng = self.world.rng("operator")
        self.checker = checker = JoiningChecker(self.world)
        self.network = PodNetwork(
            self.world, _PODS_MAX, checker.on_list_read, self._on_round, self._on_discard
        )
        self.pods = list(self.network.pods.values())
        self.coverage: Counter[str] = Counter()
        self._size = self.rng.choice((1, 3, 3, 5))
        """The length of the operator's current list."""
        self._shrinks_to = _PODS_MAX
        self._fault_rng = self.world.rng("faults")
        self._haste_rng = self.world.rng("haste")
        self._repair_rng = self.world.rng("repair")
        self._unit_rng = self.world.rng("unit")
        self._fault_interval = self.rng.choice((500 * MS, 1500 * MS, 4 * S))
        self._slow_probes = self.rng.choice((0.0, 0.02, 0.1))
        self._is_healed = False
        self._replaced_id: str | None = None
        """The cluster that the last restore or reinstall was meant to replace."""
        self._restored: Pod | None = None
        """The pod that the operator has restored then, or None after a reinstall."""
        self._stray: Pod | None = None
        """The pod in another cluster that the operator leaves as it is for now."""
        self._restarted_beside_stray: list[Pod] = []
        self._resumed: set[str] = set()
        """The UUIDs of the volumes from an earlier cluster that did not notice the current one."""
        self._is_reviving = False
        """Whether the operator wants an earlier cluster back, and so keeps its volumes."""
        self._serial = 0
        self._backup: tuple[SnapshotMeta, list[bytes], dict[LockName, int]] | None = None

    def run(self, until_us: int) -> str:
        """Run the seed, and return the violation, or an empty string if there is none."""
        self.world.after(STEP, self._step)
        self.world.after(self._fault_interval, self._inject_fault)
        self.world.after(_REPAIR_INTERVAL, self._repair)
        try:
            for delay in self._operate():
                self.world.run(self.world.now + delay)
                if self.world.now > until_us:
                    break
        except Violation as violation:
            self.world.note("sim", f"VIOLATION {violation}")
            return str(violation)
        return ""

    def _note(self, event: str, detail: object = "") -> None:
        self.coverage[event] += 1
        self.world.note("op", f"{event} {detail}")

    def _on_discard(self, pod: Pod) -> None:
        self.coverage["discard"] += 1
        self.checker.on_discard(pod)

    def _on_round(self, pod: Pod, replies: Replies, was_waiting: bool) -> None:
        """Check a round. Keep the volumes of an earlier cluster that missed its successor below a quorum."""
        self.checker.on_round(pod, replies, was_waiting)
        if not (was_waiting and self.checker.is_retired(pod)):
            return
        if not pod.allows_links:
            self.coverage["earlier volume waits"] += 1
            return
        self._resumed.add(pod.me.uuid)
        resumed = [
            each
            for each in self.pods
            if each.me.uuid in self._resumed and each.cluster.cluster_id == pod.cluster.cluster_id
        ]
        # Any of them may be elected, and the configurations in their logs may differ.
        voters = min(len(each.server.node.core.configuration.voters) for each in resumed)
        if 2 * len(resumed) > voters:
            self._note("earlier volume missed its successor", pod.id)
            pod.wipe()
            self._restart(pod, 200 * MS)

    def _step(self) -> None:
        self.world.after(STEP, self._step)
        self.network.slow_probes = (
            0.0 if self._is_healed or self._is_reviving else self._slow_probes
        )
        if self.world.now % (4 * STEP) == 0:
            for pod in self._leaders():
                self._serial += 1
                operation = acquire(f"lock/{self._serial}", ttl_ms=0)
                if self._serial % 4 == 0 and (name := self.checker.take_restored_lock(pod)):
                    operation = replace(operation, name=name)
                pod.server.node.submit(_Client(self.checker, pod, operation.name), [operation])
        self.network.step()
        for pod in self.network.active():
            self.checker.check_membership(pod)
            self.checker.check_replacement(pod)
            if pod in self._restarted_beside_stray:
                self.checker.check_restart_beside_stray(pod)

    # --- the state of the deployment --------------------------------------------------------------

    @property
    def _wanted(self) -> list[Pod]:
        return self.pods[: self._size]

    def _leaders(self) -> list[Pod]:
        return [pod for pod in self.network.active() if pod.server.node.core.is_leader]

    def _leader(self) -> Pod | None:
        """Return the newest leader of the cluster that serves, once it has applied its log."""
        current = [
            pod
            for pod in self._leaders()
            if self._is_current(pod)
            and pod.server.node.core.applied_index >= pod.server.node.core.term_start
        ]
        return max(current, key=lambda pod: pod.server.node.core.term, default=None)

    def _is_current(self, pod: Pod) -> bool:
        return bool(pod.cluster.cluster_id) and pod.cluster.cluster_id == self.checker.cluster_id

    def _configuration(self) -> Configuration:
        leader = self._leader()
        return (
            Configuration() if leader is None else leader.server.node.applier.applied_configuration
        )

    def _is_complete(self) -> bool:
        """Return whether the listed pods are the voters, and all report that they are ready."""
        voters = [member.uuid for member in self._configuration().voters]
        return voters == [pod.me.uuid for pod in self._wanted] and all(
            pod.is_running
            and pod.server.node.not_ready_reason is None
            and pod.auto_join.waiting_reason() is None
            for pod in self._wanted
        )

    @property
    def _is_replacing(self) -> bool:
        """Whether the operator has asked for a new cluster, which has not granted a lock yet."""
        return self.checker.cluster_id == self._replaced_id

    @property
    def _wanted_id(self) -> str:
        """The cluster that the operator wants, or an empty string if a reinstall has yet to decide it."""
        if not self._is_replacing:
            return self.checker.cluster_id
        return "" if self._restored is None else self._restored.cluster.cluster_id

    def _pods_of(self, cluster_id: str) -> list[Pod]:
        return [pod for pod in self.pods if cluster_id and pod.cluster.cluster_id == cluster_id]

    def _has_lost_majority(self, cluster_id: str) -> bool:
        """Return whether a configuration that the newest log may still need has no quorum of volumes."""
        pods = self._pods_of(cluster_id)
        if not pods:
            return False
        cores = [pod.server.node.core for pod in pods]
        newest = max(cores, key=lambda core: (core.last_term, core.last_index))
        intact = {pod.me.uuid for pod in pods}
        voters = newest.configuration.voters
        return 2 * sum(member.uuid in intact for member in voters) <= len(voters)

    # --- faults -----------------------------------------------------------------------------------

    def _inject_fault(self) -> None:
        rng, network = self._fault_rng, self.network
        self.world.after(exponential_delay(rng, self._fault_interval), self._inject_fault)
        kind = rng.choice(("kill", "kill", "pause", "partition", "volume", "volume", "outage"))
        duration = rng.randrange(100 * MS, 3 * S)
        if (
            self._is_healed
            or self._is_reviving
            or not (active := [pod for pod in self.pods if pod.is_running])
        ):
            return
        pod = rng.choice(active)
        if kind == "partition":
            network.cut_off = {each.id for each in self.pods if rng.random() < 0.4}
            self.world.after(duration, network.cut_off.clear)
            self._note(kind, sorted(network.cut_off))
        elif kind == "pause":
            pod.is_paused = True
            self.world.after(duration, setattr, pod, "is_paused", False)
            self._note(kind, pod.id)
        elif kind == "volume":
            self._lose_volume(pod, duration // 4)
        else:
            for each in [pod] if kind == "kill" else active:
                self._restart(each, rng.randrange(duration))
            self._note(kind)

    def _lose_volume(self, pod: Pod, downtime: int) -> None:
        """Wipe a volume, unless the pod could then list no other node with data: that is a reinstall."""
        staying = self.pods[: min(self._size, len(pod.listed), self._shrinks_to)]
        others = [each for each in self._pods_of(self._wanted_id) if each is not pod]
        has_copy = any(each in staying and each.server.log.last_index for each in others)
        is_backup = pod is self._restored and self._is_replacing  # it identifies the wanted cluster
        if not self._wanted_id or (has_copy and not is_backup):
            self._note("volume during replacement" if self._is_replacing else "volume", pod.id)
            pod.wipe()
            self._restart(pod, downtime)

    def _restart(self, pod: Pod, downtime: int) -> None:
        pod.stop()
        self.world.after(downtime, self._start_if_wanted, pod)

    def _start_if_wanted(self, pod: Pod) -> None:
        if pod.listed:
            pod.start()

    def _heal(self) -> None:
        self._is_healed = True
        self.network.cut_off.clear()
        for pod in self.pods:
            pod.is_paused = False
            self._start_if_wanted(pod)

    # --- the operator -----------------------------------------------------------------------------

    def _repair(self) -> None:
        """Resolve conflicts in favor of the wanted cluster, as the runbook says."""
        self.world.after(self._repair_rng.randrange(_REPAIR_INTERVAL), self._repair)
        for pod in self._wanted:
            cluster_id, rival_id = pod.cluster.cluster_id, pod.rivalry.rival_id or pod.claimed_by
            if not cluster_id or pod is self._stray or self._is_reviving:
                continue
            if cluster_id != self._wanted_id:
                # During a reinstall, any cluster will do that can still elect a leader.
                if self._wanted_id or self._has_lost_majority(cluster_id):
                    self._note("wipe", pod.id)
                    pod.wipe()
                    self._restart(pod, 200 * MS)
            elif rival_id not in ("", pod.ignored_id):
                self._note("ignore cluster", pod.id)
                pod.ignored_id = rival_id
                self._restart(pod, 200 * MS)

    def _operate(self) -> Script:
        tasks = [self._scale_up, self._scale_down, self._cycle] * 2
        tasks += [self._restore, self._restore, self._reinstall, self._downsize, self._add_stray]
        script = [self._reinstall, *(self.rng.choice(tasks) for _ in range(_TASKS)), self._finish]
        if self.world.rng("revival").random() < 0.3:
            script.append(self._revive)
        elif self.world.rng("old copy").random() < 0.3:
            script.append(self._start_on_old_copy)
        while script:
            try:
                yield from script[0]()
            except _MajorityLost:
                self._note("majority lost")
                yield self.rng.randrange(4 * S)
                script = [self._restore, *(script[1:] or [self._finish])]
            else:
                self._take_backup()
                yield self.rng.randrange(2 * S)
                del script[0]

    def _wait(self, is_done: Callable[[], object], what: str) -> Script:
        """Wait for a condition, which must become true once the faults stop (J7)."""
        healed_at = self.world.now + _FAULTY_WAIT_MAX
        while not is_done():
            if self._has_lost_majority(self._wanted_id):
                self._is_healed = False
                raise _MajorityLost
            if self.world.now >= healed_at + _HEALED_WAIT_MAX:
                raise Violation(f"J7: never {what}: {self._describe()}")
            if self.world.now >= healed_at:
                self._heal()
            yield 2 * STEP
        self._is_healed = False

    def _describe(self) -> str:
        return "; ".join(
            f"{pod.me.uuid} in {pod.cluster.cluster_id[:6]!r} {pod.server.node.core.role.name} "
            f"{pod.server.node.not_ready_reason or pod.auto_join.waiting_reason() or ''}"
            for pod in self.network.active()
        )

    def _request(self, request: AdminRequest) -> Script:
        """Repeat an operator's request until it succeeds."""
        caller, sent_to = Caller(), None

        def is_done() -> bool:
            nonlocal sent_to
            results = caller.take()
            if Done() in results:
                return True
            if results:
                sent_to = None
            elif (leader := self._leader()) is not None and leader.server.node is not sent_to:
                sent_to = leader.server.node
                sent_to.submit_admin(caller, request)
            return False

        yield from self._wait(is_done, f"executes {request}")

    def _publish_list(self, size: int) -> None:
        """Give each pod the new list at its own time, by reloading or by a restart. Start new pods."""
        self._size, within = size, self.rng.choice((100 * MS, 2 * S, 5 * S))
        self._shrinks_to = _PODS_MAX
        self._note("list", size)
        by_restart = self.rng.random() < 0.5

        def update(pod: Pod) -> None:
            is_new = not pod.listed and pod in self._wanted
            if is_new or (pod.listed and len(pod.listed) != self._size):
                pod.listed = listing(self._size)
                if is_new or by_restart:
                    self._restart(pod, 200 * MS)

        for pod in self.pods:
            self.world.after(self.rng.randrange(within if pod.listed else 100 * MS), update, pod)

    def _delete_pod(self, pod: Pod, *, keeps_volume: bool) -> None:
        pod.listed = ()
        pod.stop() if keeps_volume else pod.wipe()

    def _scale_up(self, by: int = 0) -> Script:
        if self._size == _PODS_MAX:
            return
        blocked = blocked_ids(self._configuration())
        is_known = self._leader() is not None
        self._publish_list(min(self._size + (by or self.rng.choice((1, 2, 4))), _PODS_MAX))
        for pod in [pod for pod in self._wanted if not pod.listed]:
            if pod.id in blocked or not is_known:
                yield from self._add_if_blocked(pod)
        yield from self._wait(self._is_complete, "scales up")
        self.checker.on_joined([pod.id for pod in self._wanted])

    def _add_if_blocked(self, pod: Pod) -> Script:
        """Send RAFT.ADD for a node that may have been listed again too early."""
        yield 5 * S

        def is_member() -> bool:
            configuration = self._configuration()
            if pod.me in configuration.voters + configuration.learners:
                return True
            if pod.id in blocked_ids(configuration) and (leader := self._leader()) is not None:
                if any(
                    each.startswith(f"{pod.id}/{pod.me.uuid}") for each in configuration.removed
                ):
                    pod.wipe()
                    self._start_if_wanted(pod)
                elif pod.cluster.cluster_id and self.world.now % (10 * STEP) < 2 * STEP:
                    self._note("add", pod.id)
                    self.checker.on_add_requested(pod.id)
                    leader.server.node.submit_admin(Caller(), AddServer(pod.me))
            return False

        yield from self._wait(is_member, f"adds {pod.id}")

    def _scale_down(self) -> Script:
        """Remove members, which may lose their volumes and keep running while they are still listed."""
        yield from self._wait(self._is_complete, "completes")
        size = max(self._size - self.rng.choice((1, 2, 2, 4)), 1)
        self._shrinks_to, leaving = size, self._wanted[size:]
        if self._haste_rng.random() < (0.8 if size == 2 else 0.1):
            # With two remaining voters, the last removal needs this pod for its quorum.
            self._lose_volume(
                self.pods[size - 1 if self.pods[0] is self._leader() else 0], 500 * MS
            )
            yield 200 * MS
        for pod in reversed(leaving):
            self._note("remove", pod.id)
            self.checker.on_removal_requested(pod.id)
            yield from self._request(RemoveServer(pod.id))
            if self.rng.random() < 0.5:
                pod.wipe()
                pod.start()
        yield self.rng.randrange(2 * S)
        self._publish_list(size)
        yield self.rng.randrange(4 * S)
        for pod in leaving:
            self._delete_pod(pod, keeps_volume=self.rng.random() < 0.7)

    def _cycle(self) -> Script:
        """Scale down, wait until the IDs are unblocked, and scale up again without RAFT.ADD."""
        if self._size < 3:
            yield from self._scale_up(by=2)
        yield from self._scale_down()
        yield from self._wait(
            lambda: self._leader() and not blocked_ids(self._configuration()), "unblocks the IDs"
        )
        yield from self._scale_up()

    def _take_backup(self) -> None:
        if (leader := self._leader()) is not None and leader.server.node.table.last_version:
            node = leader.server.node
            meta = SnapshotMeta(node.core.applied_index, node.core.term, node.table.clock_ms)
            grants = {name: lock.holds[0].version for name, lock in node.table.locks}
            self._backup = meta, image(node.table), grants

    def _choose_unit(self, backup_token: int = 0) -> None:
        """Set --initial-token. A new cluster needs `clock` if only the operator knows of microseconds."""
        needs_clock = backup_token < MICROSECOND_TOKEN_MIN <= self.checker.last_token
        is_clock = needs_clock or self._unit_rng.random() < 0.2
        self.network.initial_token = "clock" if is_clock else "compact"
        self._note(f"initial token {self.network.initial_token}")

    def _prepare_new_cluster(self, grants: dict[LockName, int], restored: Pod | None) -> None:
        self._choose_unit(max(grants.values(), default=0))
        self._replaced_id, self._restored = self.checker.cluster_id, restored
        self.checker.expect_new_cluster(grants)
        for pod in self.pods[self._size :]:
            self._delete_pod(pod, keeps_volume=self.rng.random() < 0.8)
        for pod in self._wanted:
            pod.listed = listing(self._size)

    def _await_new_cluster(self, what: str) -> Script:
        yield from self._wait(lambda: not self._is_replacing and self._is_complete(), what)

    def _downsize(self) -> Script:
        """Replace the cluster with a smaller one, and scale that up again, onto the earlier volumes."""
        if self._size < 3:
            yield from self._scale_up(by=2)
        size, self._size = self._size, self.rng.choice((1, self._size // 2))
        yield from self.rng.choice((self._reinstall, self._restore))()
        yield from self._scale_up(by=size - self._size)

    def _revive(self) -> Script:
        """Reinstall with fewer nodes, and return to the earlier cluster with --ignore-cluster."""
        if self._size < 5:
            yield from self._scale_up(by=5 - self._size)
        yield 5 * S  # until every pod has the list
        checker, pods = self.checker, self._wanted
        earlier_id, grants = checker.cluster_id, dict(checker.grants)
        self._is_reviving, self._size = True, self.rng.choice((1, 2))
        for pod in self.pods:
            self._delete_pod(pod, keeps_volume=pod in pods[self._size :])
            pod.ignored_id = ""
        self._replaced_id, self._restored = earlier_id, None
        checker.expect_new_cluster({})
        self._choose_unit()
        self._publish_list(self._size)
        yield from self._await_new_cluster("forms a cluster")
        self._size, ignored_id = len(pods), checker.cluster_id
        for pod in pods:
            pod.listed = listing(self._size)
            pod.start()
        yield 2 * S
        self._note("revive")
        self.network.initial_token = "compact"  # the ignored cluster's ID names its unit
        checker.expect_revival(earlier_id, grants)
        for pod in self.rng.choice((pods[::-1], self.rng.sample(pods, len(pods)))):
            pod.ignored_id = ignored_id
            self._restart(pod, 200 * MS)
            yield self.rng.randrange(3 * S)
        yield from self._wait(lambda: checker.cluster_id == earlier_id, "revives the cluster")
        self._is_reviving, self._replaced_id = False, None
        yield from self._finish()

    def _start_on_old_copy(self) -> Script:
        """Reinstall a single node, and later start it on an earlier copy of its volume."""
        self._size = 1
        yield from self._reinstall()
        checker, (pod,) = self.checker, self._wanted

        def serve() -> Script:
            token = checker.last_token
            self._restart(pod, 200 * MS)
            yield from self._wait(lambda: checker.last_token > token, "serves after a restart")
            yield S
            pod.stop()

        yield from serve()
        copy = deepcopy((pod.server.log, pod.server.chunks, checker.grants))
        yield from serve()
        self._note("old copy")
        pod.server.log, pod.server.chunks, checker.grants = copy
        yield from serve()

    def _add_stray(self) -> Script:
        """Put a single-node cluster on one member's volume, and restart the others beside it."""
        if self._size < 3:
            yield from self._scale_up(by=2)
        yield from self._wait(self._is_complete, "completes")
        if self._backup is None:
            return
        stray = self._stray = self.rng.choice(self._wanted)
        self._note("stray", stray.id)
        stray.restore(*self._backup[:2])
        self._restart(stray, 200 * MS)
        try:
            if self.rng.random() < 0.5:  # its cluster has served, so it must see the real one first
                yield from self._show_cluster_to(stray)
            pause = self.rng.choice((0, 2 * S))  # a full or a rolling restart
            for pod in self._wanted:
                self._restart(pod, self.rng.randrange(100 * MS))
                if self._is_current(pod) and not pod.rivalry.rival_id:
                    self._restarted_beside_stray.append(pod)
                yield pause
            token = self.checker.last_token
            yield from self._wait(
                lambda: self.checker.last_token > token, "serves beside a stray node"
            )
        finally:
            self._stray, self._restarted_beside_stray = None, []
        yield from self._wait(self._is_complete, "replaces the stray node")

    def _show_cluster_to(self, stray: Pod) -> Script:
        """Wait until a stray node that has served sees the cluster serve, or has lost its volume."""
        stray.rivalry, uuid, stray_id = Rivalry(), stray.me.uuid, stray.cluster.cluster_id

        def is_done() -> bool:
            # After an outage, the members cannot tell which cluster is right, and wait for the operator.
            waiting = [pod for pod in self._wanted if pod.rivalry.rival_id == stray_id]
            if 2 * (self._size - 1 - len(waiting)) <= self._size:
                self._stray = None  # so that `_repair` replaces its volume
            return uuid in self.checker.rival_seen_by or stray.me.uuid != uuid

        yield from self._wait(is_done, "shows the cluster to the stray node")

    def _reinstall(self) -> Script:
        self._note("reinstall")
        self._prepare_new_cluster({}, None)
        for pod in self._wanted:
            pod.wipe()
            self._restart(pod, self.rng.randrange(100 * MS, 2 * S))
        yield from self._await_new_cluster("forms a cluster")

    def _restore(self) -> Script:
        if self._backup is None:
            yield from self._reinstall()
            return
        self._note("restore")
        meta, chunks, grants = self._backup
        first, *others = self._wanted
        self._prepare_new_cluster(grants, first)
        first.restore(meta, chunks)
        self._restart(first, self.rng.randrange(100 * MS, S))
        for pod in others:
            fate = self.rng.choice(("wiped", "wiped", "survives", "survives", "restored"))
            self.coverage[f"old pod {fate}"] += 1
            if fate != "survives":
                pod.wipe() if fate == "wiped" else pod.restore(meta, chunks)
                self._restart(pod, self.rng.randrange(100 * MS, 2 * S))
        if others and self._haste_rng.random() < 0.5:
            self._add_too_early(first, others[0], deadline=self.world.now + 3 * S)
        yield from self._await_new_cluster("restores the cluster")

    def _add_too_early(self, restored: Pod, other: Pod, deadline: int) -> None:
        """Send RAFT.ADD to a restored node that is not serving yet, and then restart it."""
        node = restored.server.node
        if restored not in self._leaders() or node.not_ready_reason is None:
            if self.world.now < deadline:
                self.world.after(4 * STEP, self._add_too_early, restored, other, deadline)
            return
        self._note("early add", other.id)
        if self._haste_rng.random() < 0.5:
            node.submit_admin(Caller(), AddServer(other.me))
        else:  # as in a log that 0.6.0 wrote, which accepted the request
            self.checker.on_addition_by_old_release(restored)
            node.core.propose_configuration(with_learner(node.core.configuration, other.me))
        self.world.after(4 * STEP, self._restart, restored, STEP)

    def _finish(self) -> Script:
        """Stop the faults, and check that every voter has every grant."""
        self._fault_interval = 1000 * S
        self._heal()
        yield from self._wait(self._is_complete, "completes")
        self._heal()
        yield S
        last_token = self.checker.last_token
        yield 3 * S
        if self._has_lost_majority(self._wanted_id):
            self._is_healed = False
            raise _MajorityLost
        if self.checker.last_token == last_token:
            raise Violation(f"J7: a healed cluster grants no locks: {self._describe()}")
        for pod in self._wanted:
            if pod.id in member_ids(self._configuration().voters):
                self.checker.check_grants(pod, up_to=last_token)


def simulate(seed: int, log: Callable[[str], None] | None = None, until_us: int = NEVER) -> Report:
    """Run one seed, to its end or until just after `until_us`."""
    deployment = Deployment(seed, log)
    violation, world = deployment.run(until_us), deployment.world
    return Report(seed, world.trace.digest(), violation, world.now, deployment.coverage)
