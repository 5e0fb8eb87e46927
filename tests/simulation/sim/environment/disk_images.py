"""Restores from disk images: what makes one detectable, and a fault that restores several machines.

Detection is promised only if a peer that remembers the loss connects before the restored server votes
(docs/recovery.md). So the faults need one such peer, and `Disk.first_report` makes it the first to connect.

`DiskImageFault` takes images of different ages, each after the disk of a machine that has not been imaged yet
has recorded that the previous machine acknowledged more than its image contains.

If the intact servers form a quorum, they catch the others up. Otherwise no leader may be elected, because it
would reissue fencing tokens. A real operator then runs `resplock restore`, or reattaches the original disks.
The simulated operator reattaches them, so that all checks still apply to the rest of the run.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from resplock.raft.log_reports import LogReport
from tests.simulation.sim.environment.disk import Disk
from tests.simulation.sim.environment.host import Host
from tests.simulation.sim.environment.world import MS, S

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_POLL = 100 * MS


def stored_report(disk: Disk) -> LogReport:
    """Return what a server would report after a restart from `disk`."""
    return LogReport(disk.hard_state.term, *disk.end, tuple(disk.ack_watermarks))


def has_newer_watermark(report: LogReport, uuid: str, image: Disk) -> bool:
    """Return whether `report` shows that the server `uuid` acknowledged more than its `image` contains."""
    return any(
        mark.uuid == uuid and (mark.term, mark.index) > image.end for mark in report.watermarks
    )


def arrange_detection(
    image: Disk, peers: list[Host], reveals_loss: Callable[[LogReport], bool]
) -> bool:
    """Make a peer whose report reveals the loss connect first. Return False if there is no such peer."""
    image.first_report = None
    if all(reveals_loss(stored_report(peer.disk)) for peer in peers):
        return True  # any order will do, whichever peers crash
    for peer in peers:
        report = peer.process.core.log_report() if peer.process else stored_report(peer.disk)
        if reveals_loss(report):
            image.first_report = peer.uuid, report
            return True
    return False


class DiskImageFault:
    """Injects the fault. While it is active, no membership change or other data loss starts."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._rng = simulation.world.rng("images")
        self.is_active = False
        self._outage = 2 * S + 4 * simulation.knobs.election_timeout_ms * MS
        """The operator's reaction time, which is long enough for all restarts and several elections."""

    def start(self) -> None:
        """Take the first image, unless the cluster is still recovering from a loss or changing members."""
        hosts = self._simulation.hosts()
        if self._simulation.faults.is_settled(voters_min=2):
            self.is_active = True
            self._take(self._rng.sample(hosts, self._rng.randint(2, len(hosts))), [])

    def _take(self, remaining: list[Host], images: list[tuple[Host, Disk]]) -> None:
        if self._world.now + self._outage >= self._simulation.knobs.faulty:
            self.is_active = False
            return  # the outage would last into the phase without faults
        if not images or self._is_last_detectable(images):
            if not remaining:
                self._restart_from(images)
                return
            host = remaining.pop()
            image = host.disk.image()
            image.recover()
            images.append((host, image))
            self._world.note(host.id, f"is imaged: its log ends at {image.end}")
        self._world.after(_POLL, self._take, remaining, images)

    def _is_last_detectable(self, images: list[tuple[Host, Disk]]) -> bool:
        """If all machines are imaged, no disk remembers the last one's loss, but all others are stale."""
        (host, image), imaged = images[-1], [each for each, _ in images]
        others = [each for each in self._simulation.hosts() if each not in imaged]
        return not others or any(
            has_newer_watermark(stored_report(other.disk), host.uuid, image) for other in others
        )

    def _restart_from(self, images: list[tuple[Host, Disk]]) -> None:
        hosts, safety = self._simulation.hosts(), self._simulation.safety
        for host in hosts:
            host.kill()
        originals = [(host, host.disk) for host, _ in images]
        self._attach(images, "restarts from its image")
        for host, image in images:
            reveals_loss = partial(has_newer_watermark, uuid=host.uuid, image=image)
            arrange_detection(image, [each for each in hosts if each is not host], reveals_loss)
        if len(hosts) - len(images) > len(hosts) // 2:
            self._simulation.coverage["stale minority"] += 1
            for host, _ in images:
                host.has_lost_entries = True
            self.is_active = False
        else:
            self._simulation.coverage["stale majority"] += 1
            safety.has_intact_quorum = False
            self._world.after(self._outage, self._reattach, originals)
            if self._rng.random() < 0.5:
                self._restart_once_stale()

    def _restart_once_stale(self) -> None:
        """Restart all servers once one reports a stale disk, as an operator might try first."""
        simulation = self._simulation
        if simulation.safety.has_intact_quorum:
            return
        if any(process.core.has_stale_log for process in simulation.processes()):
            for host in simulation.hosts():
                host.kill()
        else:
            self._world.after(_POLL, self._restart_once_stale)

    def _reattach(self, originals: list[tuple[Host, Disk]]) -> None:
        self._attach(originals, "gets its current disk back")
        self._simulation.safety.has_intact_quorum = True
        self.is_active = False

    def _attach(self, disks: list[tuple[Host, Disk]], what: str) -> None:
        for host, disk in disks:
            host.kill()
            disk.is_full = host.disk.is_full  # that fault belongs to the machine
            host.disk = disk
            self._world.note(host.id, f"{what}, whose log ends at {disk.end}")
