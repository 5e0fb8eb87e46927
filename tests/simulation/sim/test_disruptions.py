"""Simulator runs with forwarding under disrupted links and leadership, and controls for the final checks."""

import pytest

from resplock import limits
from resplock.operations import Acquire, AcquireOptions, ClientId
from resplock.types import Index, NodeId, lock_name
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.scenarios import QUEUES, reach
from tests.simulation.sim.simulation import Simulation
from tests.simulation.sim.workloads import memory_limits

DISRUPTIONS = {"flap": 300 * MS, "election": 700 * MS, "partition": 2 * S, "transfer": 1 * S}


@pytest.mark.timeout(300)
def test_disrupted_clusters_produce_every_forwarding_outcome() -> None:
    knobs = QUEUES | {"faults": DISRUPTIONS, "faulty": 8 * S, "delay": 5 * MS, "tries": 0.5}
    reach(
        knobs,
        *("reply: Granted", "reply: InDoubt", "reply: NoLeader", "rejections without a log entry"),
        *("ForwardCommands", "ForwardQueries", "ForwardAdminRequest", "NotProposed", "flaps"),
    )
    reach(knobs | {"redirects": True, "faulty": 2 * S}, "reply: Moved")


@pytest.fixture
def converged(monkeypatch: pytest.MonkeyPatch) -> Simulation:
    for name, value in memory_limits.LIMITS.items():  # the checks recount the memory after the run
        monkeypatch.setattr(limits, name, value)
    simulation = Simulation(1, knobs=Knobs(faults={}, faulty=1 * S, healed=7 * S))
    assert simulation.run().violation == ""
    return simulation


@pytest.mark.fast
def test_extra_key_on_one_replica_fails_final_comparison(converged: Simulation) -> None:
    processes = converged.processes()
    canary.set_key(processes[0].node.table, name=lock_name(0, b"unknown to the clients"))
    with pytest.raises(Violation, match="snapshots differ"):
        converged.safety.check_equal(processes)


@pytest.mark.fast
def test_client_of_dead_process_fails_attachment_check(converged: Simulation) -> None:
    table = converged.processes()[0].node.table
    table.on_applied = None
    options = AcquireOptions(on_close=True, client=ClientId(NodeId("n2"), 99, 1))
    acquire = Acquire(lock_name(0, b"orphan"), b"me", options=options)
    table.apply(Index(10**6), table.clock_ms, [acquire])
    with pytest.raises(Violation, match="still attached"):
        converged.safety.check_no_dead_attachments(table)
