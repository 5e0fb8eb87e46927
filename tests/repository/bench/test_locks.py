"""The comparison with redis-py's own locks runs, and shows a ratio for each kind."""

import argparse
import asyncio

import pytest

from bench.locks import LOCK_PAIRS, LockPair, measure_pair
from tests.framework.fixtures import make_server, server
from tests.framework.process import ServerProcess

__all__ = ["make_server", "server"]


@pytest.mark.e2e
@pytest.mark.parametrize("kind", LOCK_PAIRS, ids=["sync", "asyncio"])
@pytest.mark.parametrize("per_request", [False, True], ids=["one_client", "client_per_request"])
def test_benchmark_measures_both_locks_and_ratio(
    kind: LockPair, server: ServerProcess, per_request: bool
) -> None:
    options = argparse.Namespace(pairs=2, locks=5, pause=0)
    ours, theirs, ratio, commands = asyncio.run(
        measure_pair(kind, server.port, options, per_request=per_request)
    )
    assert commands.value == 2
    assert ours.value > 0
    assert theirs.value > 0
    assert ratio.value > 0
    assert ratio._replace(value=2.0).missed
