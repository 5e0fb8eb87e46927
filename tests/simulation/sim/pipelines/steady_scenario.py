"""Healthy holders on every node, and one event at the bounds within which they keep their locks (H16)."""

from dataclasses import replace

from resplock import limits
from resplock.node.admin_requests import TransferLeadership
from resplock.resp.commands import find
from resplock.types import lock_name
from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.pipelines.simulations import RespSimulation
from tests.simulation.sim.pipelines.steady import (
    Flooder,
    IdleHolder,
    ManyLocksHolder,
    Monitor,
    Reader,
    RenewingHolder,
    SteadyClient,
)

_EVENT_AT = 4 * S
_DURATION = 12 * S
"""Longer than the TTL of a `RenewingHolder`."""
_COMMAND_DELAY = 2 * MS
"""The CPU time of a write on a throttled node."""
_EXPIRING_KEYS = 400
_LEADER_ABANDONED = 1800 * MS
"""One election timeout until a leader falls silent, at most two until an election starts, and some ticks."""


class SteadySimulation(RespSimulation):
    """Each node has a holder that renews its lock, and an idle holder of a connection-scoped lock."""

    events: tuple[str, ...] = (
        "overload",
        "backlog",
        "mass expiry",
        "slow disks",
        "slow disks with many locks",
        "outage",
        "outage",
        "transfer",
    )
    """The events that a seed chooses from, each named after its method."""

    @classmethod
    def under(cls, event: str) -> type[SteadySimulation]:
        """Return the scenario in which every seed has this event."""
        return type(cls.__name__, (cls,), {"events": (event,)})

    @staticmethod
    def adapt(knobs: Knobs) -> Knobs:
        """Return knobs with default timeouts, on which a mass expiry takes seconds."""
        return replace(
            knobs,
            faults={},
            faulty=_EVENT_AT + _DURATION,
            election_timeout_ms=limits.ELECTION_TIMEOUT_MS_DEFAULT,
            jitter=min(knobs.jitter, 1 * MS),
            sync=4 * MS,
            ends_per_entry=1,
            snapshot_entries=limits.SNAPSHOT_COMMANDS_MIN,
            applied_per_turn=8,
        )

    def _start(self) -> None:
        super()._start()
        self._holders: list[SteadyClient] = []
        self.world.after(_EVENT_AT // 2, self._connect_holders, *self.processes())

    def _connect_holders(self, *processes: Process) -> None:
        for process in processes:
            self._holders += [self.connect(kind, process) for kind in (RenewingHolder, IdleHolder)]

    def _disturb_links(self) -> None:
        self.world.after(_EVENT_AT + self.rng.randrange(S), self._run, self.rng.choice(self.events))

    def _run(self, name: str) -> None:
        self.world.note("sim", f"event: {name}")
        self.coverage[f"holders under {name}"] += 1
        if idle := [each.name for each in self._holders if not each.token]:
            raise Violation(f"H16: {idle} get no lock in a healthy cluster")
        leader, *followers = sorted(self.processes(), key=lambda each: not each.core.is_leader)
        self.rng.shuffle(followers)
        getattr(self, f"_{name.replace(' ', '_')}")(leader, followers)

    def _submit(self, process: Process, line: str) -> None:
        argv = line.encode().split()
        process.call(process.node.submit, None, [find(argv).bind(argv, 0)])

    def _write_steadily(self, process: Process, interval_us: int) -> None:
        self._repeat(lambda: self._submit(process, "INCR writes"), interval_us)

    # --- events -----------------------------------------------------------------------------------

    def _overload(self, leader: Process, followers: list[Process]) -> None:
        """Deep pipelines on nodes that are short of CPU time."""
        for process in (leader, *followers):
            process.host.command_delay = _COMMAND_DELAY
            for _ in range(4):
                self.connect(Flooder, process)

    def _backlog(self, leader: Process, followers: list[Process]) -> None:
        """Four seconds of writes that no window limits, as from many connections without pipelines."""
        for process in (leader, *followers):
            process.host.command_delay = _COMMAND_DELAY
        for _ in range(4 * S // _COMMAND_DELAY):
            self._submit(leader, "INCR writes")

    def _mass_expiry(self, leader: Process, followers: list[Process]) -> None:
        """Many keys expire together, while a monitor on each node sends DBSIZE."""
        self._submit(leader, "SET permanent value")
        for number in range(_EXPIRING_KEYS):
            self._submit(leader, f"SET expiring:{number} value PX 1000")
        for process in (leader, *followers):
            for kind in (Monitor, Reader):
                self.world.after(500 * MS, self.connect, kind, process)

    def _slow_disks(self, leader: Process, followers: list[Process]) -> None:
        """All disks slow down suddenly, the leader's last, under light or steady writes."""
        sync_us = self.rng.choice((300 * MS, 600 * MS, 600 * MS, 1 * S))
        self.world.note("sim", f"syncs take {sync_us // MS} ms")
        for each in self._holders:
            each.is_excused = isinstance(each, IdleHolder) and sync_us > 600 * MS
        sync_us -= self.knobs.sync + self.knobs.sync_jitter
        for process in followers:
            process.host.sync_delay = sync_us
        lag_us = self.rng.choice((0, 700 * MS, self.rng.randrange(2 * S)))
        self.world.after(lag_us, setattr, leader.host, "sync_delay", sync_us)
        self._write_steadily(
            self.rng.choice((leader, *followers)), self.rng.choice((20 * MS, 500 * MS))
        )

    def _slow_disks_with_many_locks(self, leader: Process, followers: list[Process]) -> None:
        """The same, shortly before two applications on one node renew their locks."""
        process = self.rng.choice((leader, *followers))
        for _ in range(2):
            self.connect(ManyLocksHolder, process)
        self.world.after(self.rng.randrange(S, 3 * S), self._slow_disks, leader, followers)

    def _outage(self, leader: Process, followers: list[Process]) -> None:
        """One node is cut off in one or both directions, and gets new holders as soon as it is back."""
        network, node = self.network, self.rng.choice((leader, followers[0]))
        others = [each for each in self.processes() if each is not node]
        outbound = [(node.id, each.id) for each in others]
        inbound = [(each.id, node.id) for each in others]
        directions = self.rng.choice((outbound, inbound, outbound + inbound))
        self.world.note("net", f"cuts {directions}")
        for each in self._holders:
            each.is_excused = self._resp_clients[each] is node
        self._write_steadily(followers[1], 20 * MS)
        network.block(directions)
        self.world.after(_LEADER_ABANDONED, self._check_abandoned, node, others)

        def heal() -> None:
            network.unblock(directions)
            # It takes a while to catch up, so it applies the end of the earlier holds after the new grants.
            node.host.command_delay = 5 * _COMMAND_DELAY
            self._connect_holders(node)

        self.world.after(self.rng.randrange(4500 * MS, 6 * S), heal)

    def _check_abandoned(self, cut_off: Process, others: list[Process]) -> None:
        if all(each.core.leader_id == cut_off.id for each in others):
            raise Violation(
                f"H16: {cut_off.id} is cut off, and its followers' leases are running out"
            )

    def _transfer(self, leader: Process, followers: list[Process]) -> None:
        self._write_steadily(leader, 20 * MS)
        leader.call(leader.node.submit_admin, None, TransferLeadership(followers[0].id))

    # --- the end ----------------------------------------------------------------------------------

    def _finish(self) -> None:
        table = max(self.processes(), key=lambda each: each.core.applied_index).node.table
        for each in self._holders:
            if each.token and table.locks.get(lock_name(0, each.name.encode())) is None:
                each.fail("has lost its lock without being told")
        self._heal()
        for host in self.hosts():
            host.sync_delay = host.command_delay = 0
        for client in self._resp_clients:
            client.is_excused = True
            client.transport.close()
        self._expect_no_attachments()
