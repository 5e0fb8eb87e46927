"""Scripted situations that the simulator's checkers must judge correctly, independent of any seed."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from resplock import limits
from resplock.operations import (
    Acquire,
    Copy,
    Eval,
    Exec,
    ExpireOverdue,
    GetString,
    InDoubt,
    LoggedQuery,
    Rename,
    SetString,
)
from resplock.raft.messages import AppendRequest
from resplock.script import script_sha1
from resplock.types import lock_name
from tests.simulation.sim.checkers.attribution import AttributionChecker
from tests.simulation.sim.checkers.linearizable import Step, is_linearizable
from tests.simulation.sim.checkers.model_check import ModelChecker
from tests.simulation.sim.environment.faults import Operator
from tests.simulation.sim.environment.world import S, Violation
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.scripted_log import ScriptedLog
from tests.simulation.sim.simulation import Simulation
from tests.simulation.sim.swarm import REORDERED_INFLIGHT_MAX, draw_basics
from tests.simulation.sim.workloads.acquire_options import wait_us
from tests.unit.raft.cluster import Cluster
from tests.unit.state.harness import A, B
from tests.unit.state.string_model import RELEASE

pytestmark = pytest.mark.fast


def log_in_which_c2_copies():
    log = ScriptedLog(AttributionChecker(lambda _: b"c2").check)
    log.apply(b"c1", Acquire(A, b"c1", 1_000))
    return log


@pytest.mark.parametrize("step", [Rename((A, B)), Copy((A, B))])
class TestAttributionOfCopiedHold:
    def test_copy_is_attributed_to_caller_until_owner_renews(self, step):
        log = log_in_which_c2_copies()
        log.apply(b"c2", Exec((LoggedQuery(GetString(A)), step)))
        log.apply(b"c3", Acquire(B, b"c3", 1_000))
        log.apply(b"c1", Acquire(B, b"c1", 1_000))
        with pytest.raises(Violation, match=r"I22: .* names b'c2' instead of b'c1'"):
            log.apply(b"c2", Acquire(B, b"c1", 1_000))

    def test_naming_the_owner_instead_of_the_caller_is_a_violation(self, step):
        log = log_in_which_c2_copies()
        with pytest.raises(Violation, match=r"I22: .* names b'c1' instead of b'c2'"):
            log.apply(b"c1", Exec((LoggedQuery(GetString(A)), step)))


@pytest.mark.parametrize("is_loaded", [False, True])
def test_unknown_script_expires_its_overdue_keys_too(monkeypatch, is_loaded):
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 1)
    log = ScriptedLog(ModelChecker([A, B], has_others=False).check_entry)
    if is_loaded:
        log.apply(b"c1", Eval(RELEASE, (A,), (b"v1",)))
    log.apply(b"c1", SetString(A, b"v1", 10))
    log.apply(b"c1", SetString(B, b"v2", 20))
    log.apply(b"c1", Eval(script_sha1(RELEASE), (B,), (b"v2",), by_sha=True), stamp_ms=100)
    assert log.table.locks.get(B) is None


def test_model_applies_expire_overdue_with_unknown_keys(monkeypatch):
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 1)
    log = ScriptedLog(ModelChecker([A, B], has_others=True).check_entry)
    log.apply(b"c1", SetString(A, b"v1", 10))
    log.apply(b"c1", SetString(B, b"v2", 20))
    log.apply(b"", ExpireOverdue((lock_name(0, b"other"), B)), stamp_ms=100)
    assert log.table.locks.get(B) is None


def test_hold_may_outlive_its_client_only_while_the_cluster_is_stuck():
    simulation = Simulation(1, knobs=Knobs(waits=0.5, on_close=1.0))
    assert simulation.run(2 * S).violation == ""
    safety, world = simulation.safety, simulation.world
    tied = next(hold for hold in safety.locks.model.holds if hold.client)
    simulation.connections[tied.client].closed_at = world.now
    world.now = safety.degraded_until = 10 * S
    safety.check_no_leaks()
    world.now = 20 * S
    with pytest.raises(Violation, match=r"H9: .* outlives its client"):
        safety.check_no_leaks()


def test_process_that_resumes_during_inline_sync_handles_events_in_order():
    simulation = Simulation(1, knobs=Knobs())
    assert simulation.run(2 * S).violation == ""
    process, handled = simulation.processes()[0], []
    while not process.is_blocked:
        simulation.world.run(simulation.world.now + 50)
    process.suspend()
    process.call(handled.append, "first")
    process.resume()
    process.call(handled.append, "second")
    simulation.world.run(simulation.world.now + S)
    assert handled == ["first", "second"]


def test_running_snapshot_transfer_is_not_superseded():
    lines = []
    simulation = Simulation(1, lines.append, Knobs(snapshot_entries=20))
    assert simulation.run(3 * S).violation == ""
    leader, follower, _ = sorted(simulation.processes(), key=lambda each: not each.core.is_leader)
    lines.clear()
    for _ in range(2):
        simulation.transfers.start(leader, follower.id)
        simulation.transfers.start(leader, follower.id)
        simulation.world.run(simulation.world.now + 1 * S)
    assert sum("its snapshot at" in line for line in lines) == 2


@pytest.mark.parametrize(
    ("reorders", "lag", "is_excused"), [(True, 500, True), (True, 0, False), (False, 500, False)]
)
def test_liveness_check_allows_late_wait_only_if_reordering_causes_lag(reorders, lag, is_excused):
    simulation = Simulation(1, knobs=Knobs(waits=1.0, reorders=reorders, append_bytes_max=400))
    assert simulation.run(2 * S).violation == ""
    call = next(call for call in simulation.history.calls if wait_us(call.command))
    call.result = InDoubt()
    index, *rest = simulation.safety.high_commit
    simulation.safety.high_commit = (index + lag, *rest)
    assert simulation._is_excused(call) is is_excused


@pytest.mark.parametrize(("received_at", "is_excused"), [(9, False), (15, True), (21, False)])
def test_liveness_check_allows_in_doubt_wait_only_if_snapshot_overlaps_it(received_at, is_excused):
    simulation = Simulation(1, knobs=Knobs(waits=1.0))
    assert simulation.run(2 * S).violation == ""
    call = next(call for call in simulation.history.calls if wait_us(call.command))
    call.invoked, call.returned, call.result = 10, 20, InDoubt()
    process = simulation.connections[call.command.options.client].process
    process.snapshots_received_at = [received_at]
    assert simulation._is_excused(call) is is_excused


@pytest.mark.parametrize(
    ("reorders", "append_bytes_max", "lag", "is_excused"),
    [
        (True, 400, 500, True),
        (True, 400, 0, False),
        (False, 400, 500, False),
        (True, 4 << 20, 500, False),
    ],
)
def test_liveness_check_allows_late_promotion_only_if_reordering_causes_lag(
    monkeypatch, reorders, append_bytes_max, lag, is_excused
):
    simulation = Simulation(1, knobs=Knobs(reorders=reorders, append_bytes_max=append_bytes_max))
    leader = SimpleNamespace(
        is_leader=True,
        last_index=1_000,
        progress={"n2": SimpleNamespace(match_index=1_000 - lag)},
        configuration=SimpleNamespace(learners=[SimpleNamespace(id="n2")]),
    )
    monkeypatch.setattr(simulation, "processes", lambda: [SimpleNamespace(core=leader)])
    assert simulation._is_window_too_small() is is_excused


class TestLearnerBehindTinyWindow:
    """The leader sends the learner one entry at a time, while the clients write."""

    def simulation(self):
        knobs = Knobs(
            servers=1, append_bytes_max=1, inflight_messages_max=1, election_timeout_ms=1_000
        )
        simulation = Simulation(
            1,
            knobs=replace(
                knobs, operations_per_s=60, snapshot_entries=10**6, faulty=6 * S, healed=8 * S
            ),
        )
        simulation.world.after(5 * S, simulation.operator.add)
        return simulation

    def test_learner_is_promoted_while_clients_write(self, monkeypatch):
        """Appends to a learner are not deferred to the next tick, so this run needs no exception."""
        monkeypatch.setattr(Simulation, "_is_window_too_small", lambda _: False)
        simulation = self.simulation()
        assert simulation.run().violation == ""
        assert all(len(each.core.configuration.voters) == 2 for each in simulation.processes())

    @pytest.mark.slow
    def test_learner_that_is_never_promoted_is_violation(self, monkeypatch):
        monkeypatch.setattr(Operator, "is_busy", True)
        assert "the membership is not" in self.simulation().run().violation
        monkeypatch.setattr(Simulation, "_is_window_too_small", lambda _: True)
        assert "do not converge" in self.simulation().run().violation


def test_knobs_limit_window_for_reordered_tiny_appends():
    worlds = [draw_basics(seed) for seed in range(300)]
    windows = {k.inflight_messages_max for k in worlds if k.reorders and k.append_bytes_max <= 400}
    assert max(windows) == REORDERED_INFLIGHT_MAX
    assert any(k.reorders and k.inflight_messages_max > REORDERED_INFLIGHT_MAX for k in worlds)


def appends_to_catch_up(entries, window, reorder):
    """Return how many single-entry appends a follower is sent until it has caught up."""
    cluster = Cluster(3, append_bytes_max=1, inflight_messages_max=window)
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    for _ in range(entries):
        cluster.commit("n1")
    cluster.heal()
    cluster.sent.clear()
    cluster.reorder = reorder
    while cluster.core("n3").last_index < leader.last_index:
        cluster.tick("n1")
        cluster.settle()
    return len(cluster.sent_messages(AppendRequest, to_id="n3"))


def test_only_reordering_makes_the_leader_resend_its_window():
    """The reason for REORDERED_INFLIGHT_MAX: the resends are finite, and absent on an ordered link."""
    assert appends_to_catch_up(60, window=256, reorder=0.0) < 65
    large = appends_to_catch_up(60, window=256, reorder=1.0)
    small = appends_to_catch_up(60, window=REORDERED_INFLIGHT_MAX, reorder=1.0)
    assert large > 1_000
    assert large > 2 * small


@pytest.mark.parametrize("is_granted_again", [True, False])
def test_request_can_be_lost_although_its_owner_holds_the_lock_again(is_granted_again):
    """SET does not return the token of its grant, but that token must be above the lost one."""
    steps = [Step("acquire", 0, 1, b"me", request=b"r", reply=("granted", 7))]
    if is_granted_again:
        steps += [Step("expire", 2, 3, b"me", 7), Step("set", 4, 5, b"me", reply=("set",))]
    steps.append(Step("acquire", 6, 7, b"me", request=b"r", reply=("lost", 7)))
    assert is_linearizable(steps) is is_granted_again
