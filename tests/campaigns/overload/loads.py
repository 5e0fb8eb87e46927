"""The loads of the overload drill."""

import random
from collections.abc import Iterator
from typing import NamedTuple

INFLIGHT_BYTES_MAX = 128 << 20
"""The cap on a drill's requests and replies in flight. It is half of the memory at which a node disconnects
clients (docs/limits.md), so every load must be served.
"""
TLS_CONNECTIONS_MAX = 1000
"""The cap on TLS connections to each node. redis-benchmark opens all of its connections, and then completes
their handshakes one at a time. With a slow key exchange, such as P-384, it would not finish thousands of them
within the server's handshake timeout.
"""
_COMMAND_BYTES = 100
"""A generous size for a command and its reply, without the value."""
_DATA_BYTES = 4 << 20
LARGEST_VALUE_BYTES = (1 << 20) - 128
"""It leaves room for the rest of a command."""
_NODES = {"leader": 1, "followers": 2, "all": 3}


class Load(NamedTuple):
    """What the clients send, and to which nodes."""

    kind: str
    """A key of `generators.BENCHMARKS`, `pipe` for `redis-cli --pipe`, or `largest` for `value_flood`."""
    target: str
    """`leader`, `followers` or `all`."""
    connections: int
    """Connections to each of these nodes."""
    depth: int
    """The pipeline depth. `redis-cli --pipe` has none: it sends all of its commands without waiting."""
    value_bytes: int = 3
    tls: bool = False
    """Whether clients and peers use TLS, and clients need a password."""
    seconds: int = 0
    """How long the load lasts; 0 to send `requests` commands and wait for every reply."""

    def __str__(self) -> str:
        return (
            f"{self.kind} -c {self.connections} -P {self.depth} -d {self.value_bytes} on {self.target}"
            f"{' with TLS' if self.tls else ''}"
        )

    @property
    def inflight_commands(self) -> int:
        return _NODES[self.target] * self.connections * self.depth

    @property
    def inflight_bytes(self) -> int:
        return self.inflight_commands * (_COMMAND_BYTES + self.value_bytes)

    @property
    def keys(self) -> int:
        """The number of distinct keys, which keeps the data well below `maxmemory`."""
        return _DATA_BYTES // (1_000 + self.value_bytes)

    @property
    def requests(self) -> int:
        """The commands for each node: at least one full pipeline from every connection."""
        pipelines = self.connections * self.depth
        # The `default` kind sends this many for each of its 20 tests.
        wanted = 500 if self.kind == "default" else min(500 * pipelines, 10 * self.keys)
        # redis-benchmark sends whole pipelines. If it overshoots, and its progress timer fires just after the
        # last reply, it fails with "All clients disconnected".
        return max(pipelines, wanted - wanted % self.depth)


SLICE = (
    # Forwarded pipelines fill log entries exactly. These two last longer than the holders' TTL.
    Load("set", "followers", 50, 128, seconds=12),
    Load("set", "followers", 8, 1024, tls=True, seconds=12),
    # More commands than a node queues, and more bytes, in each direction, than a peer connection buffers.
    Load("set", "followers", 150, 1024),
    Load("set", "followers", 250, 4, 60_000),
    Load("get", "followers", 64, 16, 60_000),
    Load("pipe", "all", 2, 4096, tls=True),
)
"""The loads that CI runs."""

FIXED = (
    *SLICE,
    Load("set", "leader", 1, 4096),
    Load("set", "leader", 256, 4096),
    Load("set", "leader", 2000, 1, 60_000),
    Load("set", "all", 4000, 4),
    Load("get", "leader", 1500, 800),
    Load("get", "followers", 4000, 16),
    Load("lock", "leader", 4000, 64),
    Load("lock", "leader", TLS_CONNECTIONS_MAX, 256, tls=True),
    Load("lock", "followers", 150, 1024),
    Load("wait", "all", 1000, 4),
    Load("script", "all", 50, 1024),
    Load("default", "all", 50, 4),
    Load("default", "followers", 50, 128, tls=True),
    Load("pipe", "followers", 8, 128, 60_000),
    Load("largest", "all", 10, 4, LARGEST_VALUE_BYTES, seconds=30),
)
"""The loads of every full drill, which include both ends of each dimension."""

STEPS = tuple(
    Load(kind, "all", connections, depth, seconds=25)
    for kind, connections, depth in (
        ("set", 50, 128),
        ("set", 1000, 1024),
        ("set", 4000, 1024),
        ("set", 4000, 2048),
        ("script", 50, 1024),
        ("script", 1000, 256),
        ("script", 4000, 64),
        ("lock", 4000, 256),
        ("wait", 4000, 64),
    )
)
"""Rising loads for `--find-limit`. They exceed the cap: up to 1.1 GB of requests are in flight."""

_INFLIGHT_COMMANDS_MAX = {"default": 8_000, "wait": 50_000, "script": 200_000, "get": 400_000}
"""Lower caps for the slow kinds, so that one load does not take the time of the whole sample."""


def sample(seed: int) -> Iterator[Load]:
    """Yield random loads within the caps, without end."""
    rng = random.Random(seed)
    while True:
        kind = rng.choice(("set", "get", "lock", "wait", "script", "default", "pipe", "largest"))
        load = Load(
            kind,
            rng.choice(list(_NODES)),
            # Each connection of `pipe` is a process.
            rng.choice((1, 4, 16) if kind == "pipe" else (1, 8, 50, 256, 1000, 4000)),
            rng.choice((1, 4, 16, 128, 1024, 4096)),
            rng.choice((3, 1_000, 60_000)) if kind in ("set", "get", "pipe") else 3,
            tls=rng.random() < 0.5,
        )
        if kind == "largest":
            load = load._replace(value_bytes=LARGEST_VALUE_BYTES, seconds=12)
        if load.tls and load.connections > TLS_CONNECTIONS_MAX:
            continue
        commands_max = _INFLIGHT_COMMANDS_MAX.get(kind, 1_000_000)
        if load.inflight_bytes <= INFLIGHT_BYTES_MAX and load.inflight_commands <= commands_max:
            yield load
