"""Measure PING latency while the server processes one large piece of work.

KEEPALIVE    one owner renews all of its locks with a single command
pipeline     one client sends many LOCK.ENQUEUE commands before it reads a reply
subscribers  many subscribers are notified of every acquire
"""

import time
from collections.abc import Callable, Iterator

from bench.clients.client import Client, encode
from bench.clients.probe_runner import Probe
from bench.clients.subscribers import listening
from bench.output.results import Measurement
from bench.output.terminal import progress
from bench.systems.cluster import Cluster

PING_MS_MAX = 75.0
_TTL_MS = 3_600_000
_QUEUES = 20
_NOTIFIED_LOCKS = 1_000


def measure_large(
    cluster: Cluster, holds: int, waiters: int, subscribers: int
) -> Iterator[Measurement]:
    """Run each workload once while probing the leader."""
    leader = cluster.leader()
    with Client(leader.connect()) as client:
        for held in client.hold(((f"large:{number}", "me") for number in range(holds)), _TTL_MS):
            if held % 10_000 == 0:
                progress(f"{held:,} of {holds:,} locks")
        cluster.wait_until_healthy()

        def ask_for_places() -> None:
            asked = [
                encode("LOCK.ENQUEUE", f"large:{number % _QUEUES}", f"waiter-{number}")
                for number in range(waiters)
            ]
            for _ in client.pipeline([asked]):
                pass

        def take_locks() -> None:
            for _ in client.hold(
                ((f"told:{number}", "me") for number in range(_NOTIFIED_LOCKS)), _TTL_MS
            ):
                pass

        yield from measure_stalls(
            cluster, f"KEEPALIVE of {holds:,} locks", lambda: client.call("LOCK.KEEPALIVE", "me")
        )
        yield from measure_stalls(
            cluster, f"{waiters:,} LOCK.ENQUEUE in one pipeline", ask_for_places
        )
        with listening(leader, [("PSUBSCRIBE", "__lock__:*")] * subscribers):
            what = f"{_NOTIFIED_LOCKS:,} acquires, each notifying {subscribers:,} subscribers"
            yield from measure_stalls(cluster, what, take_locks)


def measure_stalls(
    cluster: Cluster, what: str, work: Callable[[], object], ping_ms_max: float = PING_MS_MAX
) -> Iterator[Measurement]:
    """Run `work`, and report its duration, the longest PING on the leader, and the number of elections."""
    progress(what)
    terms = cluster.terms()
    with Probe(cluster.leader()) as probe:
        probe.start()
        began_s = time.perf_counter()
        work()
        took_s = time.perf_counter() - began_s
    progress("")
    yield Measurement(what, took_s, "s")
    yield Measurement("  max PING latency on the leader", probe.result.max_ms, "ms", ping_ms_max)
    elections = max(cluster.terms().values()) - max(terms.values())
    yield Measurement("  elections", elections, "", 0, 0)
