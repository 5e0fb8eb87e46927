"""The contended fast path: the leader rejects acquires of held locks with a read, not a log entry."""

from collections.abc import Sequence

import pytest

from resplock import limits
from resplock.node.messages import ForwardCommands
from resplock.operations import (
    AcquireAll,
    AcquireOptions,
    AddRejections,
    Bulk,
    Done,
    Eval,
    Granted,
    Held,
    InDoubt,
    NoLeader,
    Number,
    Operation,
    RecordOrigins,
    Released,
    Result,
    ScriptLoad,
    ScriptReply,
    SetString,
)
from resplock.state.snapshots import restore
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    image,
    lose_leadership,
    name,
    release,
)


def set_nx(key: str, value: str = "you", **more: bool) -> SetString:
    return SetString(name(key), value.encode(), 30_000, "NX", **more)


def submit(server: Server, *operations: Operation) -> Caller:
    """Submit operations as a new client."""
    caller = Caller()
    server.node.submit(caller, operations)
    return caller


def results_of(trio: Trio, server: Server, *operations: Operation) -> Sequence[Result]:
    """Submit operations, wait until all nodes have applied them, and return the results."""
    caller = submit(server, *operations)
    trio.settle()
    trio.pass_time(100)
    return caller.take()


def elect_behind_n1(trio: Trio) -> Server:
    """Isolate n1 with its clock stopped, and return the leader that the others elect."""
    trio.isolated = {"n1"}
    others = [trio["n2"], trio["n3"]]
    for _ in range(100):
        for server in others:
            server.node.core.tick()
            server.turn()
        trio.deliver_all()
        for server in others:
            if server.node.core.is_leader:
                trio.settle()
                return server
    raise AssertionError("nobody is elected")


def logged(server: Server) -> list[Operation]:
    """Return every command in the log except the leader's own bookkeeping."""
    return [
        each for each in server.commands() if not isinstance(each, AddRejections | RecordOrigins)
    ]


def is_logged(server: Server, operation: Operation) -> bool:
    return operation in server.commands()


# --- the reply ------------------------------------------------------------------------------------

TRIES: list[Operation] = [
    acquire("a", "you"),
    acquire("a", "you", options=AcquireOptions(shared=True)),
    acquire("a", "you", options=AcquireOptions(on_close=True)),
    acquire("waited", "you"),
    acquire("waited", "she", options=AcquireOptions(priority=3)),
    acquire("delayed", "you"),
    acquire("shared", "you"),
    acquire("semaphore", "you", options=AcquireOptions(limit=2, permits=2)),
    AcquireAll((name("free"), name("a")), b"you"),
    set_nx("a"),
    set_nx("a", "me"),
    set_nx("a", returns_count=True),
    set_nx("a", returns_old_value=True),
    set_nx("waited"),
    set_nx("shared", returns_old_value=True),
]


def held_locks(server: Server) -> None:
    """Locks of every type that another owner holds, or is first in the queue for."""
    server.do(
        acquire("a"),
        acquire("waited"),
        acquire("waited", "she", options=AcquireOptions(wait_ms=60_000, blocking=False)),
        acquire("delayed", ttl_ms=10, options=AcquireOptions(delay_ms=60_000)),
        acquire("shared", options=AcquireOptions(shared=True)),
        acquire("semaphore", options=AcquireOptions(limit=2)),
        acquire("b"),
    )
    server.pass_time(100)
    server.do(release("b"))


@pytest.mark.parametrize("operation", TRIES)
def test_fast_rejection_matches_apply_and_is_not_logged(operation: Operation) -> None:
    server = Server().lead()
    held_locks(server)
    server.now_ms += 7
    before, commands = image(server.node.table), logged(server)
    [result] = server.do(operation)
    assert logged(server) == commands
    assert image(server.node.table) == before
    table = restore(iter(before))
    assert [result] == table.apply(1_000, server.node.core.clock_ms, [operation])
    assert not isinstance(result, Granted | Done)


def test_retry_safe_set_is_logged_only_for_same_value() -> None:
    server = Server().lead()
    server.do(set_nx("a", "me"))
    again, other = set_nx("a", "me", is_retry_safe=True), set_nx("a", is_retry_safe=True)
    assert server.do(again) == [Done()]
    assert is_logged(server, again)
    assert server.do(other) == [Bulk(None)]
    assert not is_logged(server, other)


def test_waits_and_request_ids_bypass_fast_path() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    for operation in (
        acquire("a", "you", request=b"r"),
        acquire("a", "they", options=AcquireOptions(blocking=False)),
        AcquireAll((name("a"),), b"you", request=b"s"),
        SetString(name("a"), b"you", condition="XX", returns_old_value=True),
    ):
        server.do(operation)
        assert is_logged(server, operation)


def test_leading_rejections_are_omitted_from_entry() -> None:
    """Each client still gets its replies in order."""
    server = Server().lead()
    server.do(acquire("a"))
    one = submit(server, acquire("a", "you"), acquire("a", "she"), acquire("b"), set_nx("a"))
    two = submit(server, set_nx("a"))
    server.settle()
    assert [type(result) for result in one.take()] == [Held, Held, Granted, Bulk]
    assert two.take() == [Bulk(None)]
    assert logged(server)[-2:] == [acquire("b"), set_nx("a")]


def test_fast_rejection_works_when_batch_is_split() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    server.do(acquire("a", "another"))  # a large batch is searched only after a rejection
    callers = [
        submit(server, acquire("a", "you"), *(acquire(f"{at}-{n}") for n in range(3_000)))
        for at in range(3)
    ]
    server.settle()
    for caller in callers:
        held, *others = caller.take()
        assert isinstance(held, Held)
        assert len(others) == 3_000
        assert all(isinstance(other, Granted) for other in others)
    assert not is_logged(server, acquire("a", "you"))


# --- when a fast rejection is safe ----------------------------------------------------------------


def test_fast_rejection_waits_for_quorum_confirmation(trio: Trio) -> None:
    leader = trio["n1"]
    leader.do(acquire("a"))
    trio.settle()
    commands = logged(leader)
    caller = submit(leader, acquire("a", "you"), set_nx("a"))
    leader.turn()
    assert caller.take() == []
    trio.settle()
    held, nothing = caller.take()
    assert isinstance(held, Held)
    assert nothing == Bulk(None)
    assert logged(leader) == commands


def test_deposed_leader_does_not_fast_reject(trio: Trio) -> None:
    """It does not know that the lock was released."""
    leader, client = trio["n1"], Caller()
    assert isinstance(results_of(trio, leader, acquire("a"))[0], Granted)
    another = elect_behind_n1(trio)
    assert results_of(trio, another, release("a")) == [Released()]
    leader.node.submit(client, [acquire("a", "you")])
    leader.turn()
    assert leader.node.core.is_leader
    assert client.take() == []
    trio.isolated = set()
    trio.pass_time(500)
    assert [type(result) for result in client.take()] == [Granted]


def test_no_fast_rejection_behind_own_pending_release(trio: Trio) -> None:
    """The release is in flight, or earlier in the same turn."""
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    client = submit(leader, release("a"))
    leader.turn()
    assert leader.node.unresolved
    leader.node.submit(client, [acquire("a", "you")])
    leader.node.submit(client, [release("a", "you")])
    leader.node.submit(client, [set_nx("a", "she")])
    trio.settle()
    assert [type(result) for result in client.take()] == [Released, Granted, Released, Done]


@pytest.mark.parametrize("turns", [0, 1])
def test_no_fast_rejection_behind_own_forwarded_release(trio: Trio, turns: int) -> None:
    """Only the follower knows that its client has a command in flight."""
    results_of(trio, trio["n1"], acquire("a"))
    follower = trio["n2"]
    client = submit(follower, release("a"))
    for _ in range(turns):
        follower.turn()
    follower.node.submit(client, [acquire("a", "you")])
    other = submit(follower, acquire("a", "she"))
    trio.settle()
    assert [type(result) for result in client.take()] == [Released, Granted]
    assert [type(result) for result in other.take()] == [Held]


def test_follower_marks_fast_path_ranges(trio: Trio) -> None:
    """They cover the leading commands of each client that are likely to be rejected."""
    results_of(trio, trio["n1"], acquire("a"))
    follower = trio["n2"]
    submit(follower, acquire("b"), set_nx("a"))
    submit(follower, set_nx("a"), acquire("c"), release("c"))
    submit(follower, acquire("a", "you"))
    follower.turn()
    [(_, forwarded)] = follower.node_outbox
    assert isinstance(forwarded, ForwardCommands)
    assert forwarded.fast_path_ranges == ((2, 3), (5, 1))


def test_forwarded_acquires_are_rejected_without_entry(trio: Trio) -> None:
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    commands = logged(leader)
    one = submit(trio["n2"], acquire("a", "you"))
    two = submit(trio["n3"], set_nx("a", returns_count=True))
    trio.settle()
    assert [type(result) for result in one.take()] == [Held]
    assert two.take() == [Number(0)]
    assert logged(leader) == commands


@pytest.mark.parametrize("which", ["n1", "n2"])
def test_script_that_changes_nothing_is_not_logged(trio: Trio, which: str) -> None:
    leader, source = trio["n1"], b"return redis.call('SET', KEYS[1], ARGV[1], 'NX') and 1 or 0"
    results_of(trio, leader, acquire("a"), ScriptLoad(source))
    commands = logged(leader)
    script = Eval(source, (name("a"),), (b"you",))
    caller = submit(trio[which], script, set_nx("a"), script)
    trio.settle()
    assert caller.take() == [ScriptReply(b":0\r\n"), Bulk(None), ScriptReply(b":0\r\n")]
    assert logged(leader) == commands
    caller = submit(trio[which], release("a"), script, script)
    trio.settle()
    assert caller.take() == [Released(), ScriptReply(b":1\r\n"), ScriptReply(b":0\r\n")]
    assert logged(leader)[-3:] == [release("a"), script, script]


@pytest.mark.parametrize("fast_path_ranges", [((0, 3),), ((2, 1),), ((5, 1),), ((0, 2**53),)])
def test_invalid_fast_path_ranges_from_peer_are_ignored(
    trio: Trio, fast_path_ranges: tuple[tuple[int, int], ...]
) -> None:
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    operations: list[Operation] = [acquire("a", "you"), acquire("a", "she")]
    forwarded = ForwardCommands(leader.node.core.term, 77, operations, fast_path_ranges)
    leader.node.receive(trio["n2"].id, forwarded)
    caller = submit(leader, acquire("a", "they"))
    trio.settle()
    assert all(is_logged(leader, each) for each in operations)
    assert [type(result) for result in caller.take()] == [Held]


def test_no_fast_rejection_while_commits_are_unapplied(trio: Trio) -> None:
    """The new leader has just learned that the release is committed; the client has long known."""
    client, new = fail_over_after_release(trio)
    while new.node.core.commit_index < new.node.core.term_start:
        run_round(trio, new)
    assert new.node.core.applied_index < new.node.core.commit_index
    new.node.submit(client, [acquire("a", "you")])
    trio.settle()
    assert [type(result) for result in client.take()] == [Granted]


def test_no_fast_rejection_before_first_commit_of_term(trio: Trio) -> None:
    """The new leader does not know that the release is committed."""
    client, new = fail_over_after_release(trio)
    assert new.node.core.applied_index == new.node.core.commit_index
    new.node.submit(client, [acquire("a", "you"), acquire("b")])
    trio.settle()
    assert [type(result) for result in client.take()] == [Granted, Granted]


def fail_over_after_release(trio: Trio) -> tuple[Caller, Server]:
    """Release `a` through n1, then isolate n1. Return the client and the new leader.

    The new leader has the release in its log, but does not know that it is committed.
    """
    old = trio["n1"]
    results_of(trio, old, acquire("a"))
    client = submit(old, release("a"))
    old.turn()
    old.node.core.sync_deferred()
    trio.deliver_all()
    new = up_to_date_follower(trio)
    new.turn()
    trio.deliver_all()
    old.turn()
    assert client.take() == [Released()]
    old.outbox.clear()
    trio.isolated = {"n1"}
    for server in (trio["n2"], trio["n3"]):
        for _ in range(30):
            server.node.core.tick()
        server.outbox.clear()
    new.node.core.campaign()
    while not new.node.core.is_leader:
        run_round(trio, new)
    return client, new


def up_to_date_follower(trio: Trio) -> Server:
    """Return the follower that has all of n1's log; an idle leader replicates to one immediately."""
    last = trio["n1"].node.core.last_index
    return next(each for each in (trio["n2"], trio["n3"]) if each.node.core.last_index == last)


def run_round(trio: Trio, server: Server) -> None:
    """Run a turn on this server and then on the others, delivering messages after each."""
    for each in (server, *(other for other in trio.servers.values() if other is not server)):
        each.turn()
        each.node.core.sync_deferred()
        trio.deliver_all()


def test_expired_hold_causes_no_fast_rejection() -> None:
    """Even though no entry has removed it yet."""
    server = Server().lead()
    server.do(acquire("a", ttl_ms=100), acquire("b", ttl_ms=100), acquire("c", ttl_ms=100))
    server.now_ms += 99
    assert [type(each) for each in server.do(acquire("a", "you"))] == [Held]
    server.now_ms += 1
    assert [type(each) for each in server.do(acquire("b", "you"))] == [Granted]
    assert server.do(set_nx("c")) == [Done()]


def test_fast_rejection_count_is_logged_once_per_second(trio: Trio) -> None:
    """So that all replicas count the same."""
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    for _ in range(20):
        submit(leader, acquire("a", "you"), set_nx("a"))
        submit(trio["n2"], set_nx("a"), acquire("b"))
        trio.pass_time(100)
    trio.pass_time(1_500)
    told = [each.count for each in leader.commands() if isinstance(each, AddRejections)]
    assert 55 < sum(told) <= 60, "the others were logged with other commands"
    assert len(told) <= 4
    assert [each.node.table.totals.refusals for each in trio.servers.values()] == [60] * 3


# --- leadership loss ------------------------------------------------------------------------------


def test_unconfirmed_rejections_are_retried_on_next_leader(trio: Trio) -> None:
    """In the client's order, with one reply each."""
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"), acquire("b"))
    trio.isolated = {"n1"}
    client = submit(leader, set_nx("a"))
    leader.turn()
    leader.node.submit(client, [acquire("a", "she"), set_nx("b")])
    leader.turn()
    assert results_of(trio, elect_behind_n1(trio), release("a")) == [Released()]
    assert client.take() == []
    trio.isolated = set()
    trio.pass_time(500)
    assert [type(result) for result in client.take()] == [Done, Held, Bulk]


def test_unconfirmed_rejection_becomes_no_leader_error(trio: Trio) -> None:
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    trio.isolated = {"n1", "n2", "n3"}
    client = submit(leader, set_nx("a"))
    trio.pass_time(5_000)
    assert client.take() == [NoLeader()]


def test_rejection_is_confirmed_by_commit_of_later_entry(trio: Trio) -> None:
    """If the entry is in the log, the rejection was correct, whichever node is the leader."""
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    client = submit(leader, set_nx("a"))
    leader.turn()
    leader.outbox.clear()
    leader.node.submit(client, [release("a"), acquire("b")])
    leader.turn()
    trio.deliver_all()
    follower = up_to_date_follower(trio)
    follower.turn()
    follower.outbox.clear()
    lose_leadership(trio, leader)
    leader.turn()
    assert client.take() == []
    trio.elect(follower.id)
    trio.pass_time(100)
    assert [type(result) for result in client.take()] == [Bulk, Released, Granted]


def test_rejection_is_retried_if_later_entry_is_overwritten(trio: Trio) -> None:
    leader = trio["n1"]
    results_of(trio, leader, acquire("a"))
    trio.isolated = {"n1"}
    client = submit(leader, set_nx("a"))
    leader.turn()
    leader.node.submit(client, [release("a"), acquire("b")])
    leader.turn()
    assert results_of(trio, elect_behind_n1(trio), release("a")) == [Released()]
    trio.isolated = set()
    trio.pass_time(500)
    results = client.take()
    assert [type(result) for result in results[:1]] == [Done]
    assert len(results) == 3
    assert InDoubt() not in results


def test_split_batch_counts_rejections_once(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = trio["n1"]
    results_of(trio, leader, acquire("k", ttl_ms=0))
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 40)
    before = leader.node.proposals.added
    callers = [submit(leader, acquire(key, "you")) for key in ("k", "a", "b", "c", "k")]
    leader.turn()
    assert leader.node.proposals.added - before == len(callers)
    trio.settle()
    trio.pass_time(2 * limits.REJECTIONS_LOG_INTERVAL_MS)
    kinds = [type(caller.take()[0]) for caller in callers]
    assert kinds == [Held, Granted, Granted, Granted, Held]
    assert [each.node.table.totals.refusals for each in trio.servers.values()] == [2] * 3


# --- when batches are dry-run ---------------------------------------------------------------------


def test_large_batch_is_dry_run_only_after_recent_rejections(trio: Trio) -> None:
    leader = trio["n1"]
    assert isinstance(results_of(trio, leader, acquire("k", ttl_ms=0))[0], Granted)
    assert leader.node.clock_ms < limits.CONTENDED_MS, "the start of a cluster is not a rejection"
    many = [acquire("k", "you") for _ in range(limits.DRY_RUN_ALWAYS_BATCH_MAX + 1)]
    before = len(logged(leader))
    for entries in (len(many), 0):  # the first batch is rejected only when it is applied
        results = results_of(trio, leader, *many)
        assert [type(each) for each in results] == [Held] * len(many)
        assert len(logged(leader)) - before == entries
        before = len(logged(leader))
