"""A slice of the conformance suite for the Java SDK, and one lock that all languages share."""

import itertools
from collections import deque
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.clients.conformance import harness, servers
from tests.clients.conformance.clients import Client, build
from tests.clients.conformance.scenarios import SCENARIOS
from tests.clients.conformance.scenarios.steps import expect_held, finish, hold
from tests.clients.sdk import java_toolchain
from tests.clients.sdk.client_certificates import expect_certificate_change
from tests.framework.tiers import sampled

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900), java_toolchain.REQUIRED]

SLICE = ["delayed_acquire", "prompt_loss", "lost_replies", "mutual_tls", "close", "hung_leader"]
SLICE += ["wrong_host_name", "waiters_at_connection_limit", "hung_address"]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Client:
    return build("java", tmp_path_factory.mktemp("java"))


@pytest.mark.parametrize("name", sampled(SLICE, every=3, others=pytest.mark.slow))
def test_java_client_passes_scenario(name: str, client: Client) -> None:
    harness.run(SCENARIOS[name], [client])


@pytest.mark.slow
def test_new_client_certificate_replaces_resumed_session(client: Client, tmp_path: Path) -> None:
    expect_certificate_change(client, tmp_path)


@pytest.mark.slow
def test_four_languages_share_lock_over_tls_while_leaders_are_killed(
    client: Client, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The languages take turns. Each has a leader killed while it holds the lock, and at its release."""
    others = [build(name, tmp_path_factory.mktemp(name)) for name in ("python", "go", "typescript")]
    with ExitStack() as cleanup:
        started = cleanup.enter_context(servers.start(servers.Setup(nodes=3).secured()))
        trial = harness.Trial(client, started, cleanup)
        queue = deque([hold(trial, ttl_s=30)])
        for each in others:
            queue.append(trial.start(harness.Trial(each, started, cleanup).driver(), ttl_s=30))
            trial.wait_for_waiters(len(queue) - 1)

        for is_at_release, _ in itertools.product((False, True), range(len(queue))):
            holder, leader = queue.popleft(), started.cluster.leader()
            if not is_at_release:
                leader.kill9()
                started.cluster.restore()
                expect_held(trial, holder)
            assert all(each.token is None for each in queue), "two clients hold the lock"
            holder.end_work()
            if is_at_release:
                leader.kill9()
            holder.expect_done()
            assert queue[0].wait_until_started() > holder.token
            started.cluster.restore()
            expect_held(trial, queue[0])
            queue.append(trial.start(holder.driver, ttl_s=30))
            trial.wait_for_waiters(len(others))
        finish(*queue)
        trial.expect_free()
