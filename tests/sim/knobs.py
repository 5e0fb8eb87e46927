"""What one seed's world is like: how large, how fast, how faulty.

Most worlds have only a few kinds of faults ("swarm testing", Groce and others, 2012): with all of
them at once, each hides what the others would show. The settings of the code under test vary too.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field, replace

from resplock import levels
from resplock.limits import CLOCK_DRIFT_PERCENT
from tests.sim.world import MS, S, World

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
"""Every kind of fault, with the mean time between two of its kind where it is of middling rate."""

UPDATE_EVERY = 3 * S
"""The same of updates, from one release to the next and back, in worlds that begin with an old one."""

COPY_EVERY = 2 * S
"""The same of images of a machine that are put back later, in some worlds without other releases."""

IMAGES_EVERY = 6 * S
"""The same of restarts of several machines from images of different ages: see `draw_images`."""

CORRUPT_EVERY = 3 * S
"""The same of wrong tables, which comes with comparisons: see `draw_comparisons`."""

SEVER_EVERY = 4 * S
"""The same of one more kind, which comes with clients that try: see `draw_tries`."""

REORDERED_INFLIGHT_MAX = 16
"""The largest replication window in a world that reorders messages and sends one entry in each.

An append that overtakes another is rejected, and the leader then sends its whole window again. With hundreds
of single-entry appends in flight, catching up can take a whole window of messages for each entry.
Real nodes cannot get there: a link is one TCP connection, which never reorders messages.
"""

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
    """See the module. Times in microseconds unless they say otherwise."""

    servers: int = 3
    faults: dict[str, int] = field(default_factory=dict)
    """The kinds that strike, with their mean time between."""

    # the network
    delay: int = 300
    jitter: int = 700
    loss: float = 0.0
    repeat: float = 0.0
    reorders: bool = False
    uses_codec: bool = False

    # machines
    sync: int = 500
    sync_jitter: int = 1500
    tick: int = 20 * MS
    drift_permille: int = 0
    """Clocks run up to so much too fast or too slow."""

    overlaps: bool = False
    """Whether messages are noted while a batch is written: the core allows it."""

    # the code under test
    election_timeout_ms: int = 500
    lease: bool = False
    has_other_settings: float = 0.0
    """How often a server is started without the lease, or with another election timeout."""
    redirects: bool = False
    snapshot_entries: int = 200
    stream_breaks: float = 0.0
    """How often a snapshot's stream breaks, for each chunk."""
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
    ends_per_entry: int = 10_000

    # clients
    clients: int = 8
    keys: int = 5
    operations_per_s: int = 20
    patience: int = 3 * S
    """How long a client waits for an answer before it goes elsewhere."""
    vanishes: float = 0.0
    """How often a client leaves in the middle of what it does."""

    # waiting in line, and kinds of locks: shares of the acquisitions (see `draw_line`)
    waits: float = 0.0
    enqueues: float = 0.0
    wait_ms: tuple[int, ...] = (300, 2_000, 5_000)
    priorities: tuple[int, ...] = (0,)
    disturbs: float = 0.0
    """How often something happens to a client that waits: it leaves, cancels, asks again, ..."""
    requests: float = 0.3
    on_close: float = 0.0
    delays: float = 0.0
    at_least: float = 0.0
    """How often a lock stays closed for a while after its grant, even if it is released before."""
    several: float = 0.0
    """MACQUIRE."""
    kinds: tuple[str, ...] = ("exclusive",)
    """What the locks are used as, in turn: exclusive, reentrant, shared, semaphore, numbered."""
    waiters_per_lock: int = 10_000
    waiter_grace_ms: int = 10_000
    node_gone_ms: int = 3_000

    strings: float = 0.0
    """How much of what clients do they do by Redis's string commands and scripts."""

    tries: float = 0.0
    """How often those who only look try for a lock instead, wherever they are."""

    renames: float = 0.0
    """How often a transaction on two keys gives one of them the other's name."""

    workers: int = 0
    """Clients that hand on work through lists (see `jobs`)."""

    overruns: float = 0.0
    """How often those who hand on work do it with a script that reaches a limit halfway."""

    members: int = 0
    """Clients that act in the names of users, or change them (see `members`)."""

    libraries: int = 0
    """Clients that lock with hashes and sorted sets (see `libraries`)."""

    is_old: bool = False
    """Whether all servers begin with a release that knows the first feature level only."""

    is_former: bool = False
    """Whether all servers begin with release 0.3.0."""

    starts_at_0_4: bool = False
    """Whether all servers begin with release 0.4.0. They may be rolled back to it until the level rises."""

    pioneers: int = 0
    """Clients that use new commands before all servers are updated (see `pioneers`)."""

    has_failures: bool = False
    """Whether an unexpected error comes up in some commands (see `failing`)."""

    has_skip_snapshots: bool = False
    """Whether servers take snapshots between such a command and its SKIP entry, and restart (see `skips`)."""

    compare_every_ms: int = 0
    """How often the leader compares the tables of all members; 0 for never."""

    # phases
    faulty: int = 40 * S
    healed: int = 20 * S

    @property
    def has_lines(self) -> bool:
        """Whether clients ask for more than trying for an exclusive lock."""
        return self.waits > 0 or self.enqueues > 0 or self.kinds != ("exclusive",)

    @property
    def longest_wait(self) -> int:
        return max(self.wait_ms) * MS if self.has_lines else 0

    @property
    def oldest_level(self) -> int:
        """The newest feature level that the release knows with which all servers begin."""
        if self.is_old:
            return levels.FIRST
        if self.is_former:
            return levels.RELEASE_0_3
        return levels.RELEASE_0_4 if self.starts_at_0_4 else levels.NEWEST


def draw(rng: random.Random) -> Knobs:
    """A seed's world."""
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
        append_bytes_max=rng.choice((1, 400, 4 << 20, 4 << 20)),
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
    if knobs.reorders and knobs.append_bytes_max == 1:
        knobs.inflight_messages_max = min(knobs.inflight_messages_max, REORDERED_INFLIGHT_MAX)
    return knobs


def draw_world(world: World) -> Knobs:
    """All of a seed's world."""
    knobs = draw_line(world.rng("line"), draw(world.rng("knobs")))
    rng = world.rng("strings")
    if rng.random() < 0.5:
        strings = rng.choice((0.2, 0.5, 0.9))
        knobs = replace(knobs, strings=strings, renames=world.rng("renames").choice((0.0, 0.6)))
    rng = world.rng("replays")
    knobs = replace(
        knobs, applied_per_turn=rng.choice((1, 10, 500)), behind_max=rng.choice((0, 10, 10_000))
    )
    knobs = draw_updates(world.rng("updates"), draw_tries(world.rng("tries"), knobs))
    knobs = draw_copies(world.rng("copies"), knobs)
    knobs = draw_spent(world.rng("spent"), knobs)
    if knobs.lease:
        knobs = replace(knobs, has_other_settings=world.rng("settings").choice((0.0, 0.3)))
    knobs = draw_comparisons(world.rng("comparisons"), knobs)
    knobs = draw_failures(world.rng("failures"), knobs)
    knobs = draw_upgrade_from_0_4(world.rng("upgrade from 0.4"), knobs)
    if knobs.has_failures:
        knobs = replace(knobs, has_skip_snapshots=world.rng("has-skip-snapshots").random() < 0.5)
    knobs = draw_images(world.rng("has images"), knobs)
    rng = world.rng("workers")
    if knobs.is_old or rng.random() < 0.7:
        return knobs
    members = world.rng("members").choice((0, 8))
    libraries = world.rng("libraries").choice((0, 4))
    return replace(knobs, workers=rng.choice((3, 9)), members=members, libraries=libraries)


def draw_updates(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which the servers are updated one by one, and now and then back again; or not."""
    if rng.random() < 0.8:
        return knobs
    faults = knobs.faults | {"update": int(UPDATE_EVERY * rng.choice((0.3, 1.0)))}
    knobs = replace(knobs, is_old=True, faults=faults)
    if rng.random() < 0.6:
        return knobs
    faults.pop("membership", None)  # a lone server of 0.3.0 has nobody to refuse anything for
    return replace(
        knobs,
        servers=max(knobs.servers, 3),
        pioneers=2,
        is_old=rng.random() < 0.5,
        is_former=True,
    )


def draw_upgrade_from_0_4(rng: random.Random, knobs: Knobs) -> Knobs:
    """Return the same world, sometimes with a rolling upgrade from 0.4.0 and with rollbacks."""
    if rng.random() < 0.85 or knobs.oldest_level < levels.NEWEST or knobs.has_failures:
        return knobs
    faults = knobs.faults | {"update": int(UPDATE_EVERY * rng.choice((1, 3)))}
    return replace(knobs, starts_at_0_4=True, faults=faults)


def draw_copies(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which old copies of disks are put back; or are not."""
    if rng.random() < 0.85 or knobs.servers < 3 or knobs.is_old or knobs.is_former:
        return knobs
    return replace(knobs, faults=knobs.faults | {"old-copy": COPY_EVERY})


def draw_images(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which several machines may restart from disk images (see `images`)."""
    excluded = {"membership", "wipe", "damage", "old-copy", "corrupt", "update"}
    if rng.random() < 0.8 or knobs.servers < 2 or knobs.faults.keys() & excluded:
        return knobs
    if knobs.has_failures:
        return knobs  # an image does not record which commands its server has applied since
    return replace(knobs, faults=knobs.faults | {"images": IMAGES_EVERY})


def draw_tries(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which leaders are cut off and tried by who knows nothing of it; or are not.

    A stream of its own, as that of `draw_line`.
    """
    if rng.random() < 0.8:
        return knobs
    faults = knobs.faults | {"sever": int(SEVER_EVERY * rng.choice((0.4, 1.0, 2.0)))}
    return replace(knobs, tries=rng.choice((0.3, 0.9)), faults=faults)


def draw_comparisons(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which tables are compared, and some of them may become wrong; or are not.

    A stream of its own, as that of `draw_line`.
    """
    if rng.random() < 0.7:
        return knobs
    knobs = replace(knobs, compare_every_ms=1_500)
    if knobs.servers not in (3, 5) or knobs.faults.keys() & {
        "membership",
        "wipe",
        "damage",
        "old-copy",
    }:
        return knobs  # who has lost its data may get a wrong table from the leader
    return replace(
        knobs, faults=knobs.faults | {"corrupt": int(CORRUPT_EVERY * rng.choice((1, 3)))}
    )


def draw_failures(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which an unexpected error comes up in some commands; or does not.

    Who has lost its data, or is new, cannot say whether a command was ever applied.
    """
    lossy = {"membership", "wipe", "damage", "old-copy", "corrupt", "update"}
    if rng.random() < 0.8 or knobs.faults.keys() & lossy or knobs.is_old or knobs.is_former:
        return knobs
    return replace(knobs, has_failures=True)


def draw_line(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which clients wait in line and use every kind of lock; or do not.

    It is drawn from a stream of its own, so that the worlds in which they do not stay as they are.
    """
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


def draw_spent(rng: random.Random, knobs: Knobs) -> Knobs:
    """The same world, in which holds have numbers or a shortest time; or do not.

    Only servers that all know the newest feature level let them be asked for. A stream of its own, as that of
    `draw_line`.
    """
    if not knobs.has_lines or knobs.oldest_level < levels.NEWEST or rng.random() < 0.4:
        return knobs
    return replace(
        knobs,
        at_least=rng.choice((0.0, 0.2, 0.6)),
        kinds=rng.choice((("numbered",), ("numbered", *knobs.kinds), knobs.kinds)),
    )


def _draw_faults(rng: random.Random) -> dict[str, int]:
    """A few kinds, each at a rate of its own; sometimes none, sometimes all."""
    kinds = list(FAULTS)
    mood = rng.random()
    if mood < 0.05:
        chosen = []
    elif mood < 0.1:
        chosen = kinds
    else:
        chosen = [kind for kind in rng.sample(kinds, rng.choice((1, 2, 3, 5))) if kind]
    return {kind: int(FAULTS[kind] * rng.choice((0.4, 1.0, 1.0, 2.0))) for kind in chosen}
