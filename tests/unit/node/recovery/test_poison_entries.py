"""An internal error in a command: a node that can apply it leads. If no node can, it is skipped."""

from typing import Any

import pytest

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.operations import Done, Granted, SetString
from resplock.types import Index
from tests.unit.node.poison import (
    ALL,
    POISON,
    WORSE,
    Bug,
    are_healthy,
    assert_recovered,
    failed_index,
    skip,
    skip_count,
    trio_with,
)
from tests.unit.node.servers import (
    TICK_MS,
    Caller,
    Server,
    Trio,
    acquire,
    leader_of,
    name,
    pass_until,
)


def test_command_that_fails_on_every_node_is_skipped(bug: Bug) -> None:
    trio = trio_with(bug)
    one, other, third = Caller(), Caller(), Caller()
    trio["n1"].node.submit(one, [SetString(name("a"), b"1"), POISON, get_set("a")])
    trio["n1"].node.submit(other, [acquire("second")])
    trio["n2"].node.submit(third, [acquire("third")])
    pass_until(trio, lambda: bool(one.results and other.results and third.results))
    _, error, value = one.take()
    assert isinstance(error, CommandError)
    assert error.text.startswith("the command had no effect: it caused an internal error on every")
    assert value is not None
    assert isinstance(other.take()[0], Granted)
    assert isinstance(third.take()[0], Granted)
    pass_until(trio, lambda: are_healthy(trio))
    assert skip_count(trio) == 1
    assert trio["n1"].node.table.locks.get(POISON.name) is None
    assert_recovered(trio)


def get_set(key: str) -> SetString:
    """Return a command that replies with the key's old value."""
    return SetString(name(key), b"2", returns_old_value=True)


def test_failure_report_from_before_skip_does_not_justify_next_skip(bug: Bug) -> None:
    """n3 could apply the second command, but is slow to learn that the first one was skipped."""
    trio = trio_with(bug)
    bug.strikes = {"n1", "n2"}
    caller = Caller()
    trio["n1"].node.submit(caller, [WORSE, POISON])
    while not all(each.node.recovery.health.failure for each in trio.servers.values()):
        trio.pass_time(TICK_MS)
    assert skip_count(trio) == 0
    trio.drops_entries_to = {"n3"}
    trio.pass_time(10_000)
    assert skip_count(trio) == 1
    trio.drops_entries_to = set()
    pass_until(trio, lambda: are_healthy(trio))
    assert all(each.node.table.locks.get(POISON.name) for each in trio.servers.values())


def test_two_failing_commands_in_one_entry_are_both_skipped(bug: Bug) -> None:
    """n3 can apply the first one, and retries once that is skipped."""
    trio = trio_with(bug)
    bug.strikes = {"n1", "n2"}
    caller = Caller()
    trio["n1"].node.submit(caller, [POISON, acquire("a"), WORSE])
    pass_until(trio, lambda: bool(caller.results) and are_healthy(trio))
    first, granted, last = caller.take()
    assert (type(first), type(granted), type(last)) == (CommandError, Granted, CommandError)
    assert_recovered(trio)


@pytest.mark.parametrize("able", ["n1", "n3"])
def test_node_that_can_apply_command_leads_and_resyncs_others(bug: Bug, able: str) -> None:
    trio = trio_with(bug)
    bug.strikes.discard(able)
    caller = Caller()
    trio["n1"].node.submit(caller, [POISON])
    pass_until(trio, lambda: bool(caller.results) and are_healthy(trio))
    assert trio[able].node.core.is_leader
    assert skip_count(trio) == 0
    assert trio["n2"].node.table.locks.get(POISON.name) is not None
    assert_recovered(trio)


def test_skipped_command_stays_skipped_after_restart(bug: Bug) -> None:
    trio = trio_with(bug)
    trio["n1"].do(SetString(name("a"), b"1"))
    trio["n1"].node.submit(Caller(), [POISON])
    pass_until(trio, lambda: skip_count(trio) == 1 and are_healthy(trio))
    bug.strikes = set()  # the bug is fixed, and the command could be applied now
    trio.update("n2", levels.NEWEST)
    pass_until(
        trio, lambda: trio["n2"].node.core.applied_index >= trio["n1"].node.core.commit_index
    )
    assert_recovered(trio)
    assert trio["n2"].node.table.locks.get(POISON.name) is None


def stuck(bug: Bug, **config: Any) -> Trio:
    """Return a cluster in which n3 is disconnected, and the others cannot apply a command."""
    trio = trio_with(bug, **config)
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    trio["n1"].node.submit(Caller(), [POISON])
    trio.pass_time(3_000)
    assert not are_healthy(trio)
    assert skip_count(trio) == 0
    return trio


def test_skip_needs_operator_while_voter_is_disconnected(bug: Bug) -> None:
    trio = stuck(bug)
    leader = leader_of(trio).node
    assert (
        leader.recovery.skipper.blocked_reason()
        == "there is no connection to n3, which may have applied it"
    )
    assert leader.core.is_degraded
    index = failed_index(trio)
    refused = skip(trio, index + 1)
    assert isinstance(refused, CommandError)
    assert refused.text == (
        f"not skipped: it cannot apply the command at log index {index}: KeyError: 'a fault'"
    )
    assert skip(trio, index) == Done()
    bug.strikes = {"n1", "n2"}  # the missing one can apply it
    trio.isolated = set()
    trio.link(trio["n3"])
    pass_until(trio, lambda: are_healthy(trio))
    assert_recovered(trio)
    assert trio["n3"].node.table.locks.get(POISON.name) is None


@pytest.mark.parametrize("is_third_node_up", [True, False])
def test_skip_is_rejected_while_connected_peer_has_applied_command(
    bug: Bug, is_third_node_up: bool
) -> None:
    trio = trio_with(bug)
    bug.strikes = {"n1", "n3"}
    trio.sends_snapshots, trio.drops_timeout_now = False, True
    if not is_third_node_up:
        trio.unlink(trio["n3"])
        trio.isolated = {"n3"}
    leader = trio["n1"]
    for command in (POISON, WORSE):
        leader.do(command, *[acquire("filler")] * limits.BATCH_COMMANDS_TARGET)
    trio.pass_time(3_000)
    rejection = skip(trio, failed_index(trio))
    assert isinstance(rejection, CommandError)
    assert "n2 has applied it" in rejection.text
    assert not leader.node.recovery.skipper.awaits_operator
    trio.sends_snapshots = True
    pass_until(trio, lambda: leader.node.table.locks.get(POISON.name) is not None)


def test_returning_voter_that_can_apply_command_resyncs_others(bug: Bug) -> None:
    trio = stuck(bug)
    bug.strikes = {"n1", "n2"}
    trio.isolated = set()
    trio.link(trio["n3"])
    pass_until(trio, lambda: are_healthy(trio))
    assert skip_count(trio) == 0
    assert trio["n1"].node.table.locks.get(POISON.name) is not None
    assert_recovered(trio)


def test_node_that_applied_skipped_command_rebuilds_state(bug: Bug) -> None:
    """n3 received the command, but was disconnected when the operator skipped it."""
    trio = trio_with(bug)
    bug.strikes = {"n1", "n2"}
    trio["n1"].node.submit(Caller(), [POISON])
    pass_until(trio, lambda: trio["n3"].node.table.locks.get(POISON.name) is not None)
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    trio.pass_time(5_000)
    assert skip(trio, failed_index(trio)) == Done()
    trio.isolated = set()
    trio.link(trio["n3"])
    pass_until(trio, lambda: are_healthy(trio) and trio["n3"].node.core.leader_id is not None)
    trio.pass_time(1_000)
    assert_recovered(trio)
    assert trio["n3"].node.table.locks.get(POISON.name) is None


def test_command_applied_before_restart_needs_operator_to_skip(bug: Bug) -> None:
    trio = trio_with(bug)
    bug.strikes = set()
    trio["n1"].node.submit(Caller(), [POISON])
    trio.pass_time(500)
    bug.strikes = set(ALL)
    for id in ("n1", "n2", "n3"):
        trio.update(id, levels.NEWEST)
    trio.pass_time(10_000)
    assert skip_count(trio) == 0
    leader = leader_of(trio).node
    assert leader.recovery.skipper.blocked_reason() == "it may have been applied before a restart"
    assert skip(trio, failed_index(trio)) == Done()
    pass_until(trio, lambda: are_healthy(trio))
    assert_recovered(trio)


def test_command_applied_before_leaders_own_sync_needs_operator_to_skip(bug: Bug) -> None:
    """The leader acknowledges the command and loses power, so its log does not show what it has applied."""
    trio, caller = trio_with(bug), Caller()
    bug.strikes = {"n2", "n3"}
    leader = trio["n1"]
    leader.node.submit(caller, [POISON])
    for _ in range(limits.QUORUM_ONLY_CLIENTS_MAX):  # enough clients to defer the leader's sync
        leader.node.submit(Caller(), [acquire("other")])
    trio.settle()
    assert caller.take() == [Done()]
    assert leader.node.core.has_unsynced
    leader.log.crash()
    bug.strikes = set(ALL)
    trio.update("n1", levels.NEWEST)
    assert_awaits_operator(trio)


def test_command_applied_before_log_was_truncated_needs_operator_to_skip(bug: Bug) -> None:
    trio = trio_with(bug)
    bug.strikes = {"n1", "n2"}
    n3, end = trio["n3"], trio["n3"].log.last_index
    trio["n1"].node.submit(Caller(), [POISON])
    pass_until(trio, lambda: n3.node.table.locks.get(POISON.name) is not None)
    trio.unlink(n3)
    n3.log.cut(Index(end + 1))
    bug.strikes = set(ALL)
    n3.incarnation += 1
    n3.start()
    n3.node.core.mark_stale()
    trio.link(n3)
    assert_awaits_operator(trio)


def assert_awaits_operator(trio: Trio) -> None:
    trio.pass_time(10_000)
    assert skip_count(trio) == 0
    reason = leader_of(trio).node.recovery.skipper.blocked_reason()
    assert reason == "it may have been applied before a restart"


def test_never_applied_command_is_skipped_after_restart(bug: Bug) -> None:
    """The nodes remember that they have never applied it."""
    trio = stuck(bug)
    trio["n3"].node.core.log  # noqa: B018 - it has the command from the next leader
    for id in ("n1", "n2"):
        trio.update(id, levels.NEWEST)
    trio.unlink(trio["n3"])
    trio.pass_time(3_000)
    assert skip_count(trio) == 0
    trio.isolated = set()
    trio.link(trio["n3"])
    pass_until(trio, lambda: skip_count(trio) == 1 and are_healthy(trio))
    assert_recovered(trio)


def test_restart_from_received_snapshot_withdraws_never_applied(bug: Bug) -> None:
    """The node crashes during a resync, once the snapshot is durable. Its state then has the command."""
    trio = trio_with(bug)
    bug.strikes, trio.sends_snapshots = {"n3"}, False
    leader, n3 = trio["n1"], trio["n3"]
    leader.node.submit(Caller(), [POISON])
    pass_until(trio, lambda: bool(leader.recipients))
    assert 0 < n3.unapplied_from <= leader.log.snapshot.index
    n3.chunks = leader.chunks
    n3.persist_resync(leader.log.snapshot)
    trio.update("n3", levels.NEWEST).turn()
    assert n3.node.table.locks.get(POISON.name) is not None
    assert n3.unapplied_from == 0


def test_single_node_skips_failing_command(bug: Bug) -> None:
    server = Server()
    bug.servers = {"n1": server}
    server.lead()
    caller = Caller()
    server.node.submit(caller, [acquire("a"), POISON])
    for _ in range(100):
        server.pass_time(10)
    granted, error = caller.take()
    assert isinstance(granted, Granted)
    assert isinstance(error, CommandError)
    assert not server.node.core.is_degraded


LOG_BYTES_MAX = 10_000


def write_values(trio: Trio, count: int) -> list[Any]:
    """Write one value of 1,000 bytes per tick through n1, and return the results so far."""
    caller = Caller()
    for _ in range(count):
        trio["n1"].node.submit(caller, [SetString(name("value"), bytes(1_000))])
        trio.pass_time(TICK_MS)
    trio.settle()
    return caller.results


def log_bytes(server: Server) -> int:
    return sum(len(entry.payload) for entry in server.entries)


def fill_log_of_stuck_n3(bug: Bug) -> Trio:
    """Return a cluster in which only n3 is stuck, and gets no snapshot."""
    trio = trio_with(bug, log_interval_bytes_max=LOG_BYTES_MAX)
    bug.strikes = {"n3"}
    trio.sends_snapshots = False
    trio["n1"].node.submit(Caller(), [POISON])
    assert write_values(trio, 300) == [Done()] * 300
    assert trio["n3"].node.core.is_suspended
    return trio


def test_log_of_stuck_node_is_bounded_until_it_resyncs(bug: Bug) -> None:
    trio = fill_log_of_stuck_n3(bug)
    assert LOG_BYTES_MAX <= log_bytes(trio["n3"]) < 2 * LOG_BYTES_MAX
    trio.sends_snapshots = True
    pass_until(trio, lambda: are_healthy(trio))
    assert_recovered(trio)


def test_stuck_node_with_full_log_recovers_when_quorum_needs_it(bug: Bug) -> None:
    trio = fill_log_of_stuck_n3(bug)
    trio.isolated = {"n2"}
    results = write_values(trio, 1)
    trio.sends_snapshots = True
    pass_until(trio, lambda: results == [Done()])


def test_node_with_full_log_still_receives_skip_entry(bug: Bug) -> None:
    trio = trio_with(bug, log_interval_bytes_max=1)
    trio["n1"].node.submit(Caller(), [POISON])
    pass_until(trio, lambda: not are_healthy(trio))
    pass_until(trio, lambda: are_healthy(trio))
    assert_recovered(trio)
