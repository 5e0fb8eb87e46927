"""Commands sent to a follower: forwarding, redirection, and leader changes."""

import pytest
from msgspec.structs import replace

from resplock import limits
from resplock.node.admin_requests import AddServer, RemoveServer, TransferLeadership
from resplock.node.messages import ForwardCommands, NotProposed, Results, encode
from resplock.operations import (
    BackoffResult,
    CheckFencingToken,
    DbSize,
    Done,
    Exec,
    ExecResult,
    Exists,
    GetBackoff,
    GetLock,
    Granted,
    Held,
    InDoubt,
    LockInfo,
    LoggedQuery,
    Moved,
    NoLeader,
    Number,
    RecordOrigins,
    Released,
    Watch,
)
from resplock.types import NodeId
from tests.unit.node.clients import result_types
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    lose_leadership,
    member_of,
    name,
    release,
    with_degraded_n2,
)


def test_commands_from_followers_are_ordered_by_leader(trio: Trio) -> None:
    one, two = Caller(), Caller()
    trio["n2"].node.submit(one, [acquire("a"), acquire("b")])
    trio["n3"].node.submit(two, [acquire("a", "you")])
    trio.settle()
    first, second = one.take()
    [held] = two.take()
    assert isinstance(first, Granted)
    assert isinstance(second, Granted)
    assert second.version == first.version + 1
    assert isinstance(held, Held)
    assert held.version == first.version


def test_commands_of_one_turn_are_forwarded_in_one_message(trio: Trio) -> None:
    for each in range(10):
        trio["n2"].node.submit(Caller(), [acquire(f"{each}")])
    trio["n2"].turn()
    assert len(trio["n2"].node_outbox) == 1


def test_forwarded_pipeline_keeps_order(trio: Trio) -> None:
    caller = Caller()
    for _ in range(20):
        trio["n2"].node.submit(caller, [acquire("a"), release("a")])
        trio["n2"].turn()
    trio.settle()
    assert result_types(caller) == ["Granted", "Released"] * 20


def test_queries_in_pipeline_see_preceding_commands(trio: Trio) -> None:
    looks = [
        LoggedQuery(GetLock(name("a"))),
        LoggedQuery(GetBackoff(name("a"))),
        LoggedQuery(DbSize(0)),
    ]
    for server in ("n1", "n2"):
        caller = Caller()
        trio[server].node.submit(caller, [acquire("a"), *looks, release("a"), *looks])
        trio.settle()
        _, info, advice, one, released, nothing, _, none = caller.take()
        assert isinstance(info, LockInfo)
        assert info.owner == b"me"
        assert isinstance(advice, BackoffResult)
        assert isinstance(released, Released)
        assert (one, nothing, none) == (1, None, 0)


def test_follower_reads_are_linearizable(trio: Trio) -> None:
    caller = Caller()
    trio["n3"].node.submit(caller, [acquire("a")])
    trio.settle()
    [granted] = caller.take()
    assert isinstance(granted, Granted)
    for each in range(40):
        trio["n2"].node.submit_query(
            caller, CheckFencingToken(name("a"), granted.version + each % 2)
        )
    trio["n2"].node.submit_query(caller, GetLock(name("a")))
    trio.settle()
    *checks, info = caller.take()
    assert checks == [1, 0] * 20
    assert isinstance(info, LockInfo)


@pytest.mark.parametrize("redirects", [False, True])
def test_lagging_follower_serves_readonly_reads_linearizably(redirects: bool) -> None:
    trio = Trio(redirects=redirects)
    trio.elect("n1")
    trio.pass_time(100)
    trio.drops_entries_to = {"n2"}
    trio["n1"].node.submit(Caller(), [acquire("a")])
    trio.pass_time(100)
    assert trio["n2"].peek(GetLock(name("a"))) is None
    caller = Caller()
    caller.is_read_only = True
    for query in (Exists((name("a"),)), GetLock(name("b")), DbSize(0)):
        trio["n2"].node.submit_query(caller, query)
    trio.pass_time(100)
    assert caller.take() == [Number(1), None, 1]


def test_command_returned_by_deposed_leader_is_retried(trio: Trio) -> None:
    caller = Caller()
    lose_leadership(trio, trio["n1"])
    trio["n2"].node.submit(caller, [acquire("a")])
    trio["n2"].turn()  # n2 still believes in n1
    assert len(trio["n2"].node_outbox) == 1
    trio.settle()
    assert caller.take() == []
    trio.elect("n3")
    trio.pass_time(200)
    assert result_types(caller) == ["Granted"]
    assert trio["n3"].commands().count(acquire("a")) == 1


def test_follower_does_not_resend_to_deposed_leader(trio: Trio) -> None:
    lose_leadership(trio, trio["n1"])
    trio["n2"].node.submit(Caller(), [acquire("a")])
    trio["n2"].node.submit_query(Caller(), GetLock(name("a")))
    trio.settle()  # raises if messages bounce forever
    assert not trio["n2"].node_outbox


def test_late_not_proposed_from_old_leader_is_ignored(trio: Trio) -> None:
    """A stalled leader replies for its old term while a command to the new leader is in flight."""
    old, new, follower = Caller(), Caller(), trio["n2"]
    follower.node.submit(old, [acquire("a")])
    follower.turn()
    _, forwarded = follower.node_outbox.popleft()
    lose_leadership(trio, trio["n1"])
    trio.elect("n3")
    trio.pass_time(200)
    assert result_types(old) == ["Granted"]
    follower.node.submit(new, [acquire("b")])
    follower.turn()
    follower.node.receive(NodeId("n1"), NotProposed(forwarded.serial))
    trio.settle()
    assert result_types(new) == ["Granted"]
    follower.node.submit(new, [acquire("c")])
    trio.settle()
    assert result_types(new) == ["Granted"]


def test_commands_returned_one_by_one_are_retried_in_order(trio: Trio) -> None:
    caller, follower = Caller(), trio["n2"]
    for operation in (acquire("a"), release("a"), acquire("b")):
        follower.node.submit(caller, [operation])
        follower.turn()
    lose_leadership(trio, trio["n1"])
    trio["n1"].turn()
    forwarded = [message for _, message in follower.node_outbox]
    follower.node_outbox.clear()
    for message in forwarded:
        trio["n1"].node.receive(NodeId("n2"), message)
    trio["n1"].turn()
    assert len(trio["n1"].node_outbox) == 3
    for _, refusal in trio["n1"].node_outbox:
        follower.node.receive(NodeId("n1"), refusal)
        follower.turn()
    trio["n1"].node_outbox.clear()
    trio.elect("n3")
    trio.pass_time(200)
    assert result_types(caller) == ["Granted", "Released", "Granted"]


def test_overwritten_commands_are_retried_in_order(trio: Trio) -> None:
    """This holds even if the entries that replace it are applied one by one, or never arrive."""
    caller = Caller()
    trio.isolated = {"n1"}
    for operation in (acquire("a"), release("a"), acquire("b")):
        trio["n1"].node.submit(caller, [operation])
        trio["n1"].turn()
    lose_leadership(trio, trio["n1"])
    trio.elect("n2")
    trio.pass_time(200)
    assert result_types(caller) == ["Granted", "Released", "Granted"]
    logged = [each for each in trio["n2"].commands() if not isinstance(each, RecordOrigins)]
    assert logged[-3:] == [acquire("a"), release("a"), acquire("b")]


def test_returned_commands_fail_once_without_leader(trio: Trio) -> None:
    caller, follower = Caller(), trio["n2"]
    follower.node.submit(caller, [acquire("a")])
    follower.turn()
    _, forwarded = follower.node_outbox.popleft()
    lose_leadership(trio, trio["n1"])
    trio.isolated = {"n1", "n2", "n3"}
    follower.node.link_down(NodeId("n3"))
    follower.node.receive(NodeId("n1"), NotProposed(forwarded.serial))
    follower.node.submit(caller, [acquire("b"), acquire("c")])
    trio.pass_time(2 * 500 + 100)
    assert caller.take() == [NoLeader()] * 3
    follower.node.receive(NodeId("n1"), NotProposed(forwarded.serial))
    trio.isolated = set()
    trio.pass_time(2 * 500)
    assert caller.take() == []
    assert acquire("a") not in trio["n1"].commands() + trio["n3"].commands()


def test_deposed_leader_that_was_busy_resumes_forwarding(trio: Trio) -> None:
    trio = Trio(uncommitted_bytes_max=1)
    trio.elect("n1")
    trio.pass_time(100)
    caller = Caller()
    trio.isolated = {"n1"}
    trio["n1"].node.submit(caller, [acquire("a")])
    trio["n1"].turn()
    assert trio["n1"].node.core.is_busy
    trio["n1"].node.submit(caller, [acquire("b")])
    trio.pass_time(3 * 500)
    trio.isolated = set()
    trio.pass_time(3 * 500)
    assert not trio["n1"].node.core.is_leader
    assert len(caller.take()) == 2
    trio["n1"].node.submit(caller, [acquire("c")])
    trio.pass_time(100)
    assert result_types(caller) == ["Granted"]


def test_command_forwarded_in_old_term_is_not_proposed(trio: Trio) -> None:
    leader = trio["n1"].node
    trio["n2"].node.submit(Caller(), [acquire("a")])
    trio["n2"].turn()
    _, question = trio["n2"].node_outbox.popleft()
    lose_leadership(trio, trio["n1"])
    trio.elect("n1")
    leader.receive(NodeId("n2"), question)
    trio["n1"].turn()
    assert [message for _, message in trio["n1"].node_outbox] == [NotProposed(question.serial)]
    trio.pass_time(100)
    assert trio["n1"].commands().count(acquire("a")) == 1, "only when it was asked again"


def test_broken_link_leaves_writes_in_doubt_and_retries_reads() -> None:
    trio = with_degraded_n2()
    writer, reader = Caller(), Caller()
    trio["n2"].node.submit(writer, [acquire("a")])
    trio["n2"].node.submit_query(reader, CheckFencingToken(name("a"), 1))
    trio["n2"].turn()
    trio.unlink(trio["n2"])
    trio["n2"].turn()
    assert writer.take() == [InDoubt()]
    assert reader.take() == []
    trio.link(trio["n2"])
    trio.pass_time(100)
    assert reader.take() == [0]


def test_replies_for_earlier_link_are_dropped(trio: Trio) -> None:
    trio["n2"].node.submit(Caller(), [acquire("a")])
    trio["n2"].turn()
    [(_, forwarded)] = trio["n2"].node_outbox
    trio.deliver_all()
    trio.unlink(trio["n2"])
    trio["n2"].incarnation += 1
    trio.link(trio["n2"])
    for _ in range(20):
        for server in trio.servers.values():
            server.turn()
        assert forwarded.serial not in [reply.serial for _, reply in trio["n1"].node_outbox]
        trio.deliver_all()
    assert acquire("a") in trio["n1"].commands()
    assert trio["n1"].node.unresolved == 0


def test_lost_replies_time_out() -> None:
    """The remote end of the link broke before the request arrived, and this node did not notice."""
    trio = with_degraded_n2()
    writer, reader, operator, follower = Caller(), Caller(), Caller(), trio["n2"]
    follower.node.submit(writer, [acquire("a")])
    follower.node.submit_query(reader, CheckFencingToken(name("a"), 1))
    follower.node.submit_admin(operator, RemoveServer(NodeId("n9")))
    follower.turn()
    for _, message in follower.node_outbox:
        trio["n1"].node.receive(NodeId("n2"), message)
    follower.node_outbox.clear()
    trio["n1"].node.link_down(NodeId("n2"))
    trio["n1"].node.link_up(NodeId("n2"), follower.incarnation)
    trio.pass_time(limits.FORWARD_TIMEOUT_MS - 500)
    assert [each.take() for each in (writer, reader, operator)] == [[]] * 3
    trio.pass_time(600)
    assert writer.take() == [InDoubt()]
    assert reader.take() == [0]
    assert operator.take() == [Done()]
    follower.node.submit(writer, [release("a")])
    trio.pass_time(100)
    assert result_types(writer) == ["Released"], "it had been granted"


def test_lost_query_reply_does_not_reorder_results(trio: Trio) -> None:
    """The next reply reveals the loss, and must not be mistaken for the first."""
    reader, follower = Caller(), trio["n2"]
    for key in ("a", "b"):
        follower.node.submit(Caller(), [acquire(key)])
    trio.settle()
    for lost in (True, False):
        follower.node.submit_query(reader, GetLock(name("a" if lost else "b")))
        follower.turn()
        while trio.deliver_all():
            for server in trio.servers.values():
                server.turn()
            if lost:
                trio["n1"].node_outbox.clear()
    trio.pass_time(100)
    assert [getattr(info, "name", None) for info in reader.take()] == [name("a"), name("b")]


def test_reply_with_wrong_result_count_leaves_requests_in_doubt(trio: Trio) -> None:
    follower = trio["n2"]
    callers = [Caller() for _ in range(4)]
    writer, one, two, operator = callers
    follower.node.submit(writer, [acquire("a")])
    follower.node.submit_query(one, CheckFencingToken(name("a"), 1))
    follower.node.submit_query(two, CheckFencingToken(name("a"), 2))
    follower.node.submit_admin(operator, RemoveServer(NodeId("n9")))
    follower.turn()
    assert len(follower.node_outbox) == 3
    for _, message in follower.node_outbox:
        assert not isinstance(message, Results | NotProposed)
        follower.node.receive(NodeId("n1"), Results(message.serial, [0, 0, 0]))
    follower.node_outbox.clear()
    follower.turn()
    assert [caller.take() for caller in callers] == [[InDoubt()]] * 4


def test_forwarded_messages_are_limited_in_commands_and_bytes(trio: Trio) -> None:
    """So that each message and its reply fit the peer message limit."""
    follower, callers = trio["n2"], [Caller() for _ in range(30)]
    for number, caller in enumerate(callers):
        follower.node.submit(caller, [acquire(f"{number}-{each}") for each in range(500)])
    follower.turn()
    sizes = [len(message.operations) for message in forwards(follower)]
    assert sum(sizes) == 15_000
    assert max(sizes) <= limits.FORWARDED_COMMANDS_MAX
    trio.settle()
    assert all(result_types(caller) == ["Granted"] * 500 for caller in callers)

    for number, caller in enumerate(callers):
        owner = f"{number}".rjust(limits.OWNER_BYTES_MAX, "o")
        follower.node.submit(caller, [acquire(f"{number}-{each}", owner) for each in range(100)])
    follower.turn()
    sent = forwards(follower)
    assert len(sent) > 1
    assert max(len(encode(message)) for message in sent) <= limits.BATCH_BYTES_MAX + 100
    trio.settle()
    assert all(result_types(caller) == ["Held"] * 100 for caller in callers)


def forwards(server: Server) -> list[ForwardCommands]:
    return [message for _, message in server.node_outbox if isinstance(message, ForwardCommands)]


def test_command_to_silent_leader_is_in_doubt_after_election() -> None:
    trio = with_degraded_n2()
    caller, later = Caller(), Caller()
    trio["n2"].node.submit(caller, [acquire("a")])
    trio["n2"].turn()
    trio.isolated = {"n1"}
    trio["n2"].node.submit(later, [acquire("b")])
    trio.pass_time(3 * 500)
    assert caller.take() == [InDoubt()]
    assert result_types(later) in (["Granted"], ["InDoubt"])
    assert trio["n2"].node.core.is_leader or trio["n3"].node.core.is_leader


def test_deposed_leader_learns_that_its_entry_was_committed(trio: Trio) -> None:
    """The next leader commits the entry, so the outcome is not in doubt."""
    caller = Caller()
    trio["n1"].node.submit(caller, [acquire("a"), release("a")])
    trio["n1"].turn()
    entries = [message for message in trio["n1"].outbox if message.to_id == "n2"]
    trio["n1"].outbox.clear()
    for message in entries:
        trio["n2"].node.step(message)
    trio["n2"].turn()
    trio["n2"].outbox.clear()  # n1 never hears that n2 has it
    lose_leadership(trio, trio["n1"])
    trio.elect("n2")
    trio.pass_time(200)
    assert result_types(caller) == ["Granted", "Released"]


def test_deposed_leader_retries_overwritten_command(trio: Trio) -> None:
    caller = Caller()
    trio.isolated = {"n1"}
    trio["n1"].node.submit(caller, [acquire("a")])
    trio["n1"].turn()
    lose_leadership(trio, trio["n1"])
    trio["n1"].node.submit(caller, [acquire("b")])
    trio["n1"].turn()
    trio.elect("n2")
    trio.pass_time(300)
    first, second = caller.take()
    assert isinstance(first, Granted)
    assert isinstance(second, Granted)
    assert first.version < second.version
    assert trio["n2"].commands().count(acquire("a")) == 1


def test_follower_elected_leader_keeps_client_order(trio: Trio) -> None:
    caller = Caller()
    trio["n2"].node.submit(caller, [acquire("a")])
    trio["n2"].turn()
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    trio["n2"].node.submit(caller, [acquire("b")])
    trio.pass_time(3 * 500)
    first, second = caller.take()
    assert first.version < second.version


def test_requests_without_link_to_leader_get_no_leader(trio: Trio) -> None:
    trio["n2"].node.link_down(NodeId("n1"))
    caller = Caller()
    trio["n2"].node.submit(caller, [acquire("a")])
    trio["n2"].node.submit_query(caller, GetLock(name("a")))
    trio["n2"].node.submit_admin(caller, RemoveServer(NodeId("n9")))
    trio.pass_time(2 * 500 + 50)
    assert caller.take() == [NoLeader()] * 3


def test_redirect_reports_slot_and_leader_address() -> None:
    trio = Trio(redirects=True)
    trio.elect("n1")
    trio.pass_time(100)
    caller = Caller()
    trio["n2"].node.submit(
        caller, [acquire("foo"), LoggedQuery(GetLock(name("foo"))), release("bar")]
    )
    trio["n2"].node.submit_query(caller, GetLock(name("foo")))
    trio["n2"].turn()
    assert caller.take() == [
        Moved(12182, "host-n1:1"),
        Moved(12182, "host-n1:1"),
        Moved(5061, "host-n1:1"),
        Moved(12182, "host-n1:1"),
    ]


def test_transaction_is_redirected_by_its_first_key() -> None:
    trio = Trio(redirects=True)
    trio.elect("n1")
    trio.pass_time(100)
    caller = Caller()
    looks_first = Exec((LoggedQuery(GetLock(name("foo"))), release("bar")))
    watches = Exec((), ((name("bar"), 7),))
    for transaction in (
        looks_first,
        Exec((LoggedQuery(Exists((name("foo"),))), release("bar"))),
        watches,
        Exec(),
    ):
        trio["n2"].node.submit(caller, [transaction])
    trio["n2"].turn()
    assert [moved.slot for moved in caller.take()] == [12182, 12182, 5061, 0]


def test_follower_forwards_a_transaction_and_a_watch() -> None:
    trio = Trio()
    trio.elect("n1")
    trio.pass_time(100)
    caller = Caller()
    trio["n2"].node.submit(caller, [Watch((name("foo"),))])
    trio.pass_time(50)
    [watched] = caller.take()
    transaction = Exec(
        (acquire("foo"), LoggedQuery(GetBackoff(name("foo"))), LoggedQuery(DbSize(0))),
        ((name("foo"), watched.change_numbers[0]),),
    )
    trio["n2"].node.submit(caller, [transaction, transaction])
    trio.pass_time(50)
    done, given_up = caller.take()
    granted, advised, count = done.results
    assert isinstance(granted, Granted)
    assert isinstance(advised, BackoffResult)
    assert count == 1
    assert given_up == ExecResult(None)


def test_redirect_waits_for_earlier_commands_of_client() -> None:
    trio = Trio(redirects=True)
    trio.elect("n1")
    trio.pass_time(100)
    caller = Caller()
    trio.isolated = {"n1"}
    trio["n1"].node.submit(caller, [acquire("a")])
    trio["n1"].turn()
    lose_leadership(trio, trio["n1"])
    trio.drops_entries = True
    trio.elect("n2")
    trio["n1"].node.submit(caller, [acquire("b")])
    trio.pass_time(50)
    assert trio["n1"].node.core.leader_id == "n2"
    assert caller.take() == [], "the first command may still be committed"
    trio.drops_entries = False
    trio.pass_time(200)
    assert result_types(caller) == ["Moved", "Moved"]


def test_admin_requests_are_not_redirected() -> None:
    trio = Trio(redirects=True)
    trio.elect("n1")
    trio.pass_time(100)
    operator = Caller()
    trio["n2"].node.submit_admin(operator, RemoveServer(NodeId("n3")))
    trio.pass_time(200)
    assert operator.take() == [Done()]


def test_proposal_counters_track_outcomes() -> None:
    trio = with_degraded_n2()
    follower = trio["n2"].node
    before = follower.proposals.added
    follower.submit(Caller(), [acquire("a"), release("a")])
    trio["n2"].turn()
    assert (follower.proposals.added - before, follower.unresolved) == (2, 2)
    trio.pass_time(100)
    assert (follower.proposals.successful, follower.unresolved) == (2, 0)
    follower.submit(Caller(), [acquire("b")])
    trio["n2"].turn()
    trio.unlink(trio["n2"])
    assert follower.proposals.in_doubt == 1
    follower.submit(Caller(), [acquire("c")])
    trio.isolated = {"n2"}
    trio.pass_time(3 * 500)
    counts = follower.proposals
    assert (counts.unavailable, counts.rejected, counts.returned, counts.added) == (1, 0, 0, 4)


def test_retried_proposal_is_counted_as_returned(trio: Trio) -> None:
    former = trio["n1"].node
    before = former.proposals.added - former.proposals.returned
    trio.isolated = {"n1"}
    former.submit(Caller(), [acquire("a")])
    trio["n1"].turn()
    lose_leadership(trio, trio["n1"])
    trio.elect("n2")
    trio.pass_time(300)
    counts = former.proposals
    assert counts.returned == 1
    assert counts.added - counts.returned - before == 1


# --- membership ----------------------------------------------------------------------------------


def test_servers_are_removed_and_added_through_follower(trio: Trio) -> None:
    caller = Caller()
    trio["n2"].node.submit_admin(caller, RemoveServer(NodeId("n3")))
    trio.pass_time(200)
    assert caller.take() == [Done()]
    assert [member.id for member in trio["n1"].node.core.configuration.voters] == ["n1", "n2"]
    trio["n2"].node.submit_admin(caller, RemoveServer(NodeId("n3")))
    trio.pass_time(200)
    assert caller.take() == [Done()], "it is gone already"
    newcomer = member_of("n4")
    trio["n2"].node.submit_admin(caller, AddServer(newcomer))
    trio.pass_time(200)
    assert caller.take() == [Done()]
    assert trio["n1"].node.core.configuration.learners == (newcomer,)
    trio["n1"].node.submit_admin(caller, AddServer(newcomer))
    trio.pass_time(200)
    assert caller.take() == [Done()]


def test_last_voter_cannot_be_removed(trio: Trio) -> None:
    caller = Caller()
    for gone in ("n3", "n2"):
        trio["n1"].node.submit_admin(caller, RemoveServer(NodeId(gone)))
        trio.pass_time(200)
    assert caller.take() == [Done(), Done()]
    trio["n1"].node.submit_admin(caller, RemoveServer(NodeId("n1")))
    trio.pass_time(200)
    [refused] = caller.take()
    assert "the last voter" in str(refused)


def test_wiped_server_rejoins_as_learner_and_is_promoted(trio: Trio) -> None:
    trio["n1"].node.submit(Caller(), [acquire("a")])
    trio.pass_time(100)
    wiped = trio.wipe("n3")
    trio["n1"].node.member_seen(wiped)
    trio.pass_time(60)
    configuration = trio["n1"].node.core.configuration
    assert wiped in configuration.voters + configuration.learners
    assert "n3/u-n3" in configuration.removed
    trio.pass_time(1_000)
    assert wiped in trio["n1"].node.core.configuration.voters
    assert trio["n3"].commands() == trio["n1"].commands()


def test_leadership_transfer_leaves_no_command_in_doubt(trio: Trio) -> None:
    caller, others = Caller(), [Caller() for _ in range(30)]
    for each, other in enumerate(others):
        name = f"n{each % 3 + 1}"
        trio[name].node.submit(other, [acquire(f"{each}")])
        if each == 10:
            trio["n3"].node.submit_admin(caller, TransferLeadership(NodeId("n2")))
        trio[name].turn()
        trio.deliver_all()
    trio.pass_time(200)
    assert caller.take() == [Done()]
    assert trio["n2"].node.core.is_leader
    assert [result_types(other) for other in others] == [["Granted"]] * 30


def test_transfer_without_target_moves_leadership_once(trio: Trio) -> None:
    caller = Caller()
    trio["n3"].node.submit_admin(caller, TransferLeadership())
    trio.pass_time(200)
    assert caller.take() == [Done()]
    assert not trio["n1"].node.core.is_leader
    term = trio["n3"].node.core.term
    trio.pass_time(1_000)
    assert trio["n3"].node.core.term == term


def test_transfer_to_unknown_node_is_rejected(trio: Trio) -> None:
    caller = Caller()
    trio["n1"].node.submit_admin(caller, TransferLeadership(NodeId("n9")))
    trio.pass_time(100)
    [refused] = caller.take()
    assert "only a voter can become the leader" in str(refused)


def test_ack_from_wiped_server_does_not_count_for_quorum(trio: Trio) -> None:
    """Otherwise the leader would commit with a server that has forgotten its promises."""
    trio["n1"].node.member_seen(trio.wipe("n2"))
    trio.isolated = {"n3"}
    caller = Caller()
    trio["n1"].node.submit(caller, [acquire("a")])
    trio["n1"].turn()
    trio.settle()
    assert trio["n2"].commands()[-1:] == [acquire("a")], "it took it"
    assert caller.take() == [], "and did not count"
    trio.isolated = set()
    trio.pass_time(300)
    assert result_types(caller) == ["Granted"]


def test_ack_from_wiped_server_cannot_commit_pending_change(trio: Trio) -> None:
    """An earlier membership change is in flight, so the wiped server cannot be replaced yet."""
    leader, operator, caller = trio["n1"], Caller(), Caller()
    trio.isolated = {"n2", "n3"}
    leader.node.submit_admin(operator, AddServer(member_of("n4")))
    trio.pass_time(50)
    leader.node.member_seen(trio.wipe("n2"))
    trio.isolated = {"n3"}
    leader.node.submit(caller, [acquire("a")])
    trio.pass_time(300)
    assert (operator.take(), caller.take()) == ([], [])
    trio.isolated = set()
    trio.pass_time(500)
    assert operator.take() == [Done()]
    assert result_types(caller) == ["Granted"]


def test_moved_server_address_is_updated(trio: Trio) -> None:
    moved = replace(member_of("n2"), client_address="elsewhere:1")
    trio["n1"].node.member_seen(moved)
    trio.pass_time(200)
    assert moved in trio["n3"].node.core.configuration.voters


def test_forwarded_release_returns_released(trio: Trio) -> None:
    caller = Caller()
    trio["n2"].node.submit(caller, [acquire("a")])
    trio["n2"].turn()
    trio["n2"].node.submit(caller, [release("a")])
    trio.settle()
    assert caller.take()[1] == Released()
