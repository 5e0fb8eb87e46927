"""The logs and snapshots that an old release left on the disks, in runs with `Knobs.stored_level`.

All servers were stopped at once. A majority has the committed entries, and the others may lack some. Some
servers then led a term of their own, and left different uncommitted tails. Each server may have a snapshot.
"""

import random
from typing import TYPE_CHECKING

from resplock import levels
from resplock.operations import encode_batch
from resplock.raft import configurations, entries
from resplock.raft.entries import Entry, EntryKind, HardState, SnapshotMeta
from resplock.state.snapshots import TableSnapshot
from resplock.types import Index, Term, TimestampMs
from tests.simulation.sim.environment.disk import SnapshotFile
from tests.simulation.sim.environment.host import Host, Process
from tests.simulation.sim.workloads import stored_commands

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_INTERVAL_MS = 10


def install(simulation: Simulation) -> None:
    """Fill the disks of all servers, before any of them starts."""
    rng, level = simulation.world.rng("stored logs"), simulation.knobs.stored_level
    hosts = rng.sample(simulation.hosts(), len(simulation.hosts()))
    committed = [entries.noop(Term(1), *_after([]))]
    if level > levels.FIRST:
        raised = configurations.with_level(hosts[0].disk.snapshot.configuration, level)
        committed.append(entries.config(Term(1), *_after(committed), raised))
    _extend(rng, committed, rng.choice((1, 10, 40)))
    minority = (len(hosts) - 1) // 2
    logs = []
    for number in range(len(hosts)):
        log = committed.copy()
        if number >= len(hosts) - minority:
            del log[rng.randint(1, len(log)) :]
        # The servers without a tail must still have been a majority that could elect this one.
        elif number <= minority and rng.random() < 0.8:
            log.append(entries.noop(Term(2 + number), *_after(log)))
            _extend(rng, log, rng.randrange(5))
        logs.append(log)
    for host, log in zip(hosts, logs, strict=True):
        host.disk.level = level
        host.disk.write(HardState(Term(2 + minority)), log)
        host.disk.sync()
        host.disk.sync_mark()
    simulation.safety.levels.stored_term = 2 + minority
    files = _replay(hosts[0], committed)
    for host, log in zip(hosts, logs, strict=True):
        if rng.random() < 0.5:
            file = rng.choice(files[: len(log)])
            host.disk.store(SnapshotFile(file.meta, file.chunks))
            host.disk.compact_through(file.meta, through=file.meta.index)
            host.disk.sync()


def _after(log: list[Entry]) -> tuple[Index, TimestampMs]:
    """Return the index and the timestamp of the next entry."""
    return Index(log[-1].last + 1 if log else 1), TimestampMs((len(log) + 1) * _INTERVAL_MS)


def _extend(rng: random.Random, log: list[Entry], count: int) -> None:
    """Append batches in the term of the last entry."""
    for _ in range(count):
        operations = [stored_commands.draw(rng) for _ in range(rng.randint(1, 3))]
        first, stamp_ms = _after(log)
        last, payload = first + len(operations) - 1, encode_batch(operations)
        log.append(Entry(log[-1].term, first, last, EntryKind.BATCH, stamp_ms, payload))


def _replay(host: Host, committed: list[Entry]) -> list[SnapshotFile]:
    """Show the checkers the committed entries, in a process that never starts. Return a snapshot of each."""
    host.incarnation = host.simulation.next_incarnation()
    process, safety = Process(host, (0, 0)), host.simulation.safety
    applier, table, files = process.node.applier, process.node.table, []
    for entry in committed:
        table.collects_events = True
        while not applier.apply(entry, lambda: False):
            pass
        safety.check_applied(process, [entry])
        meta = SnapshotMeta(entry.last, entry.term, entry.stamp_ms, applier.applied_configuration)
        files.append(SnapshotFile(meta, list(iter(TableSnapshot(table).next_chunk, None))))
    safety.high_commit = (committed[-1].last, 1, 1)
    for caller in host.simulation.poison_clients:  # every server may have compacted these entries
        caller.checks.read_index = committed[-1].last
    return files
