"""Measure PING latency during commands, scripts and transactions on keys with 10,000 elements.

The server rejects some of these workloads for exceeding a limit. They are included because reaching
the limit also takes time.
"""

from collections.abc import Iterator
from functools import partial

from bench.clients.client import Client, encode
from bench.measurements.large import measure_stalls
from bench.output.results import Measurement
from bench.systems.cluster import Cluster

type Commands = list[tuple[str, ...]]

PING_MS_MAX = 250.0
"""The bound for `--check`. The pipeline of SPOP commands, which returns 600,000 members, comes closest."""
_ELEMENTS = 10_000
_BATCH_SIZE = 500
_SETS = [f"large:set:{number}" for number in range(60)]
_SORTED_SETS = [f"large:zset:{number}" for number in range(30)]
_ADD = "for i = 1, 10000 do redis.call('ZADD', KEYS[1], i, i) end"
_SHIFT = """
for _, member in ipairs(redis.call('ZRANGE', KEYS[1], 0, 1999)) do
    redis.call('ZINCRBY', KEYS[1], -5, member)
end
"""
_OTHERS = [f"large:other:{number}" for number in range(1_000)]
_POPS: Commands = [("SPOP", name, str(_ELEMENTS - 1)) for name in _SETS]
_WORKLOADS: dict[str, Commands] = {
    "a script that adds members until it hits a limit": [("EVAL", _ADD, "1", _SORTED_SETS[0])],
    "the same with 1,001 keys": [("EVAL", _ADD, "1001", _SORTED_SETS[0], *_OTHERS)],
    "8 such scripts in one pipeline": [("EVAL", _ADD, "1", _SORTED_SETS[0])] * 8,
    "8 scripts that change 2,000 scores": [("EVAL", _SHIFT, "1", _SORTED_SETS[0])] * 8,
    "60 SPOP in one transaction": [("MULTI",), *_POPS, ("EXEC",)],
    "60 SPOP in one pipeline": _POPS,
    "30 ZREMRANGEBYRANK in one pipeline": [
        ("ZREMRANGEBYRANK", name, "0", str(_ELEMENTS - 2)) for name in _SORTED_SETS
    ],
}


def measure_elements(cluster: Cluster) -> Iterator[Measurement]:
    """Run each workload once while probing the leader."""
    with Client(cluster.leader().connect()) as client:
        for what, commands in _WORKLOADS.items():
            _fill(client)
            cluster.wait_until_healthy()
            yield from measure_stalls(cluster, what, partial(_send, client, commands), PING_MS_MAX)


def _fill(client: Client) -> None:
    """Fill every key to 10,000 elements, restoring those that earlier workloads removed."""
    members = [str(number) for number in range(_ELEMENTS)]
    for begin in range(0, _ELEMENTS, _BATCH_SIZE):
        some = members[begin : begin + _BATCH_SIZE]
        scored = [word for member in some for word in (member, member)]
        _send(client, [("SADD", name, *some) for name in _SETS])
        _send(client, [("ZADD", name, *scored) for name in _SORTED_SETS])


def _send(client: Client, commands: Commands) -> None:
    """Send commands as one pipeline and discard the replies, including errors."""
    client.connection.sendall(b"".join([encode(*command) for command in commands]))
    for _ in commands:
        client.read()
