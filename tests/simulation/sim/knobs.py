"""The parameters of one run, drawn from its seed: cluster size, timing, workload, faults and server settings.

Most runs enable only a few kinds of faults ("swarm testing", Groce et al., 2012), because faults mask each
other when all are enabled. Each optional feature is drawn from its own random stream, so that adding one does
not change the runs that do not use it.
"""

import random
from dataclasses import dataclass, field, replace

from resplock import levels
from resplock.limits import CLOCK_DRIFT_PERCENT
from tests.simulation.sim.environment.world import MS, S, World
from tests.simulation.sim.small_limits import draw_small_limits

FAULTS = {
    "kill": 6 * S,
    "power": 9 * S,
    "blackout": 25 * S,
    "pause": 6 * S,
    "partition": 5 * S,
    "one-way": 6 * S,
    "bad-link": 5 * S,
    "slow-disk": 6 * S,
    "full-disk": 12 * S,
    "damage": 15 * S,
    "wipe": 15 * S,
    "clock-jump": 4 * S,
    "membership": 6 * S,
    "rolling-restart": 20 * S,
    "transfer": 6 * S,
}
"""The general fault kinds, each with its base mean interval."""

REPLACEMENTS = {"membership", "wipe", "damage", "old-copy"}
"""The fault kinds that replace a server or its data."""

UPGRADE_INTERVAL = 3 * S
"""The mean interval between upgrades or rollbacks, in runs that start with the previous release."""

PREVIOUS_LEVEL = levels.KNOWN[-2]
"""The newest feature level that the previous release supports."""

STALE_DISK_INTERVAL = 2 * S
"""The mean interval between restores of one machine's stale disk image. See `draw_stale_disk`."""

DISK_IMAGES_INTERVAL = 6 * S
"""The mean interval between restarts of several machines from disk images. See `draw_disk_images`."""

CORRUPTION_INTERVAL = 3 * S
"""The mean interval between corruptions of a replica. See `draw_consistency_checks`."""

ISOLATION_INTERVAL = 4 * S
"""The mean interval between isolations of the leader. See `draw_leader_isolation`."""

REORDERED_INFLIGHT_MAX = 16
"""The largest replication window in a run that reorders messages and sends few entries per message.

An append that overtakes another is rejected, and the leader then resends its whole window. With hundreds of
small appends in flight, catching up can take a whole window of messages per entry. This cannot happen to real
nodes, because a link is one TCP connection.
"""

SMALL_APPEND_BYTES = 400

KINDS = (
    ("exclusive",),
    ("exclusive", "reentrant"),
    ("shared",),
    ("semaphore",),
    ("exclusive", "shared", "semaphore", "reentrant"),
    ("shared", "exclusive"),
)


@dataclass
class Knobs:
    """The parameters of one run. Times are in microseconds unless the name has another unit."""

    servers: int = 3
    faults: dict[str, int] = field(default_factory=dict)
    """The enabled fault kinds, each with its mean interval."""

    # the network
    delay: int = 300
    jitter: int = 700
    loss: float = 0.0
    repeat: float = 0.0
    reorders: bool = False
    uses_codec: bool = False
    link_headroom: int = 0
    """How many times faster than its traffic one link is, during a phase of its own. If 0, the run has no
    such phase (see `slow_links`)."""

    # machines
    sync: int = 500
    sync_jitter: int = 1500
    tick: int = 20 * MS
    drift_permille: int = 0
    """The maximum drift of a monotonic clock in either direction, in thousandths."""

    slow_disks: str = ""
    """The disks that stay slow during a phase of their own: leader, follower, followers or all. If empty, the
    run has no such phase (see `slow_disks`)."""
    slow_sync: int = 0
    """The time that those disks add to each sync."""
    slow_disk_crash: bool = False
    """Whether the leader dies in that phase, and only a bare quorum survives."""
    slow_disk_step_down: bool = False
    """Whether the leader steps down in that phase, unless it dies, so that all servers take part in an
    election."""
    slow_disk_transfer: bool = False
    """Whether the leader is asked to transfer leadership in that phase. All disks must be equally slow."""
    has_early_slow_disks: bool = False
    """Whether random disks are as slow during the fault phase."""

    piece_pause: int = 0
    """How long each piece of a long entry blocks its process during the fault phase."""

    overlaps: bool = False
    """Whether even the syncs of a fast disk run in the background."""

    # the code under test
    election_timeout_ms: int = 500
    lease: bool = False
    has_other_settings: float = 0.0
    """The probability that a server starts without leases. If nonzero, election timeouts also vary."""
    leader_priorities: tuple[int, ...] = (1,)
    """The priorities of n1, n2 and so on, repeated as needed."""
    flood_members_max: int = 100
    """The members that the flood's largest commands add."""
    large_values: float = 0.0
    """The share of the flood's commands that write a long string. Some strings are over 64 KiB."""
    memory_limits: tuple[int, ...] = ()
    """The `maxmemory` of n1, n2 and so on, repeated as needed. A negative size is a default limit."""
    fenced_locks: float = 0.0
    """The share of the flood's commands that lock or unlock like Redisson's RFencedLock."""
    reentrant_locks: float = 0.0
    """The share of the flood's commands that use a reentrant lock, with replies that must be cached."""
    flood_burst: int = 0
    """How many small additions that look like releases follow each one that the flood draws."""
    redirects: bool = False
    announces_losses: bool = False
    """See `NodeSettings.announces_losses`. Most campaign runs enable it, as the server does."""
    breaks_ties: bool = False
    """Whether a pre-candidate yields to its rival, as it does from 0.9.0 on. Most campaign runs enable it.
    The others have more split votes."""
    congested_messages: int = 0
    """The number of node messages in transit from which a link counts as congested; 0 for never."""
    defers_syncs: bool = False
    """Whether leaders replicate as they do for hundreds of clients: they send each entry to all followers,
    and defer their own sync (see `Ready.sync`)."""
    snapshot_entries: int = 200
    log_interval_bytes_max: int = 1 << 40
    """See `NodeSettings`. A small value makes the leader withhold entries from stuck servers."""
    stream_breaks: float = 0.0
    """The probability per chunk that a snapshot stream breaks."""
    snapshot_chunk_bytes: int = 256 << 10
    snapshot_window_bytes: int = 1 << 20
    append_bytes_max: int = 4 << 20
    inflight_messages_max: int = 256
    tail_bytes_max: int = 8 << 20
    committed_bytes_max: int = 16 << 10
    uncommitted_bytes_max: int = 64 << 20
    applied_per_turn: int = 500
    behind_max: int = 10_000
    request_remembered_ms: int = 600_000
    requests_per_owner: int = 128
    requests_max: int = 400_000
    requests_per_light_user: int = 1_024
    ends_per_entry: int = 10_000
    small_limits: dict[str, int] = field(default_factory=dict)
    """Further limits to lower, by name (see `small_limits`)."""

    # clients
    clients: int = 8
    keys: int = 5
    operations_per_s: int = 20
    patience: int = 3 * S
    """How long a client waits for a reply before it tries another node."""
    vanishes: float = 0.0
    """The probability per action that a client disconnects and forgets its holds."""

    # queues and lock types, mostly as probabilities per acquire (see `draw_queues`)
    waits: float = 0.0
    enqueues: float = 0.0
    wait_ms: tuple[int, ...] = (300, 2_000, 5_000)
    priorities: tuple[int, ...] = (0,)
    disturbs: float = 0.0
    """The probability that a wait is interrupted by a disconnect, a cancellation, a retry or the like."""
    requests: float = 0.3
    on_close: float = 0.0
    delays: float = 0.0
    at_least: float = 0.0
    """The probability that an acquire has a minimum hold time (ATLEAST)."""
    several: float = 0.0
    """The probability that an acquire names several locks (LOCK.MACQUIRE)."""
    kinds: tuple[str, ...] = ("exclusive",)
    """The lock types, assigned round-robin: exclusive, reentrant, shared, semaphore or numbered."""
    waiters_per_lock: int = 10_000
    waiter_grace_ms: int = 10_000
    node_gone_ms: int = 3_000

    strings: float = 0.0
    """The fraction of client actions that use Redis string commands and scripts."""

    tries: float = 0.0
    """The probability that a read-only client tries to acquire a lock instead."""

    renames: float = 0.0
    """The probability that a transaction on two keys includes RENAME, COPY or MOVE."""

    workers: int = 0
    """The number of producers and consumers (see `queue_workers`)."""

    overruns: float = 0.0
    """The probability that a worker runs a script that hits a limit halfway."""

    members: int = 0
    """The number of clients that act as ACL users or modify them (see `members`)."""
    user_burst_interval: int = 150 * MS
    user_change_interval: int = 150 * MS
    """The mean time between two actions of each such client."""
    has_user_stalls: bool = True
    """Whether they also send scripts and denied commands, which wait for all earlier replies."""
    has_native_calls: bool = False
    """Whether those clients also run a script that has a native implementation."""
    has_read_lock_releases: bool = False
    """Whether these calls include the release of a read lock. No seed draws this."""
    has_logins: bool = False
    """Whether users have passwords, and starting nodes restrict their clients (see `checkers.logins`)."""
    has_users_files: bool = False
    """Whether the servers have users files that change (see `users_files`)."""

    libraries: int = 0
    """The number of clients that lock with hashes and sorted sets (see `libraries`)."""

    has_library_rivals: bool = False
    """Whether those clients compete for one lock from both sides of a leader isolation. Never drawn."""

    is_upgrade: bool = False
    """Whether the servers start with the previous release. They can roll back to it until the level rises."""
    is_new: bool = False
    """Whether the cluster has just been formed, and so starts at the first feature level. With `is_upgrade`,
    only its last founder runs the previous release."""
    stored_level: int = 0
    """If nonzero, the servers start from logs of this level, which is below the floor (see `stored_logs`)."""

    cancels: float = 0.0
    """The share of acquires with a REQUEST that their client cancels on another connection."""
    late_copies: float = 0.0
    """The share of acquires with a REQUEST that also arrive later, on a connection that then closes."""
    release_copies: float = 0.0
    """The share of releases that have a REQUEST, and also arrive later."""
    has_lock_steps: bool = False
    """Whether transactions of string commands contain LOCK commands."""
    lock_transactions: float = 0.0
    """The share of client actions that are transactions of LOCK commands (see `lock_transactions`)."""
    reused_ids: float = 0.0
    """The share of acquires with a REQUEST whose ID the client also uses for another command."""

    pioneers: int = 0
    """The number of clients that use new commands during a rolling upgrade (see `upgrade_clients`)."""

    has_script_floods: bool = False
    """Whether a client floods the script cache and the step budget (see `script_floods`)."""

    has_reply_flood: bool = False
    """Whether that client also spends an entry's reply budget."""

    has_key_quotas: bool = False
    """Whether a client sends commands at `max-locks`, and scripts with an empty key (see `key_quotas`)."""

    has_long_list: bool = False
    """Whether a client grows a list past the size limits, which are scaled down (see `long_lists`)."""

    has_small_list_parts: bool = False
    """Whether snapshots and digests split the long list into parts of four items."""

    has_failures: bool = False
    """Whether some commands raise an internal error (see `poison_commands`)."""

    poison_gap: int = 0
    """If nonzero, each such command has a successor after this time, so that servers get stuck at different
    entries. Never drawn."""

    has_skip_snapshots: bool = False
    """Whether servers snapshot and restart between a failing command and its SKIP entry (see `skips`)."""

    compare_every_ms: int = 0
    """The interval between consistency checks, or 0 for none."""
    leader_hash_pause: int = 1 * MS
    """The time between two slices of the leader's digest. A long one delays the verdicts."""

    # phases
    faulty: int = 40 * S
    healed: int = 20 * S

    @property
    def has_queues(self) -> bool:
        """Whether clients use queues or other lock types, instead of only trying exclusive locks."""
        return self.waits > 0 or self.enqueues > 0 or self.kinds != ("exclusive",)

    @property
    def longest_wait(self) -> int:
        return max(self.wait_ms) * MS if self.has_queues else 0

    @property
    def oldest_level(self) -> int:
        """The newest feature level that all servers support at the start."""
        return PREVIOUS_LEVEL if self.is_upgrade else levels.NEWEST

    @property
    def floor(self) -> int:
        """The lowest feature level at which the cluster may serve."""
        return self.oldest_level if self.is_new else levels.FLOOR


def draw(rng: random.Random) -> Knobs:
    """Draw the basic parameters: cluster, network, disks, server settings and faults."""
    knobs = Knobs(
        servers=rng.choice((1, 2, 3, 3, 3, 3, 3, 4, 5, 5)),
        delay=rng.choice((100, 300, 2 * MS)),
        jitter=rng.choice((50, 700, 700, 10 * MS)),
        loss=rng.choice((0.0, 0.0, 0.0, 0.01, 0.1)),
        repeat=rng.choice((0.0, 0.0, 0.05)),
        reorders=rng.random() < 0.4,
        uses_codec=rng.random() < 0.25,
        sync=rng.choice((200, 500, 4 * MS)),
        sync_jitter=rng.choice((500, 1500, 8 * MS)),
        tick=rng.choice((10 * MS, 20 * MS, 25 * MS)),
        drift_permille=rng.choice((0, 0, 5, 100)),
        election_timeout_ms=rng.choice((200, 500, 500, 1000)),
        snapshot_entries=rng.choice((20, 60, 200, 1_000_000)),
        append_bytes_max=rng.choice((1, SMALL_APPEND_BYTES, 4 << 20, 4 << 20)),
        inflight_messages_max=rng.choice((4, 16, 256, 256)),
        tail_bytes_max=rng.choice((1, 2000, 8 << 20, 8 << 20)),
        committed_bytes_max=rng.choice((1, 16 << 10)),
        uncommitted_bytes_max=rng.choice((1000, 64 << 20, 64 << 20)),
        request_remembered_ms=rng.choice((20_000, 600_000)),
        requests_per_owner=rng.choice((8, 128)),
        ends_per_entry=rng.choice((1, 10_000)),
        keys=rng.choice((2, 4, 8)),
        vanishes=rng.choice((0.0, 0.02, 0.1)),
    )
    knobs.lease = 2 * knobs.drift_permille <= 10 * CLOCK_DRIFT_PERCENT and rng.random() < 0.2
    knobs.snapshot_chunk_bytes = rng.choice((64, 500, 256 << 10))
    knobs.snapshot_window_bytes = knobs.snapshot_chunk_bytes * rng.choice((1, 3, 16))
    knobs.stream_breaks = rng.choice((0.0, 0.02, 0.1))
    knobs.overlaps = rng.random() < 0.3
    knobs.redirects = rng.random() < 0.1
    knobs.faults = _draw_faults(rng)
    if knobs.reorders and knobs.append_bytes_max <= SMALL_APPEND_BYTES:
        knobs.inflight_messages_max = min(knobs.inflight_messages_max, REORDERED_INFLIGHT_MAX)
    return knobs


def draw_all(world: World) -> Knobs:
    """Draw all parameters for a seed, including the optional features, except those that `simulate` adds."""
    knobs = draw_queues(world.rng("line"), draw(world.rng("knobs")))
    rng = world.rng("strings")
    if rng.random() < 0.5:
        strings = rng.choice((0.2, 0.5, 0.9))
        knobs = replace(knobs, strings=strings, renames=world.rng("renames").choice((0.0, 0.6)))
    rng = world.rng("replays")
    knobs = replace(
        knobs, applied_per_turn=rng.choice((1, 10, 500)), behind_max=rng.choice((0, 10, 10_000))
    )
    knobs = draw_first_level(world.rng("updates"), draw_leader_isolation(world.rng("tries"), knobs))
    knobs = draw_stale_disk(world.rng("copies"), knobs)
    knobs = draw_cooldowns(world.rng("spent"), knobs)
    if knobs.lease:
        knobs = replace(knobs, has_other_settings=world.rng("settings").choice((0.0, 0.3)))
    # In half of the runs, a bad state machine may coincide with lost data, new members or upgrades.
    combines = world.rng("combines-fault kinds").random() < 0.5
    has_bad_states = combines or not knobs.faults.keys() & REPLACEMENTS
    knobs = draw_consistency_checks(world.rng("comparisons"), knobs, may_corrupt=has_bad_states)
    if has_bad_states:
        knobs = draw_poison_commands(world.rng("failures"), knobs)
    if combines or not knobs.has_failures:
        knobs = draw_upgrade(world.rng("upgrade from 0.4"), knobs)
    knobs = replace(knobs, late_copies=world.rng("late copies").choice((0.0, 0.0, 0.3)))
    knobs = replace(knobs, has_lock_steps=world.rng("lock steps").random() < 0.5)
    knobs = replace(knobs, cancels=world.rng("cancels").choice((0.0, 0.1, 0.5)))
    if knobs.has_failures:
        knobs = replace(knobs, has_skip_snapshots=world.rng("has-skip-snapshots").random() < 0.5)
    knobs = replace(knobs, announces_losses=world.rng("announces losses").random() < 0.75)
    knobs = replace(knobs, breaks_ties=world.rng("breaks ties").random() < 0.75)
    knobs = replace(knobs, defers_syncs=world.rng("defers syncs").random() < 0.25)
    knobs = replace(knobs, congested_messages=world.rng("congestion").choice((0, 0, 0, 1, 2)))
    knobs = draw_disruptions(world.rng("disruptions"), knobs)
    knobs = draw_restores(world, knobs)
    knobs = draw_leader_priorities(world.rng("leader priorities"), knobs)
    knobs = draw_memory_limits(world.rng("memory limits"), draw_collection_workloads(world, knobs))
    knobs = draw_lock_transactions(world.rng("has lock transactions"), knobs)
    knobs = draw_script_floods(world.rng("has script floods"), knobs)
    return draw_slow_disks(world.rng("has slow disks"), knobs)


def draw_slow_disks(rng: random.Random, knobs: Knobs, share: float = 0.15) -> Knobs:
    """Sometimes add the phase with slow disks, unless an unusable state may also move leadership.

    The replication window gets its real size, because a tiny one moves only a few entries per sync.
    """
    if rng.random() >= share or knobs.has_failures or "corrupt" in knobs.faults:
        return knobs
    return replace(
        knobs,
        slow_disks=rng.choice(("leader", "follower", "followers", "all")),
        slow_sync=rng.choice((200, 600, 1_000, 2_000)) * MS,
        slow_disk_crash=rng.random() < 0.5,
        has_early_slow_disks=rng.random() < 0.3,
        slow_disk_step_down=rng.random() < 0.7,
        append_bytes_max=4 << 20,
        inflight_messages_max=256,
    )


def draw_slow_links(rng: random.Random, knobs: Knobs, share: float = 0.5) -> Knobs:
    """Sometimes add the phase with slow links, if only the bandwidth limits how fast a follower catches up.

    The traffic must be steady, and nothing else may need a snapshot or move leadership.
    """
    has_bursts = knobs.memory_limits or knobs.has_script_floods
    has_bad_states = knobs.has_failures or "corrupt" in knobs.faults
    has_handovers = knobs.slow_disks or len(knobs.leader_priorities) > 1
    has_small_limits = knobs.append_bytes_max == 1 or "SNAPSHOT_LOG_BYTES_MIN" in knobs.small_limits
    if rng.random() >= share or has_bursts or has_bad_states or has_handovers or has_small_limits:
        return knobs
    return replace(knobs, link_headroom=rng.choice((2, 4)))


def with_small_limits(world: World, knobs: Knobs) -> Knobs:
    """Sometimes lower the limits that a run would not reach otherwise."""
    lowered = draw_small_limits(world, has_deep_pipelines=knobs.has_script_floods)
    if lowered and world.rng("full reply cache").random() < 0.25:
        knobs = replace(knobs, requests_max=40, requests_per_light_user=3)
    return replace(
        knobs, small_limits=lowered, has_small_list_parts=knobs.has_long_list and bool(lowered)
    )


def draw_commands_at_limits(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add commands that meet the reply budget, the memory reserve or `max-locks`."""
    roll = rng.random()
    if knobs.has_script_floods:
        return replace(knobs, has_reply_flood=roll < 0.5)
    if knobs.memory_limits:
        knobs = replace(knobs, large_values=rng.choice((0.0, 0.2)))
        # The reference model does not see the flood's cached replies, so they must not displace anything.
        has_room = knobs.requests_max == Knobs.requests_max and knobs.ends_per_entry > 1
        if has_room and roll < 0.5:  # only bursts reach the upper half of the reserve
            return replace(knobs, reentrant_locks=0.3, flood_burst=30)
        return knobs
    return replace(knobs, has_key_quotas=roll < 0.15 and not knobs.has_long_list)


def draw_lock_transactions(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add transactions of LOCK commands, and reused IDs.

    The reference model does not know whether a release's reply fits under a memory limit.
    """
    if rng.random() < 0.6 or knobs.memory_limits:
        return knobs
    return replace(
        knobs, lock_transactions=rng.choice((0.1, 0.3)), reused_ids=rng.choice((0.0, 0.2))
    )


def draw_script_floods(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add script floods, if no other workload has scripts that they could evict."""
    scripts = (knobs.strings, knobs.workers, knobs.has_long_list, knobs.memory_limits)
    if any(scripts) or rng.random() < 0.6:
        return knobs
    size = 256 << 10  # a snapshot with a full script cache would take 14 s in 64-byte chunks
    return replace(
        knobs, has_script_floods=True, snapshot_chunk_bytes=size, snapshot_window_bytes=size
    )


def draw_collection_workloads(world: World, knobs: Knobs) -> Knobs:
    """Sometimes add a long list, or else producers, consumers, ACL users and lock libraries."""
    rng = world.rng("workers")
    if rng.random() < 0.7:
        return draw_long_list(world.rng("long list"), knobs)
    members = world.rng("members").choice((0, 8))
    knobs = replace(knobs, has_users_files=world.rng("has users files").random() < 0.5)
    knobs = replace(knobs, has_user_stalls=world.rng("user stalls").random() < 0.6)
    knobs = replace(knobs, has_logins=members > 0 or knobs.has_users_files)
    knobs = replace(knobs, has_native_calls=world.rng("has native calls").random() > 0.6)
    libraries = world.rng("libraries").choice((0, 4))
    return replace(knobs, workers=rng.choice((3, 9)), members=members, libraries=libraries)


def draw_first_level(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes start below the floor: as a new cluster, or from the logs of an old release."""
    if rng.random() < 0.8:
        return knobs
    if rng.random() < 0.4:
        return replace(knobs, is_new=True)
    old_levels = [level for level in levels.KNOWN if level < levels.FLOOR]
    return replace(knobs, stored_level=rng.choice(old_levels))


def draw_upgrade(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add a rolling upgrade from the previous release, with rollbacks."""
    if rng.random() < 0.75:
        return knobs
    faults = knobs.faults | {"update": int(UPGRADE_INTERVAL * rng.choice((0.3, 1, 3)))}
    return replace(knobs, is_upgrade=True, pioneers=rng.choice((0, 2)), faults=faults)


def draw_long_list(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add a long list.

    The scaled-down limits apply to all collections, so the run must have no other workload that uses one.
    """
    if rng.random() >= 0.1:
        return knobs
    return replace(knobs, has_long_list=True, snapshot_entries=min(knobs.snapshot_entries, 200))


def draw_leader_priorities(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes give the servers different priorities, and faults that interfere with transfers."""
    if rng.random() < 0.85 or knobs.servers < 2:
        return knobs
    priorities = rng.choice(((2, 1, 0), (0, 1, 1), (0, 0, 1), (1, 3, 3, 2, 0), (5, 1, 1, 1, 1)))
    faults = rng.choice(({}, {"crash-loop": 500 * MS}, {"pin": 5 * S}))
    faults |= rng.choice(({}, {"cut-followers": 4 * S}))
    return replace(knobs, leader_priorities=priorities, faults=knobs.faults | faults)


def draw_memory_limits(rng: random.Random, knobs: Knobs, share: float = 0.2) -> Knobs:
    """Sometimes add a flood, and servers with different memory limits that also change.

    The flood needs collections of full size. The checker needs one memory estimate per log index, but
    replicas differ between a failing command and its SKIP entry.
    """
    if rng.random() >= share:
        return knobs
    if knobs.has_failures or knobs.has_long_list:
        return knobs
    sizes = (
        (150_000,),
        (-150_000, -250_000),
        (300_000, 0, 150_000),
        (-200_000, 150_000, 0, 250_000),
    )
    return replace(
        knobs,
        memory_limits=rng.choice(sizes),
        faults=knobs.faults | rng.choice(({}, {"maxmemory": 3 * S})),
        snapshot_entries=min(knobs.snapshot_entries, 200),
        snapshot_chunk_bytes=max(knobs.snapshot_chunk_bytes, 4_000),
        snapshot_window_bytes=max(knobs.snapshot_window_bytes, 12_000),
        flood_burst=rng.choice((0, 30)),
        fenced_locks=rng.choice((0.0, 0.4)),
    )


def draw_stale_disk(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add the fault that restores one machine's stale disk image."""
    if rng.random() < 0.85 or knobs.servers < 3:
        return knobs
    return replace(knobs, faults=knobs.faults | {"old-copy": STALE_DISK_INTERVAL})


def draw_restores(world: World, knobs: Knobs) -> Knobs:
    """Sometimes add disk images and lost votes.

    Both take seconds, and mask other losses and recoveries, so only half of the runs may combine them.
    """
    combines = world.rng("mixes restore faults").random() < 0.5
    masked = REPLACEMENTS | {"images", "corrupt", "update"}
    if combines or not (knobs.faults.keys() & masked or knobs.has_failures):
        knobs = draw_disk_images(world.rng("has images"), knobs)
    if combines or not knobs.faults.keys() & masked:
        knobs = draw_lost_votes(world.rng("lost votes"), knobs)
    return knobs


def draw_disk_images(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add the fault that restarts several machines from disk images (see `disk_images`)."""
    if rng.random() < 0.8 or knobs.servers < 2:
        return knobs
    if "corrupt" in knobs.faults:
        return knobs  # see `draw_consistency_checks`
    return replace(knobs, faults=knobs.faults | {"images": DISK_IMAGES_INTERVAL})


def draw_lost_votes(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add the fault that makes a server forget its latest vote (see `lost_votes`)."""
    if rng.random() < 0.5 or knobs.servers < 3 or not knobs.faults:
        return knobs
    return replace(knobs, faults=knobs.faults | {"lost-vote": 3 * S})


def draw_leader_isolation(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add leader isolation, with clients that still try to acquire locks on the old leader."""
    if rng.random() < 0.8:
        return knobs
    faults = knobs.faults | {"sever": int(ISOLATION_INTERVAL * rng.choice((0.4, 1.0, 2.0)))}
    return replace(knobs, tries=rng.choice((0.3, 0.9)), faults=faults)


def draw_disruptions(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add links that break at one end only, and elections without a timeout."""
    if rng.random() < 0.8 or not knobs.faults:
        return knobs
    return replace(knobs, faults=knobs.faults | {"flap": 1 * S, "election": 3 * S})


def draw_consistency_checks(rng: random.Random, knobs: Knobs, *, may_corrupt: bool) -> Knobs:
    """Sometimes enable consistency checks and, where recovery is guaranteed, replica corruption."""
    if rng.random() < 0.7:
        return knobs
    knobs = replace(knobs, compare_every_ms=1_500)
    if not may_corrupt or knobs.servers < 3:
        return knobs  # without a majority, only an operator can tell which state is correct
    if "old-copy" in knobs.faults:
        return knobs  # an image can bring back a repaired corruption, so that a majority is corrupt
    return replace(
        knobs, faults=knobs.faults | {"corrupt": int(CORRUPTION_INTERVAL * rng.choice((1, 3)))}
    )


def draw_poison_commands(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add commands that raise an internal error.

    A stuck server resyncs from the leader without a consistency check, so with the `corrupt` fault it could
    lose a correct state, which `Process.turn` reports.
    """
    if rng.random() < 0.8 or "corrupt" in knobs.faults:
        return knobs
    return replace(
        knobs, has_failures=True, log_interval_bytes_max=rng.choice((300, 3_000, 1 << 40))
    )


def draw_queues(rng: random.Random, knobs: Knobs) -> Knobs:
    """Usually enable queues, lock types and the other acquire options."""
    if rng.random() < 0.2:
        return knobs
    return replace(
        knobs,
        waits=rng.choice((0.3, 0.6, 0.9)),
        enqueues=rng.choice((0.0, 0.1, 0.3)),
        wait_ms=rng.choice(((300, 2_000, 5_000), (1_500,), (20, 200, 4_000))),
        priorities=rng.choice(((0,), (0,), (-5, 0, 0, 7))),
        disturbs=rng.choice((0.0, 0.2, 0.5)),
        requests=rng.choice((0.1, 0.3, 0.8)),
        on_close=rng.choice((0.0, 0.2, 0.7)),
        delays=rng.choice((0.0, 0.0, 0.3)),
        several=rng.choice((0.0, 0.1, 0.4)),
        kinds=rng.choice(KINDS),
        waiters_per_lock=rng.choice((2, 10_000, 10_000)),
        waiter_grace_ms=rng.choice((500, 2_000)),
        node_gone_ms=rng.choice((1_000, 3_000)),
    )


def draw_cooldowns(rng: random.Random, knobs: Knobs) -> Knobs:
    """Sometimes add semaphore slots and minimum hold times."""
    if not knobs.has_queues or rng.random() < 0.4:
        return knobs
    return replace(
        knobs,
        at_least=rng.choice((0.0, 0.2, 0.6)),
        kinds=rng.choice((("numbered",), ("numbered", *knobs.kinds), knobs.kinds)),
    )


def _draw_faults(rng: random.Random) -> dict[str, int]:
    """Draw a few fault kinds, or sometimes none or all, each with its own mean interval."""
    kinds = list(FAULTS)
    mood = rng.random()
    if mood < 0.05:
        chosen = []
    elif mood < 0.1:
        chosen = kinds
    else:
        chosen = [kind for kind in rng.sample(kinds, rng.choice((1, 2, 3, 5))) if kind]
    return {kind: int(FAULTS[kind] * rng.choice((0.4, 1.0, 1.0, 2.0))) for kind in chosen}
