"""The simulator on fixed seeds, and checks that its runs cover what its invariants are about."""

import os
import re
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import pytest

from resplock import levels
from resplock.node.requests.backlog import RULES_CHANGED
from resplock.operations import Eval, ScriptReply
from resplock.types import LockName
from tests.framework.tiers import sampled
from tests.simulation.sim import campaign
from tests.simulation.sim.checkers.elements import script_reply
from tests.simulation.sim.environment.world import MS, S, World
from tests.simulation.sim.knobs import FAULTS, Knobs, draw, draw_all
from tests.simulation.sim.mutants.feature_levels import STORED
from tests.simulation.sim.mutants.late_requests import MIXED_OPTIONS
from tests.simulation.sim.mutants.leader_priority import CRASH_LOOP
from tests.simulation.sim.mutants.long_lists import LONG_LISTS
from tests.simulation.sim.mutants.memory_limits import MEMORY
from tests.simulation.sim.mutants.mutation import (
    ACL_USERS,
    LIBRARIES,
    PAUSES,
    QUEUES,
    STRINGS,
    USERS_FILES,
    WORKERS,
)
from tests.simulation.sim.mutants.stale_disks import IMAGES
from tests.simulation.sim.simulation import Report, Simulation, simulate
from tests.simulation.sim.workloads.library_scripts import NAMES, is_success

pytestmark = pytest.mark.timeout(300)

SLICE = (1, 2, 3, 4, 6, 7, 8, 10, 12, 70560)
"""Seeds that cost little: `make sim` has all. In the last one a client renames a key whose value is the owner
of another one's lock."""


@pytest.mark.parametrize("seed", sampled(SLICE, every=4, others=pytest.mark.slow))
def test_seed_violates_no_invariant(seed: int) -> None:
    report = Simulation(seed).run()
    assert report.violation == ""
    assert report.answered > 100, "clients were served"
    assert report.undecided == 0


@pytest.mark.slow
def test_operator_can_trust_diverged_leader_that_has_no_successor() -> None:
    """One follower is wiped, and the other needs a snapshot, which a diverged leader does not send."""
    assert simulate(156300290).violation == ""


@pytest.mark.slow
def test_node_connects_to_leader_whose_removal_is_only_in_its_own_log() -> None:
    """The old leader logs the removal just before a blackout, and the removed node wins the election."""
    assert simulate(135771498).violation == ""


@pytest.mark.slow
def test_node_that_lacks_user_change_may_close_onclose_connection_during_call() -> None:
    """The node gets one entry per append, never reaches the user change, and so cannot forward."""
    assert simulate(771230023).violation == ""


@pytest.mark.slow
def test_node_may_close_former_connection_of_onclose_hold_during_wait() -> None:
    """A second connection takes over the hold and closes, while the first one waits for another lock."""
    assert simulate(881000611).violation == ""


@pytest.mark.slow
def test_item_may_be_lost_if_its_entry_also_presumes_its_node_dead() -> None:
    assert simulate(123436024).violation == ""


@pytest.mark.slow
def test_waiter_may_get_in_doubt_from_node_that_catches_up_through_tiny_window() -> None:
    """A wiped node gets 1,600 bytes per tick, and is still 1,000 log indexes behind after 30 seconds."""
    assert Simulation(229194464277).run().violation == ""


def test_priority_waiter_may_join_cycle_that_grant_closed() -> None:
    assert Simulation(229194464311).run().violation == ""


def test_overdue_timeouts_precede_script_that_never_reads_their_key() -> None:
    assert Simulation(948464850076).run().violation == ""


@pytest.mark.slow
def test_status_login_waits_until_users_include_refilled_log() -> None:
    """A node has lost a user change with its last entry, and gets the entry again between two polls."""
    assert Simulation(206699791992).run().violation == ""


def test_lost_vote_fault_waits_for_report_of_lost_term() -> None:
    """The voter was restored from an image before, and starts with the candidate's report from that time."""
    assert Simulation(751098462701).run(25 * S).violation == ""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(902611000028, id="all disks are slow, and the links had reordered votes"),
        pytest.param(902611000064, id="four servers need a slow voter"),
        pytest.param(902611000276, id="the follower applied a command that the leader cannot"),
    ],
)
def test_liveness_limits_and_operator_follow_docs(seed: int) -> None:
    assert simulate(seed).violation == ""


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_truncated_user_change_keeps_reply_order() -> None:
    assert simulate(144951237).violation == ""


@pytest.mark.slow
def test_evicted_request_id_may_be_granted_again() -> None:
    assert simulate(144951456).violation == ""


@pytest.mark.slow
def test_wait_may_be_in_doubt_if_snapshot_skips_its_end() -> None:
    """The leader retains only 750 bytes of log, so followers need snapshots even in the healed cluster."""
    assert simulate(144951461).violation == ""


@pytest.mark.slow
def test_rivals_on_slow_disks_stop_splitting_votes() -> None:
    assert simulate(2519649).violation == ""


@pytest.mark.slow
def test_restarted_leader_may_yield_when_all_disks_slow_down() -> None:
    assert simulate(25824987).violation == ""


@pytest.mark.slow
def test_leader_that_syncs_continuously_has_recovered_from_stall() -> None:
    assert simulate(9704000521).violation == ""


def test_rebuild_keeps_reply_order_for_acl_user() -> None:
    assert Simulation(9740000254).run(2 * S).violation == ""


def test_deposed_leader_keeps_reply_order_for_acl_user() -> None:
    """An overwritten batch is returned together with a later one that was rejected for lack of a leader."""
    simulation = Simulation(121738618748)
    assert simulation.run(8 * S).violation == ""
    rejected = [
        it for it in simulation.rules.calls if str(it.reply).startswith(("BUSY", "CLUSTERDOWN"))
    ]
    assert [call for call in rejected if call.outcome] == []


@pytest.mark.slow
def test_new_leader_with_full_backlog_does_not_return_commands_of_peers() -> None:
    assert simulate(51140654).violation == ""


@pytest.mark.slow
def test_login_ends_if_snapshot_skips_deletion_of_recreated_user() -> None:
    assert simulate(128921189).violation == ""


def test_script_load_may_get_busy_after_backlog_of_scripts() -> None:
    assert Simulation(121738618925).run(11 * S).violation == ""


@pytest.mark.slow
def test_operator_trusts_diverged_node_that_is_left_as_only_voter() -> None:
    assert Simulation(121738618680).run().violation == ""


@pytest.mark.slow
def test_resync_follows_catch_up_of_slow_replica() -> None:
    assert Simulation(121738618893).run().violation == ""


@pytest.mark.slow
def test_busy_script_sets_no_key() -> None:
    assert Simulation(704216441781).run().violation == ""


@pytest.mark.slow
def test_overdue_expiry_precedes_multi_key_command_that_gets_oom() -> None:
    assert Simulation(123404188110).run().violation == ""


@pytest.mark.slow
def test_waiting_clients_cover_every_wait_outcome() -> None:
    """An invariant proves nothing about outcomes that never occur."""
    wanted = {
        "Acquire", "AcquireAll", "Cancel", "Disconnect", "NodeGone", "Unblock",
        "Blocked", "Cancelled", "Deadlock", "Lost", "NotWaiting", "Queued", "Rejected",
        "ended: Granted", "ended: TimedOut", "ended: cancelled", "ended: disconnected",
        "ended: replaced", "ended: unblocked",
        "acquired", "broken", "cancelled", "expired", "queued", "renewed",
        "released ", "released disconnected",
    }  # fmt: skip
    met: Counter[str] = Counter()
    for seed, faults in enumerate(10 * (PAUSES, {"kill": 1500 * MS}, {"transfer": 1 * S}), 16):
        world = QUEUES | {"disturbs": 0.6, "requests": 0.9, "delay": 5 * MS}
        knobs = replace(draw(World(seed).rng("knobs")), **world | {"faults": faults})
        report = Simulation(seed, knobs=knobs).run()
        assert report.violation == ""
        met += report.coverage
        # A change to the code shifts the runs, so a rare outcome may need more seeds.
        if wanted <= set(met) and met["ended: Granted"] > 100:
            break
    assert wanted - set(met) == set()
    assert met["ended: Granted"] > 100


@pytest.mark.slow
def test_string_clients_cover_key_and_script_operations() -> None:
    met: Counter[str] = Counter()
    for seed, faults in enumerate(({"kill": 1500 * MS}, {"transfer": 1 * S}, PAUSES), 1):
        world = {**STRINGS, "faults": faults}
        report = Simulation(seed, knobs=replace(draw(World(seed).rng("knobs")), **world)).run()
        assert report.violation == ""
        met += report.coverage
    wanted = {
        "Del", "DelEx", "Eval", "Expire", "ScriptFlush", "GetDel", "ScriptLoad",
        "Exec", "MSet", "SetString", "Watch", "WrongType",
        "ended: Granted", "ended: replaced", "expired", "deleted", "deleted replaced", "renewed",
    }  # fmt: skip
    assert wanted - set(met) == set()
    assert met["SetString"] > 200
    assert met["Eval"] > 80


def test_lock_transactions_cover_every_step_and_rollback() -> None:
    world = MIXED_OPTIONS | {"lock_transactions": 0.5, "faulty": 5 * S, "healed": 5 * S}
    simulation = Simulation(
        7, knobs=Knobs(**world, small_limits={"ONCLOSE_CLIENTS_PER_SHARED_HOLD": 1})
    )
    report = simulation.run()
    assert (report.violation, report.undecided) == ("", 0)
    steps = [call for call in simulation.history.calls if call.first_step is not None]
    wanted = {"Granted", "Held", "Renewed", "KeepAliveResult", "Released", "Cancelled"}
    assert wanted <= {type(call.result).__name__ for call in steps}
    assert any("discarded" in str(call.result) for call in steps)


@pytest.mark.parametrize("level", [levels.FIRST, levels.RELEASE_0_5, levels.RELEASE_0_9])
@pytest.mark.parametrize("servers", [1, 3, 5])
def test_stored_logs_rise_to_floor_under_faults(servers: int, level: int) -> None:
    world = STORED | {"servers": servers, "stored_level": level, "faulty": 4 * S, "healed": 7 * S}
    report = Simulation(level, knobs=Knobs(**world)).run()
    assert report.violation == ""
    assert report.coverage["raises to the floor"] > 0


def test_long_list_survives_restarts() -> None:
    knobs = replace(
        draw(World(6).rng("knobs")), **LONG_LISTS, healed=10 * S, compare_every_ms=1_500
    )
    report = Simulation(6, knobs=knobs).run()
    assert report.violation == ""
    wanted = {"list full", "long list restored"}
    assert wanted - set(report.coverage) == set()


@pytest.mark.slow
def test_blocking_pop_clients_cover_every_outcome() -> None:
    met: Counter[str] = Counter()
    for seed in range(1, 4):
        knobs = replace(draw(World(seed).rng("knobs")), **WORKERS)
        report = Simulation(seed, knobs=knobs).run()
        assert report.violation == ""
        met += report.coverage
    wanted = {
        "ListPush", "ZAdd", "BlockingPop", "ReportDeliveries", "Disconnect", "NodeGone", "Unblock",
        "Blocked", "BlockingPopResult", "ItemOffered",
        "ended: BlockingPopResult", "ended: NullArray", "ended: disconnected", "ended: unblocked",
    }  # fmt: skip
    assert wanted - set(met) == set()
    assert met["ItemOffered"] > 100


@pytest.mark.slow
def test_library_scripts_cover_success_rejection_and_retry() -> None:
    done, refused = set(), set()
    latches: Counter[LockName] = Counter()
    for seed in (1, 2):
        simulation = Simulation(seed, knobs=replace(draw(World(seed).rng("knobs")), **LIBRARIES))
        assert simulation.run().violation == ""
        for call in simulation.libraries.made:
            if isinstance(call.command, Eval) and isinstance(call.result, ScriptReply):
                script = call.command.script
                (done if is_success(script, script_reply(call.result)) else refused).add(script)
                latches.update(call.command.names[2:])
    assert done == refused == NAMES.keys()
    assert max(latches.values()) > 1


@pytest.mark.fast
def test_acl_changes_cover_stale_checks_and_script_denials() -> None:
    simulation = Simulation(2, knobs=replace(draw(World(2).rng("knobs")), **ACL_USERS))
    report = simulation.run()
    assert report.violation == ""
    assert {"AclSetUser", "AclDelUser", "SAdd", "Eval"} <= set(report.coverage)
    answers = Counter(str(call.reply) for call in simulation.rules.calls)
    assert answers["1"] > 100
    stale = sum(count for answer, count in answers.items() if RULES_CHANGED.reason in answer)
    assert stale > 10, "commands that were checked by former rules"
    assert sum(count for answer, count in answers.items() if "ACL failure in script" in answer) > 20


def test_users_files_cover_stale_submissions() -> None:
    simulation = Simulation(2, knobs=replace(draw(World(2).rng("knobs")), **USERS_FILES))
    assert simulation.run().violation == ""
    assert simulation.processes()[0].node.table.users.file.revision > 3
    assert simulation.users_files[0].ignored > 0


def test_leadership_returns_to_a_preferred_node_that_crashes_in_a_loop() -> None:
    report = Simulation(1, knobs=replace(draw(World(1).rng("knobs")), **CRASH_LOOP)).run()
    assert report.violation == ""
    assert report.coverage["handovers"] >= 3


@pytest.mark.slow
def test_flood_reaches_the_memory_limit_through_failovers_and_limit_changes() -> None:
    report = Simulation(1, knobs=replace(draw(World(1).rng("knobs")), **MEMORY)).run()
    assert report.violation == ""
    for kind in ("Acquire", "Eval", "Exec", "ZAdd"):
        assert report.coverage[f"OOM: {kind}"] > 10
    assert report.coverage["reserve used"] > 10
    assert report.coverage["memory limit changed"] > 1
    assert report.terms > 1


def test_large_writes_are_rejected_first_without_violation() -> None:
    knobs = replace(draw(World(1).rng("knobs")), **MEMORY | {"large_values": 0.5})
    report = Simulation(1, knobs=knobs).run()
    assert report.violation == ""
    assert report.coverage["large value"] > 0
    assert report.coverage["large write rejected"] > 10


def test_rename_and_copy_occur_without_violation() -> None:
    knobs = replace(draw(World(1).rng("knobs")), **STRINGS, renames=0.8)
    report = Simulation(1, knobs=knobs).run()
    assert report.violation == ""
    assert report.coverage["Rename"] + report.coverage["Copy"] > 3


def test_state_comparison_finds_replicas_consistent() -> None:
    world = QUEUES | {"compare_every_ms": 1_500, "workers": 6}
    simulation = Simulation(1, knobs=replace(draw(World(1).rng("knobs")), **world))
    assert simulation.run().violation == ""
    found = [process.node.recovery.checker.last for process in simulation.processes()]
    assert [each.groups for each in found if each] == [(("n1", "n2", "n3"),)]


@pytest.mark.parametrize(
    ("servers", "seed", "outcome"), [(3, 1, "stale majority"), (5, 2, "stale minority")]
)
def test_restart_from_stale_disk_images_is_safe(servers: int, seed: int, outcome: str) -> None:
    world = IMAGES | {"servers": servers, "healed": 8 * S}
    report = Simulation(seed, knobs=replace(draw(World(seed).rng("knobs")), **world)).run()
    assert report.violation == ""
    assert report.coverage[outcome] > 0


@pytest.mark.parametrize("servers", [3, 5])
def test_restore_of_one_image_is_safe_if_one_peer_remembers(servers: int) -> None:
    faults = {"old-copy": 100 * MS, "election": 700 * MS, "kill": 2 * S}
    world = IMAGES | {"servers": servers, "healed": 8 * S, "faults": faults}
    knobs = replace(draw(World(1).rng("knobs")), **world)
    report = Simulation(1, knobs=knobs).run()
    assert report.violation == ""
    assert report.coverage["stale images"] > 0
    assert report.coverage["images known to one peer"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("other", ["membership", "wipe", "update"])
@pytest.mark.parametrize(
    ("fault", "outcome"), [("images", "stale majority"), ("lost-vote", "lost votes")]
)
def test_restore_combines_with_fault(fault: str, outcome: str, other: str) -> None:
    faults = {fault: 1 * S, other: 1 * S}
    world = IMAGES | {"servers": 5, "faults": faults, "faulty": 15 * S, "healed": 8 * S}
    knobs = Knobs(**world, operations_per_s=4, is_upgrade=other == "update")
    report = Simulation(1, knobs=knobs).run()
    assert report.violation == ""
    assert report.coverage[outcome] > 0


def test_corrupt_replica_resyncs_under_memory_limit() -> None:
    world = MEMORY | {"faults": {"corrupt": 1 * S}, "faulty": 4 * S, "healed": 6 * S}
    report = Simulation(1, knobs=Knobs(**world, compare_every_ms=1_500)).run()
    assert report.violation == ""
    assert report.coverage["ResyncRequest"] > 0
    assert report.coverage["OOM: ZAdd"] > 0


def _digest(hash_seed: str) -> str:
    command = [
        sys.executable,
        "-m",
        "tests.simulation.sim",
        "--seeds",
        "2",
        "--start",
        "40",
        "--jobs",
        "1",
    ]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    done = subprocess.run(command, capture_output=True, text=True, env=environment, check=True)
    found = re.search(r"^digest (\w+) of seeds 40\.\.41$", done.stdout, re.MULTILINE)
    assert found, done.stdout
    return found.group(1)


def test_run_is_deterministic_across_hash_seeds() -> None:
    """I12. The digest covers every message, entry, outcome and fault."""
    assert _digest("1") == _digest("2")


@pytest.mark.fast
def test_tracing_does_not_change_run() -> None:
    knobs = Knobs(faulty=5 * S, healed=8 * S, faults={"kill": 1 * S})
    lines: list[str] = []
    read = Simulation(3, lines.append, knobs).run()
    assert read.digest == Simulation(3, knobs=knobs).run().digest
    assert read.digest != Simulation(4, knobs=knobs).run().digest
    assert any("is killed" in line for line in lines)


def test_every_fault_kind_is_drawn_by_some_seed() -> None:
    drawn = {kind for seed in range(200) for kind in draw_all(World(seed)).faults}
    of_scenarios = "sever update old-copy images corrupt crash-loop pin maxmemory flap election"
    assert drawn == {*FAULTS, *of_scenarios.split(), "cut-followers", "lost-vote"}


def test_pauses_make_unfenced_resource_lose_updates() -> None:
    """This is the control for H8, which checks in every run that the fenced resource loses none."""
    knobs = Knobs(faults={"pause": 1 * S}, faulty=15 * S, healed=8 * S)
    report = Simulation(5, knobs=knobs).run()
    assert report.violation == ""
    assert report.unfenced_lost > 0


def test_campaign_lists_failed_seeds(monkeypatch: pytest.MonkeyPatch) -> None:
    said: list[str] = []
    monkeypatch.setattr(campaign, "_say", lambda text="", end="\n": said.append(text))
    monkeypatch.setattr(
        campaign, "simulate", lambda seed: Report(seed, "d", "wrong" if seed in (3, 5) else "")
    )
    with pytest.raises(SystemExit) as ended:
        campaign.main(["--seeds", "6", "--start", "1", "--jobs", "1"])
    assert ended.value.code == 1
    assert "FAILED: 3 5" in said
    with pytest.raises(SystemExit) as ended:
        campaign.main(["--seeds", "2", "--start", "1", "--jobs", "1"])
    assert ended.value.code == 0


def test_campaign_starts_at_a_random_seed_and_reports_it(monkeypatch, capsys) -> None:
    ran: list[int] = []

    def run(seed: int) -> Report:
        ran.append(seed)
        return Report(seed, "d", histories=8, undecided=1)

    monkeypatch.setattr(campaign, "simulate", run)
    for _ in range(2):
        with pytest.raises(SystemExit):
            campaign.main(["--seeds", "2", "--jobs", "1"])
        printed = capsys.readouterr().out
        assert f"--start {ran[-2]} --seeds 2" in printed
        assert "undecided for 2 of 16 lock histories (12.50%)" in printed
    assert len(set(ran)) == 4
