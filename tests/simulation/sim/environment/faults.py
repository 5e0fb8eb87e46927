"""Fault injection, and the simulated operator who repairs what the cluster cannot repair by itself.

Faults stay within what Raft tolerates. At most one voter, out of three or more, has corrupt or wiped data
until its replacement votes, and the cluster does not shrink in the meantime. A stale server does not vote
until a leader has caught it up, so its data counts as lost until then. All other faults can occur at any
time. `disk_images` exceeds these limits, and has the operator undo the damage.
"""

import random
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from resplock import levels
from resplock.node.admin_requests import (
    AddServer,
    AdminRequest,
    CheckConsistency,
    RaiseLevel,
    RemoveServer,
    TransferLeadership,
)
from resplock.operations import Result
from resplock.raft import configurations
from resplock.raft.entries import Configuration
from resplock.raft.log_reports import LogReport
from resplock.types import NodeId
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.disk import Disk
from tests.simulation.sim.environment.disk_images import (
    DiskImageFault,
    arrange_detection,
    has_newer_watermark,
)
from tests.simulation.sim.environment.host import Host, Process
from tests.simulation.sim.environment.late_replies import LateReplyFault
from tests.simulation.sim.environment.lost_votes import LostVoteFault
from tests.simulation.sim.environment.world import MS, exponential_delay
from tests.simulation.sim.knobs import PREVIOUS_LEVEL, REPLACEMENTS

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

SERVERS_MAX = 5
_CRASH_COUNTDOWN_MAX = 40
_IMAGE_AGES = (20 * MS, 300 * MS, 2000 * MS)
"""Mean ages of a restored image. A young one may lack only a vote, or entries that only the leader knows."""


class FaultInjector:
    """Injects each kind of fault that is enabled for the run, at random intervals."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self.rng: random.Random = simulation.world.rng("faults")
        self.is_stopped = False
        self._images, self._lost_vote = DiskImageFault(simulation), LostVoteFault(simulation)
        self._late_replies = LateReplyFault(simulation)
        self.kinds: dict[str, Callable[[], None]] = {
            "kill": self.kill,
            "power": self.cut_power,
            "snapshot-crash": self.kill_at_next_snapshot,
            "blackout": self.cut_all_power,
            "pause": self.pause,
            "partition": self.partition,
            "one-way": self.cut_one_way,
            "cut-followers": self.cut_followers,
            "sever": self.isolate_leader,
            "flap": self.flap,
            "bad-link": self.degrade_links,
            "slow-disk": self.slow_disk,
            "full-disk": self.fill_disk,
            "damage": self.corrupt_disk,
            "wipe": self.wipe,
            "old-copy": self.image_disk,
            "images": self._images.start,
            "lost-vote": self._lost_vote.start,
            "clock-jump": self.jump_clock,
            "membership": self.change_membership,
            "rolling-restart": self.restart_all,
            "transfer": self.transfer,
            "late-replies": self._late_replies.start,
            "election": self.force_election,
            "crash-loop": simulation.priorities.crash_preferred_leader,
            "pin": simulation.priorities.transfer_as_operator,
            "maxmemory": simulation.memory.change_limit,
            "update": self.upgrade,
            "corrupt": self.corrupt_state,
        }

    def start(self) -> None:
        """Schedule the first fault of each kind."""
        for kind, mean in self._simulation.knobs.faults.items():
            self._world.after(exponential_delay(self.rng, mean), self._inject, kind, mean)

    def _inject(self, kind: str, mean: int) -> None:
        if not self.is_stopped:
            self._simulation.coverage[f"fault: {kind}"] += 1
            self.kinds[kind]()
            self._world.after(exponential_delay(self.rng, mean), self._inject, kind, mean)

    def _duration(self, least: int = 50 * MS, mean: int = 1500 * MS) -> int:
        return least + exponential_delay(self.rng, mean)

    def _victim(self) -> Process | None:
        """Pick a running process, favoring leaders."""
        processes = self._simulation.processes()
        if not processes:
            return None
        leaders = [process for process in processes if process.core.is_leader]
        return self.rng.choice(leaders if leaders and self.rng.random() < 0.5 else processes)

    # --- processes --------------------------------------------------------------------------------

    def kill(self) -> None:
        """Kill a process, immediately or at a later step of a turn. The operator restarts it."""
        self._crash(power=False)

    def cut_power(self) -> None:
        """Cut a machine's power. This is like `kill`, but can lose any unsynced write."""
        self._crash(power=True)

    def kill_at_next_snapshot(self) -> None:
        """Kill a process when it has stored the next snapshot that it receives, but has not loaded it."""
        if (process := self._victim()) is not None:
            process.crashes_at_next_snapshot = True

    def _crash(self, power: bool) -> None:
        process = self._victim()
        if process is None:
            return
        if self.rng.random() < 0.7:
            process.crash_countdown, process.crash_cuts_power = (
                self.rng.randrange(1, _CRASH_COUNTDOWN_MAX),
                power,
            )
        else:
            process.host.kill(power)

    def cut_all_power(self) -> None:
        """Cut the power to all machines simultaneously."""
        for process in self._simulation.processes():
            process.host.kill(power=True)

    def pause(self) -> None:
        """Suspend a process for a while, as with SIGSTOP and SIGCONT."""
        process = self._victim()
        if process is not None and not process.is_suspended:
            self._world.note(process.id, "is suspended")
            process.suspend()
            self._world.after(self._duration(), self._resume, process)

    def _resume(self, process: Process) -> None:
        if not process.is_dead and process.is_suspended:
            self._world.note(process.id, "resumes")
            process.resume()

    def restart_all(self) -> None:
        """Restart all servers at staggered times."""
        for number, host in enumerate(self._simulation.hosts()):
            self._world.after(number * self._duration(300 * MS, 500 * MS) + 1, host.kill)

    # --- the network ------------------------------------------------------------------------------

    def partition(self) -> None:
        """Split the network into two sides, often with the leader alone on one."""
        process = self._victim()
        ids = [host.id for host in self._simulation.hosts()]
        if process is None or len(ids) < 2:
            return
        others = [id for id in ids if id != process.id]
        friends = self.rng.sample(others, self.rng.randrange(len(others)))
        side = {process.id, *friends}
        self._block([(a, b) for a in ids for b in ids if (a in side) != (b in side)])

    def isolate_leader(self) -> None:
        """Isolate a leader and reset its connections.

        The others elect a new leader immediately, while the old one is unaware for an election timeout.
        """
        leaders = [process for process in self._simulation.processes() if process.core.is_leader]
        if not leaders:
            return
        leader = self.rng.choice(leaders)
        others = [host.id for host in self._simulation.hosts() if host.id != leader.id]
        self._block([each for id in others for each in ((leader.id, id), (id, leader.id))])
        self._simulation.network.close_sessions_of(leader)

    def flap(self) -> None:
        """Break and restore a link at one end only, which loses that end's node messages in flight.

        A link has several connections, so one end may notice a break long before the other does.
        """
        process = self._victim()
        if process is not None and process.sessions:
            peer_id = self.rng.choice(sorted(process.sessions))
            self._world.note(process.id, f"reconnects to {peer_id}, which does not notice")
            process.call(process.flap, process.sessions[peer_id])

    def force_election(self) -> None:
        """Make a leader step down, or another server campaign, without waiting for a timeout."""
        process = self._victim()
        if process is not None:
            core = process.core
            self._world.note(process.id, "steps down" if core.is_leader else "campaigns")
            process.call(core.step_down if core.is_leader else core.campaign)

    def cut_one_way(self) -> None:
        """Block traffic in one direction, between one server and one or all of the others."""
        process = self._victim()
        ids = [host.id for host in self._simulation.hosts() if process and host.id != process.id]
        if process is None or not ids:
            return
        chosen = ids if self.rng.random() < 0.5 else [self.rng.choice(ids)]
        if self.rng.random() < 0.5:
            self._block([(process.id, id) for id in chosen])
        else:
            self._block([(id, process.id) for id in chosen])

    def cut_followers(self) -> None:
        """Block the link between two followers for several seconds, in one direction or both."""
        ids = [each.id for each in self._simulation.processes() if not each.core.is_leader]
        if len(ids) >= 2:
            one, other = self.rng.sample(ids, 2)
            self._block([(one, other), (other, one)][: self.rng.choice((1, 2))], least=2000 * MS)

    def _block(self, directions: list[tuple[NodeId, NodeId]], least: int = 50 * MS) -> None:
        self._world.note("net", "cut " + " ".join(f"{a}>{b}" for a, b in directions))
        self._simulation.network.block(directions)
        self._world.after(self._duration(least), self._unblock, directions)

    def _unblock(self, directions: list[tuple[NodeId, NodeId]]) -> None:
        if not self.is_stopped:
            self._simulation.network.unblock(directions)

    def degrade_links(self) -> None:
        """Add packet loss and long delays to all links for a while."""
        network, knobs = self._simulation.network, self._simulation.knobs
        network.loss = self.rng.choice((0.05, 0.3))
        network.jitter = self.rng.choice((50 * MS, 400 * MS))
        self._world.note(
            "net", f"has packet loss {network.loss} and delays up to {network.jitter} us"
        )

        def mend() -> None:
            network.loss = 0.0 if self.is_stopped else knobs.loss
            network.jitter = knobs.jitter

        self._world.after(self._duration(), mend)

    # --- disks and clocks -------------------------------------------------------------------------

    def slow_disk(self) -> None:
        """Slow down one machine's syncs for a while."""
        host = self.rng.choice(self._simulation.hosts())
        host.sync_factor = self.rng.choice((10, 100))
        self._world.note(host.id, f"syncs {host.sync_factor} times slower")

        def mend() -> None:
            host.sync_factor = 1

        self._world.after(self._duration(), mend)

    def fill_disk(self) -> None:
        """Fill a disk for a while, so that the next write fails and the process exits."""
        host = self.rng.choice(self._simulation.hosts())
        host.disk.is_full = True

        def mend() -> None:
            host.disk.is_full = False

        self._world.after(self._duration(), mend)

    def corrupt_disk(self) -> None:
        """Kill a process, and corrupt the middle of its log, the end of its log, or its newest snapshot."""
        host = self._expendable()
        if host is None:
            return
        host.kill()
        host.has_lost_entries = True
        dice = self.rng.randrange(3)
        if dice == 0 and host.disk.files:
            host.disk.files[-1].is_corrupt = True
            self._world.note(host.id, "has a corrupt snapshot")
        elif dice == 1 and host.disk.kept:
            host.disk.lose_tail(self.rng.randrange(1, 5))
            self._world.note(host.id, "has lost the end of its log")
        else:
            host.disk.is_corrupt = True
            self._world.note(host.id, "has a corrupt log")

    def wipe(self) -> None:
        """Delete a server's data directory."""
        host = self._expendable()
        if host is not None:
            host.kill()
            self._simulation.operator.replace(host)

    def corrupt_state(self) -> None:
        """Corrupt the canary key on one replica, unless a server is down or has already diverged."""
        processes = self._simulation.processes()
        tables = [process.node.table for process in processes]
        if len(processes) < len(self._simulation.hosts()) or not all(map(canary.is_intact, tables)):
            return
        process = self.rng.choice(processes)
        if process.id == self._simulation.operator.trusted_id:
            return  # the operator's choice would be wrong
        canary.set_key(process.node.table, canary.CORRUPT)
        self._world.note(process.id, "has a corrupt canary key")

    def image_disk(self) -> None:
        """Take an image of a machine's disk, and restore it later."""
        host = self._expendable()
        if host is not None:
            image = host.disk.image()
            self._world.note(host.id, f"is imaged: its log ends at {image.end}")
            age = self._duration(1, self.rng.choice(_IMAGE_AGES))
            self._world.after(age, self._restore_image, host, image)

    def _restore_image(self, host: Host, image: Disk) -> None:
        """Restore a disk image, unless no peer remembers the term and the entries that it has lost."""
        simulation = self._simulation
        if self.is_stopped or host not in self._expendables():
            return
        host.kill()
        image.recover()
        # Without a leader, no lost acknowledgment can still be counted toward a commit.
        has_leader = any(each.core.is_leader for each in simulation.processes())
        has_committed = image.covers(*simulation.safety.high_commit[:2])
        has_entries = image.end == host.disk.end or (has_committed and not has_leader)

        def reveals_loss(report: LogReport) -> bool:
            knows_entries = has_entries or has_newer_watermark(report, host.uuid, image)
            return knows_entries and report.term >= host.disk.hard_state.term

        peers = [each for each in simulation.hosts() if each is not host]
        if not arrange_detection(image, peers, reveals_loss):
            return
        self._world.note(host.id, f"is restored from an image, whose log ends at {image.end}")
        simulation.coverage["intact images" if has_entries else "stale images"] += 1
        simulation.coverage["images known to one peer"] += image.first_report is not None
        image.is_full = host.disk.is_full  # that fault belongs to the machine
        host.disk = image
        host.has_lost_entries = True

    @property
    def _is_losing_data(self) -> bool:
        """Whether a loss of entries or of a vote is in progress, or has not been repaired yet."""
        if self._images.is_active or self._lost_vote.is_active:
            return True
        return any(host.has_lost_entries for host in self._simulation.hosts())

    def is_settled(self, voters_min: int) -> bool:
        """Return whether all servers are intact voters, and there are at least `voters_min`."""
        simulation = self._simulation
        # `is_busy` is also true without a leader, which matters only if the membership can change.
        if simulation.knobs.faults.keys() & REPLACEMENTS and simulation.operator.is_busy:
            return False
        voters = len(simulation.operator.voters())
        return not self._is_losing_data and len(simulation.hosts()) == voters >= voters_min

    def _expendables(self) -> list[Host]:
        """Return the hosts that can lose their data without the cluster losing acknowledged writes."""
        hosts = self._simulation.hosts()
        voters = self._simulation.operator.voters()
        if len(voters) < 3 or self._is_losing_data:
            return []
        if self._simulation.operator.is_busy:
            return []
        return [host for host in hosts if host.id in voters]

    def _expendable(self) -> Host | None:
        """Pick one of `_expendables`, or None if there are none."""
        hosts = self._expendables()
        return self.rng.choice(hosts) if hosts else None

    def jump_clock(self) -> None:
        """Step a machine's wall clock, which must not affect safety."""
        host = self.rng.choice(self._simulation.hosts())
        jump_ms = self.rng.choice((-3_600_000, -5_000, 700, 5_000, 3_600_000))
        host.clock.unix_offset_ms += jump_ms
        self._world.note(host.id, f"has its wall clock stepped by {jump_ms} ms")

    # --- operator actions -------------------------------------------------------------------------

    def change_membership(self) -> None:
        """Add or remove one server."""
        operator = self._simulation.operator
        voters = operator.voters()
        if operator.is_busy or self._is_losing_data:
            return
        if len(voters) > 1 and (len(voters) >= SERVERS_MAX or self.rng.random() < 0.5):
            operator.remove(self.rng.choice(voters))
        else:
            operator.add()

    def upgrade(self) -> None:
        """Upgrade one server, or sometimes roll one back. Sometimes also send RAFT.UPGRADE."""
        hosts, operator = self._simulation.hosts(), self._simulation.operator
        older = [host for host in hosts if host.release < levels.NEWEST]
        if older and self.rng.random() < 0.75:
            operator.install_release(self.rng.choice(older), levels.NEWEST)
        else:
            operator.install_release(self.rng.choice(hosts), PREVIOUS_LEVEL)
        if self.rng.random() < 0.15:
            self._simulation.safety.levels.is_raise_requested = True
            self._world.after(self.rng.randrange(1000 * MS), operator.request, RaiseLevel())

    def transfer(self) -> None:
        """Request a leadership transfer."""
        voters = self._simulation.operator.voters()
        chosen = self.rng.choice((None, *voters))
        self._simulation.operator.request(TransferLeadership(chosen))


class Operator:
    """The simulated operator, who restarts, replaces, adds and removes servers.

    The operator moves the membership toward `_desired`, one change at a time.
    """

    sender = b""

    _POLL_INTERVAL = 150 * MS
    _TIMEOUT = 2_000 * MS

    def __init__(self, simulation: Simulation, members: Sequence[Host]) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._rng = simulation.world.rng("operator")
        self._desired: dict[NodeId, str] = {host.id: host.uuid for host in members}
        self._created = len(members)
        self._replaced = 0
        self._request_deadline = 0
        self._must_repair = False
        """Whether a removal was rejected because of diverged voters."""
        self.trusted_id: NodeId | None = None
        """The node that the operator chose for the last such repair."""
        self.restarts_immediately = False

    def start(self) -> None:
        """Start polling the cluster."""
        self._world.after(self._POLL_INTERVAL, self._reconcile)

    # --- desired membership -----------------------------------------------------------------------

    def voters(self) -> list[NodeId]:
        """Return the IDs of the desired voters."""
        return list(self._desired)

    @property
    def is_busy(self) -> bool:
        """Whether there is no leader, or the leader has not yet committed the desired membership."""
        leader = self._leader()
        if leader is None:
            return True
        configuration = leader.core.configuration
        committed = leader.core.membership.index <= leader.core.commit_index
        return not committed or not self._is_reached(configuration)

    def _is_reached(self, configuration: Configuration) -> bool:
        voters = {member.id: member.uuid for member in configuration.voters}
        return voters == self._desired and not configuration.learners

    def add(self) -> None:
        """Start adding a new server."""
        self._created += 1
        id = NodeId(f"n{self._created}")
        host = self._simulation.add_host(id, f"u-{id}")
        self._desired[id] = host.uuid
        self._world.note(id, "is to be added")

    def remove(self, id: NodeId) -> None:
        """Start removing a server."""
        del self._desired[id]
        self._world.note(id, "is to be removed")

    def replace(self, host: Host) -> None:
        """Replace a server whose data is unusable with an empty one that has the same ID."""
        if host.is_retired:
            return
        host.is_retired = True
        self._replaced += 1
        uuid = f"u-{host.id}-{self._replaced}"
        if host.id in self._desired:
            self._desired[host.id] = uuid
        self._world.note(host.id, "gets an empty data directory")
        empty = self._simulation.add_host(host.id, uuid)
        empty.release = host.release

    def install_release(self, host: Host, release: int) -> None:
        """Install the release whose newest feature level is `release`, and restart the server."""
        if host.release != release:
            host.release = release
            self._world.note(host.id, f"gets a release that supports feature level {release}")
            host.kill()

    # --- reconciliation ---------------------------------------------------------------------------

    def _reconcile(self) -> None:
        self._world.after(self._POLL_INTERVAL, self._reconcile)
        for host in self._simulation.hosts():
            if host.process is None and (self.restarts_immediately or self._rng.random() < 0.2):
                host.start()
        leader = self._leader()
        if leader is not None:
            self._request_change(leader)
            self._update_hosts(leader)

    def _request_change(self, leader: Process) -> None:
        """Request the next change toward the desired membership, unless a request is pending."""
        if self._request_deadline > self._world.now:
            return
        configuration = leader.core.configuration
        request = self._next_change(configuration)
        if self._must_repair:
            self._must_repair = False
            intact = [
                each.id
                for each in self._simulation.processes()
                if each.core.is_voter and canary.is_intact(each.node.table)
            ]
            self.trusted_id = min(intact, default=leader.id)
            request = CheckConsistency(trusted=self.trusted_id)
        if leader.node.recovery.health.divergence_reason and not self._has_successor(leader):
            request = CheckConsistency(trusted=leader.id)
        if request is not None:
            self._request_deadline = self._world.now + self._TIMEOUT
            self.request(request)

    def _has_successor(self, leader: Process) -> bool:
        """Return whether another voter can catch up from the leader's log, without a snapshot.

        A diverged leader has none if the voters that had its entries were removed or have lost their disks.
        """
        servers = self._simulation.servers
        voters = [servers[each.uuid] for each in leader.core.configuration.voters]
        return any(
            not host.is_retired and host.disk.last_index >= leader.core.log.first_index - 1
            for host in voters
            if host is not leader.host
        )

    def _next_change(self, now: Configuration) -> AdminRequest | None:
        members = {member.id: member.uuid for member in now.voters + now.learners}
        for id in sorted(members):
            if id not in self._desired and len(members) > 1:
                return RemoveServer(id)
        for id, uuid in sorted(self._desired.items()):
            host = self._simulation.network.hosts.get(id)
            if members.get(id) != uuid and host is not None and host.uuid == uuid:
                return AddServer(host.member)
        return None

    def request(self, request: AdminRequest) -> None:
        """Send an administrative request to a random node."""
        processes = self._simulation.processes()
        if processes:
            process = self._rng.choice(processes)
            self._world.note(process.id, f"receives {request}")
            process.call(process.submit_admin, self, request)

    def deliver(self, results: Sequence[Result]) -> None:
        """Handle the reply to a request."""
        self._request_deadline = 0
        self._must_repair = "too few consistent voters" in str(results[0])
        self._world.note("op", f"gets the reply {results[0]!r}")

    def abort(self) -> None:
        """Ignore the lost connection."""

    def _leader(self) -> Process | None:
        """Return the leader with the highest term, if any."""
        leaders = [each for each in self._simulation.processes() if each.core.is_leader]
        return max(leaders, key=lambda each: each.core.term, default=None)

    def _update_hosts(self, leader: Process) -> None:
        """Shut down removed servers, and clear `has_lost_entries` on servers that have caught up."""
        core = leader.core
        if core.membership.index > core.commit_index:
            return
        configuration = core.configuration
        members = configurations.member_ids(configuration.voters + configuration.learners)
        for host in self._simulation.hosts():
            is_removed = f"{host.id}/{host.uuid}" in configuration.removed
            if is_removed or (host.id not in self._desired and host.id not in members):
                host.kill()
                host.is_retired = True
                self._simulation.remove_host(host)
            elif host.has_lost_entries and not host.disk.has_lost and not host.disk.is_corrupt:
                process = host.process
                if host.disk.last_index >= core.commit_index and process is not None:
                    # A new leader's commit index can be low, and a server may not know yet that it is stale.
                    host.has_lost_entries = host.disk.is_stale or not process.core.was_caught_up
