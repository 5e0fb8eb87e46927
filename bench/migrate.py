"""Time `resplock migrate` from Redis to a new three-node cluster and back, including its startup."""

import argparse
import resource
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Sequence
from typing import NamedTuple

import redis

from bench.systems.cluster import Cluster
from bench.systems.servers import CHECKOUT, BenchError, Redis, Server, data_parent, stop_on_sigterm

_TTL_MS = 3_600_000
_FILL_KEYS = 100_000


class Cost(NamedTuple):
    elapsed_s: float
    command_cpu_s: float
    servers_cpu_s: float


def _cost_so_far(servers: Sequence[Server]) -> Cost:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    servers_cpu_s = sum(server.cpu_s() for server in servers)
    return Cost(time.monotonic(), usage.ru_utime + usage.ru_stime, servers_cpu_s)


def _migrate(source: Server, target: Server, servers: Sequence[Server], expected_keys: int) -> Cost:
    command = [sys.executable, "-m", "resplock", "migrate", "lock:*"]
    for flag, server in (("--from", source), ("--to", target)):
        command += [flag, f"redis://{server.host}:{server.port}"]
    before = _cost_so_far(servers)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    after = _cost_so_far(servers)
    with redis.Redis(target.host, target.port) as client:
        if done.returncode or client.dbsize() != expected_keys:
            raise BenchError(f"the migration is incomplete: {done.stderr}")
    return Cost(*(end - start for start, end in zip(before, after, strict=True)))


def _add_other_keys(client: redis.Redis, count: int) -> None:
    script = "for i = ARGV[1], ARGV[2] do redis.call('SET', 'cache:' .. i, 1) end"
    for start in range(0, count, _FILL_KEYS):
        client.eval(script, 0, start + 1, min(start + _FILL_KEYS, count))


def measure(locks: int, *, as_hashes: bool, other_keys: int) -> tuple[Cost, Cost]:
    """Return the costs of the copy to resplock and of the copy back."""
    with (
        Redis(data_parent()) as old,
        Cluster(data_parent(), 3) as cluster,
        redis.Redis(old.host, old.port, socket_timeout=60) as client,
    ):
        _add_other_keys(client, other_keys)
        pipeline = client.pipeline(transaction=False)
        for number in range(locks):
            name, owner = f"lock:{number}", uuid.uuid4().hex
            if as_hashes:
                pipeline.hset(name, owner, "1")
                pipeline.pexpire(name, _TTL_MS)
            else:
                pipeline.set(name, owner, px=_TTL_MS)
        pipeline.execute()
        servers = [old, *cluster.nodes]
        there = _migrate(old, cluster.leader(), servers, locks)
        client.flushall()
        _add_other_keys(client, other_keys)
        return there, _migrate(cluster.leader(), old, servers, locks + other_keys)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=100_000)
    parser.add_argument("--other-keys", type=int, default=0, help="unrelated keys in Redis")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    stop_on_sigterm()
    print(f"{CHECKOUT.version()}; {options.locks:,} locks; ", end="")
    print(f"{options.other_keys:,} other keys; medians of {options.runs} runs\n")
    print("| Locks | Target | Elapsed | CPU time of the command | CPU time of all servers |")
    print("| --- | --- | ---: | ---: | ---: |")
    for label, as_hashes in (("Strings (redis-py)", False), ("Hashes (Redisson)", True)):
        runs = [
            measure(options.locks, as_hashes=as_hashes, other_keys=options.other_keys)
            for _ in range(options.runs)
        ]
        for target, costs in zip(("resplock", "Redis"), zip(*runs, strict=True), strict=True):
            cells = [f"{statistics.median(column):.1f} s" for column in zip(*costs, strict=True)]
            print(f"| {label} | {target} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
