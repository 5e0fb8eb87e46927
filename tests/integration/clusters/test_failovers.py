"""Clients of the other nodes do not notice that the leader is killed: no error reaches them, and their
locks change hands again within a second.

RESPLOCK_FAILOVER_ROUNDS makes a campaign for redis-py, ioredis, go-redis and Predis; -rP shows how it went:

    RESPLOCK_FAILOVER_ROUNDS=100 pytest tests/integration/clusters/test_failovers.py -rP
"""

import os
import sys

import pytest

from tests.clients.compat.failovers import LIBRARIES, MODE, REDIS_PY, failovers
from tests.clients.compat.running import Runner
from tests.clients.compat.servers import Servers
from tests.clients.compat.suite import PASSED, Suite

pytestmark = pytest.mark.slow

ROUNDS = int(os.environ.get("RESPLOCK_FAILOVER_ROUNDS", "0"))
STALL_MAX_S = 1.0 if ROUNDS else 4.0
"""How long a lock may stand still; a machine that runs all tests has much else to do. One whose holder was
not told of it stands still for 5 s, its TTL."""


@pytest.mark.timeout(180 + 20 * ROUNDS)
@pytest.mark.parametrize(
    "suite", LIBRARIES if ROUNDS else [REDIS_PY], ids=lambda suite: suite.library
)
def test_clients_on_followers_see_no_error_when_leader_is_killed(suite: Suite) -> None:
    with Servers() as servers:
        outcome = Runner(servers).run(failovers(suite, ROUNDS or 2, STALL_MAX_S), MODE)
    if outcome.not_run:
        pytest.skip(outcome.not_run)
    for case in outcome.cases:
        sys.stdout.write(f"{suite.library}: {case.name}: {case.reason}\n")
    assert {case.outcome for case in outcome.cases} == {PASSED}
