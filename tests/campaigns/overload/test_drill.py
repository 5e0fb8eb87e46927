"""The drill's loads stay within their cap, and each of its checks fails on a broken server."""

import asyncio
import os
import sys
from collections.abc import Callable
from itertools import islice
from pathlib import Path

import pytest

from resplock import levels, limits
from resplock.node.forwarder import Forwarder
from resplock.node.node import Node
from resplock.node.requests.query_window import QueryWindow
from resplock.server.engine import Engine
from resplock.server.peers.stream import Stream
from resplock.state.store import Store
from tests.campaigns.overload import drill, loads
from tests.campaigns.overload.loads import Load
from tests.framework.mutation import with_patches
from tests.unit.state.harness import new_table

_LEAKED: list[bytes] = []
_STALL_S = 5
"""Half of the time for which a follower waits for the leader's reply."""


def test_loads_stay_within_cap_and_cover_every_dimension() -> None:
    sample = list(islice(loads.sample(1), 300))
    assert max(load.inflight_bytes for load in (*loads.FIXED, *sample)) <= loads.INFLIGHT_BYTES_MAX
    with_tls = [load for load in (*loads.FIXED, *sample) if load.tls]
    assert max(load.connections for load in with_tls) == loads.TLS_CONNECTIONS_MAX
    for field in ("kind", "target", "tls"):
        assert {getattr(each, field) for each in loads.FIXED} == {
            getattr(each, field) for each in sample
        }
    assert {1, 4000} <= {load.connections for load in loads.FIXED}
    assert {1, 4096} <= {load.depth for load in loads.FIXED}


def test_requests_are_whole_pipelines() -> None:
    for load in (*loads.FIXED, *islice(loads.sample(1), 300)):
        assert load.requests % load.depth == 0, load


def test_only_key_budget_of_large_default_load_is_tolerated() -> None:
    error = "BUSY commands name more than 10000 keys at once"
    assert drill.is_documented(Load("default", "leader", 1001, 1), error)
    assert not drill.is_documented(Load("default", "leader", 1000, 1), error)
    assert not drill.is_documented(Load("set", "leader", 1001, 1), error)
    assert not drill.is_documented(Load("default", "leader", 1001, 1), "BUSY too many commands")


def exit_on_pipeline() -> None:
    submit = Engine.submit
    Engine.submit = lambda *call: os._exit(1) if len(call[2]) > 8 else submit(*call)


def short_queue() -> None:
    limits.PROPOSALS_QUEUED_MAX = 8


def early_expiry() -> None:
    deadline_after = Store.deadline_after
    Store.deadline_after = lambda store, ttl_ms: deadline_after(store, ttl_ms // 100)


def divergence() -> None:
    if "--node-id=n3" in sys.argv:
        deadline_after = Store.deadline_after
        Store.deadline_after = lambda store, ttl_ms: deadline_after(store, ttl_ms + 600_000)


def memory_leak() -> None:
    if "--node-id=n3" in sys.argv:
        _LEAKED.append(b"x" * (380 << 20))


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("mutant", "problem"),
    [
        (exit_on_pipeline, "exited"),
        (short_queue, "BUSY too many commands"),
        (early_expiry, "lost its lock"),
        (divergence, "not consistent"),
        (memory_leak, "MiB of memory"),
    ],
)
def test_broken_server_fails(mutant: Callable[[], None], problem: str, tmp_path: Path) -> None:
    setup = drill.Setup(is_noisy=True, through=with_patches(mutant))
    outcome = drill.run(Load("lock", "followers", 1, 16, seconds=1), setup, tmp_path)
    assert problem in "\n".join(outcome.problems)


def slow_followers() -> None:
    """Like followers with slow disks, lack the values, and stop reading after the first large replies.

    The followers keep forwarding queries meanwhile, so even a slow leader builds up a backlog.
    """
    add, empty = QueryWindow.add, new_table(levels.NEWEST)
    QueryWindow.add = lambda window, serial, queries, _: add(window, serial, queries, empty)
    data_received, on_results = Stream.data_received, Forwarder.on_results
    latest, has_stalled = None, False

    def remember_stream(stream: Stream, data: bytes) -> None:
        nonlocal latest
        latest = stream
        data_received(stream, data)

    def stall_once(forwarder: Forwarder, serial: int, results: list[object]) -> None:
        nonlocal has_stalled
        if len(results) > 1 and serial in forwarder.queries.messages and not has_stalled:
            has_stalled = True
            latest.pause()
            asyncio.get_running_loop().call_later(_STALL_S, latest.resume)
        on_results(forwarder, serial, results)

    Stream.data_received, Forwarder.on_results = remember_stream, stall_once


def congestion_is_ignored() -> None:
    Node.link_congested = lambda *_: None


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("mutants", [(), (congestion_is_ignored,)], ids=["correct", "mutant"])
def test_large_reads_on_lagging_followers_fit_into_links(
    mutants: tuple[Callable[[], None], ...], tmp_path: Path
) -> None:
    setup = drill.Setup(is_noisy=True, through=with_patches(slow_followers, *mutants))
    outcome = drill.run(Load("get", "followers", 100, 16, 60_000), setup, tmp_path)
    problems = [problem.split(" ", 1)[1] for problem in outcome.problems]
    assert problems == (["closed an overloaded peer link"] if mutants else [])
