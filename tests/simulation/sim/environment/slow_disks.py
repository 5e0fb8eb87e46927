"""Liveness with slow disks that stay in place, and the rules I80 to I86, I95 and I120.

This phase follows the repair of all other faults. It slows down some disks, perhaps kills or deposes the
leader, and then demands a leader, progress and stability. The checks use the disks' real latencies, not the
announced ones.
"""

from typing import TYPE_CHECKING

from resplock import levels, limits
from tests.simulation.sim.environment.phase import POLL, Phase
from tests.simulation.sim.environment.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Host, Process

_HANDOVER = 30 * S
"""The time within which a slow leader must give way."""
_STABLE = 8 * S
"""The shortest tenure that counts as stable. It outlasts `limits.SLOW_DISK_MS` and a handover."""
_STALL = 9 * S
_LEADER_LAG = 100 * MS
"""How much longer the leader's stall lasts, so that its followers have time to depose it."""
_NETWORK_SYNC = 6 * MS
"""Too slow for an inline sync, even that of a lone command."""
_GRACE_AFTER_STALL = 2 * S
_ROUNDS = 12
"""How many election timeouts and syncs it may take until a new leader commits."""


class SlowDisks(Phase):
    """Runs and checks the phase, in runs with `Knobs.slow_disks`."""

    def start(self) -> None:
        """Sometimes make disks slow from the start, so that the other faults meet them too."""
        if self._knobs.has_early_slow_disks:
            for host in self._simulation.hosts():
                host.sync_delay = self._rng.choice((0, self._knobs.slow_sync))

    def run(self) -> None:
        """Run the phase. All other faults must have been repaired."""
        simulation, knobs = self._simulation, self._knobs
        self._speed_up()
        # The time limits need TCP's order. A pre-vote that overtakes a late vote costs a whole election.
        simulation.network.reorders = False
        leader = self._await_recovery()
        followers = [host for host in simulation.hosts() if host is not leader.host]
        self._rng.shuffle(followers)
        slow = {
            "leader": [leader.host],
            "follower": followers[:1],
            "followers": followers,
            "all": simulation.hosts(),
        }[knobs.slow_disks]
        for host in slow:
            self._world.note(host.id, f"takes {knobs.slow_sync // MS} ms longer for each sync")
            host.sync_delay = knobs.slow_sync
        if knobs.slow_disk_crash:
            self._world.run(self._world.now + self._rng.choice((1, 2 * S)))
            self._kill_until_bare_quorum(slow)
        elif knobs.slow_disk_step_down:
            leader.call(leader.core.step_down)
        self._check_progress()
        self._check_leader_is_fast()
        self._check_stability()
        self._check_applying_keeps_up()
        self._check_outliers()
        if knobs.slow_disk_transfer:
            self._check_transfer_succeeds()
        self._speed_up()
        self._check_timeouts_are_normal()
        if knobs.slow_disks == "all" and len(simulation.hosts()) >= 3:
            self._check_failover_after_stall()
        elif knobs.slow_disks == "follower" and len(simulation.hosts()) >= 3:
            self._check_transfer_after_stall(followers[0])
        elif knobs.slow_disks == "leader" and len(simulation.hosts()) >= 3:
            self._check_failover_from_hung_disk()
        simulation.coverage["slow disk phases"] += 1

    def _speed_up(self) -> None:
        for host in self._simulation.hosts():
            host.sync_delay, host.is_kept_down = 0, False

    def _kill_until_bare_quorum(self, slow: list[Host]) -> None:
        """Kill the leader, and other servers until every survivor is needed. Slow ones die last."""
        leader, hosts = self._leader(), self._simulation.hosts()
        hosts.sort(key=lambda host: (leader is None or host is not leader.host, host in slow))
        for host in hosts[: (len(hosts) - 1) // 2]:
            host.is_kept_down = True
            host.kill(power=self._rng.random() < 0.5)

    # --- observations -----------------------------------------------------------------------------

    def _has_fast_quorum(self) -> bool:
        fast = [each for each in self._simulation.processes() if not each.host.sync_delay]
        return len(fast) > len(self._simulation.hosts()) // 2

    def _election(self, sync: int) -> int:
        """Return the time within which a new leader must commit, if a sync takes `sync`."""
        timeouts = [each.node.settings.election_timeout_ms for each in self._simulation.processes()]
        # With more than three servers, a slow voter may be unable to break a tie, and rivals must back off.
        rounds = _ROUNDS if len(self._simulation.hosts()) <= 3 else 2 * _ROUNDS
        return rounds * (max(timeouts) * MS + sync)

    # --- checks -----------------------------------------------------------------------------------

    def _check_progress(self) -> None:
        """The entry must be new, so that no sync from before the slowdown counts."""
        last_index = max(each.core.last_index for each in self._simulation.processes())

        def has_committed() -> bool:
            return (leader := self._leader()) is not None and leader.core.commit_index > last_index

        duration = self._election(self._knobs.slow_sync)
        self._await(has_committed, duration, "I80: nothing commits on slow disks")

    def _check_leader_is_fast(self) -> None:
        def is_fast() -> bool:
            return (leader := self._leader()) is not None and not leader.host.sync_delay

        if self._has_fast_quorum():
            self._await(is_fast, _HANDOVER, "I81: a node with a slow disk keeps leading")

    def _check_stability(self) -> None:
        """Wait for a long tenure with progress. Priorities may move leadership once before it."""
        tenure = _STABLE + 8 * self._knobs.slow_sync
        term = since = index = 0

        def is_stable() -> bool:
            nonlocal term, since, index
            if (leader := self._leader()) is None:
                return False
            if leader.core.term != term:
                term, since, index = leader.core.term, self._world.now, leader.core.commit_index
            return self._world.now - since >= tenure and leader.core.commit_index > index

        self._await(is_stable, 3 * tenure, "I82: leadership keeps changing on slow disks")

    def _check_applying_keeps_up(self) -> None:
        committed = [(each.core, each.core.commit_index) for each in self._simulation.processes()]
        self._await(
            lambda: all(core.applied_index >= index for core, index in committed),
            3 * self._knobs.slow_sync + S,
            "I95: a slow disk limits how fast entries are applied",
        )

    def _check_outliers(self) -> None:
        def are_right() -> bool:
            has_fast_quorum = self._has_fast_quorum()
            return all(
                each.node.disks.is_outlier == (has_fast_quorum and each.host.sync_delay > 0)
                for each in self._simulation.processes()
            )

        self._await(are_right, _HANDOVER, "I83: the wrong nodes turn clients away")

    def _check_transfer_succeeds(self) -> None:
        leader = self._await_recovery()
        target = next(each for each in self._simulation.processes() if each is not leader)
        leader.call(leader.core.transfer, target.id)
        self._await(
            lambda: self._leader() is target,
            self._election(self._knobs.slow_sync),
            "I82: a leadership transfer fails on slow disks",
        )
        self._simulation.coverage["transfers on slow disks"] += 1

    def _check_timeouts_are_normal(self) -> None:
        def is_normal(process: Process) -> bool:
            core, disks = process.core, process.node.disks
            if core.election_backoffs or core.grace_ticks or disks.is_outlier or disks.is_slow:
                return False
            return core.is_leader or core.election_timeout < 2 * core.config.election_ticks

        self._await(
            lambda: self._is_whole() and all(map(is_normal, self._simulation.processes())),
            limits.SYNC_WINDOW_MS * MS + _STABLE,
            "I84: timeouts stay long after the disks have recovered",
        )

    def _stall(self, hosts: list[Host]) -> Process:
        """Stall these disks once, and return the leader as soon as the cluster has recovered."""
        for host in hosts:
            is_leader = host.process is not None and host.process.core.is_leader
            host.sync_delay = _STALL + (_LEADER_LAG if is_leader else 0)
        self._world.run(self._world.now + S)
        self._speed_up()
        self._world.run(self._world.now + _STALL - S)
        last_index = max(each.core.last_index for each in self._simulation.processes())

        def has_recovered() -> bool:
            """A node that applies a new entry has finished its stalled sync. A busy node is never idle."""
            return self._is_whole() and all(
                each.core.applied_index > last_index for each in self._simulation.processes()
            )

        self._await(
            has_recovered, self._knobs.healed, "I85: the cluster does not recover from a stall"
        )
        leader = self._leader()
        assert leader is not None
        return leader

    def _leave_inline_mode(self, hosts: list[Host]) -> None:
        """Give these disks the latency of a network volume, so that their next stall blocks no node."""
        for host in hosts:
            host.sync_delay = _NETWORK_SYNC
        self._world.run(self._world.now + S)

    def _check_failover_from_hung_disk(self) -> None:
        """Hang the leader's disk. In half of the runs, the leader cannot reach one follower either."""
        simulation, knobs = self._simulation, self._knobs
        self._leave_inline_mode(simulation.hosts())
        leader = self._await_recovery()
        is_cut = len(simulation.hosts()) == 3 and self._rng.random() < 0.5
        if is_cut:
            other = next(host.id for host in simulation.hosts() if host is not leader.host)
            simulation.network.block([(leader.id, other), (other, leader.id)])
        leader.host.sync_delay = _STALL
        self._await(
            lambda: leader.sync_ends_at > self._world.now + S, knobs.healed, "the leader is idle"
        )
        # The others would time out within two election timeouts if the process hung.
        hop = knobs.delay + knobs.jitter + knobs.sync + knobs.sync_jitter + _NETWORK_SYNC
        duration = 2 * leader.node.settings.election_timeout_ms * MS + 8 * hop
        if is_cut or leader.is_blocked:
            duration = self._election(0)
        self._await(
            lambda: self._leader() not in (None, leader),
            duration,
            "I120: a leader with a hung disk does not step aside",
        )
        simulation.network.heal()
        self._speed_up()
        self._world.run(leader.sync_ends_at)

    def _check_failover_after_stall(self) -> None:
        hosts = self._simulation.hosts()
        self._leave_inline_mode(hosts)
        before = self._await_recovery().core.term
        leader = self._stall(hosts)
        is_current = all(host.release == levels.NEWEST for host in hosts)
        has_equal_priorities = len(set(self._knobs.leader_priorities)) == 1
        if leader.core.term != before and is_current and has_equal_priorities:
            raise Violation("I120: the leader changed, although all disks stalled together")
        leader.suspend()
        self._await(
            lambda: self._leader() not in (None, leader),
            _GRACE_AFTER_STALL + self._election(0),
            "I85: a past stall delays the failover",
        )
        leader.resume()

    def _check_transfer_after_stall(self, host: Host) -> None:
        """Transfer leadership to a node that stalls for the second time."""
        leader, target = self._stall([host]), host.process
        if target is None or target is leader:
            return
        target.suspend()
        leader.call(leader.core.transfer, host.id)
        self._world.run(self._world.now + POLL)
        self._await(
            lambda: not leader.core.is_transferring,
            self._election(0),
            "I86: a transfer to a stalled node blocks all commands",
        )
        target.resume()
