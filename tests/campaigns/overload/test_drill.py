"""The drill's loads stay within their cap, and each of its checks fails on a broken server."""

from collections.abc import Callable
from itertools import islice
from pathlib import Path

import pytest

from tests.campaigns.overload import drill, loads, mutants
from tests.campaigns.overload.loads import Load
from tests.framework.mutation import with_patches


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


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    ("mutant", "problem"),
    [
        (mutants.exit_on_pipeline, "exited"),
        (mutants.short_queue, "BUSY too many commands"),
        (mutants.early_expiry, "lost its lock"),
        (mutants.divergence, "not consistent"),
        (mutants.memory_leak, "MiB of memory"),
    ],
)
def test_broken_server_fails(mutant: Callable[[], None], problem: str, tmp_path: Path) -> None:
    setup = drill.Setup(is_noisy=True, through=with_patches(mutant))
    outcome = drill.run(Load("lock", "followers", 1, 16, seconds=1), setup, tmp_path)
    assert problem in "\n".join(outcome.problems)


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    "patches", [(), (mutants.congestion_is_ignored,)], ids=["correct", "mutant"]
)
def test_large_reads_on_lagging_followers_fit_into_links(
    patches: tuple[Callable[[], None], ...], tmp_path: Path
) -> None:
    setup = drill.Setup(is_noisy=True, through=with_patches(mutants.slow_followers, *patches))
    outcome = drill.run(Load("get", "followers", 100, 16, 60_000), setup, tmp_path)
    problems = [problem.split(" ", 1)[1] for problem in outcome.problems]
    assert problems == (["closed an overloaded peer link"] if patches else [])
