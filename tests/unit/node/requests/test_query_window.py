"""The limit on the reply bytes of outstanding queries."""

import pytest

from resplock import limits
from resplock.node.messages import AclOutdated
from resplock.resp.commands import find
from tests.unit.node.servers import Caller, Trio

VALUE = "x" * 60_000
QUERIES = 600


def submit_reads(trio: Trio, write: str, read: str) -> Caller:
    """Store a large value, and let a follower forward many reads of it."""
    lines = f"{write} {VALUE}".encode().split(), read.encode().split()
    operation, query = (find(argv).bind(argv, 0) for argv in lines)
    trio["n1"].node.submit(Caller(), [operation])
    trio.pass_time(200)
    caller = Caller()
    for _ in range(QUERIES):
        trio["n2"].node.submit_query(caller, query)
    trio["n2"].settle()  # fails if the waiting queries keep the node busy
    return caller


def forwarded(trio: Trio) -> int:
    return sum(len(message.queries) for _, message in trio["n2"].node_outbox)


@pytest.mark.parametrize(
    ("write", "read"), [("SET k", "GET k"), ("HSET k f", "HGET k f"), ("RPUSH k", "LRANGE k 0 -1")]
)
def test_large_replies_fit_into_link(trio: Trio, write: str, read: str) -> None:
    caller = submit_reads(trio, write, read)
    assert forwarded(trio) * len(VALUE) < limits.PEER_UNSENT_BYTES_MAX < QUERIES * len(VALUE)
    trio.settle()
    assert caller.results == [caller.results[0]] * QUERIES
    assert VALUE in repr(caller.results[0])


@pytest.mark.parametrize("read", ["LLEN k", "GET other"])
def test_short_replies_take_one_round_trip(trio: Trio, read: str) -> None:
    submit_reads(trio, "RPUSH k", read)
    assert forwarded(trio) == QUERIES


def test_broken_link_empties_window(trio: Trio) -> None:
    caller = submit_reads(trio, "SET k", "GET k")
    trio["n2"].node_outbox.clear()
    trio.link(trio["n2"])
    trio.pass_time(200)
    trio.settle()
    assert len(caller.results) == QUERIES


def test_repeated_fields_count_each_time(trio: Trio) -> None:
    submit_reads(trio, "HSET k f", "HMGET k" + " f" * 10)
    assert 0 < forwarded(trio) * 10 * len(VALUE) < limits.PEER_UNSENT_BYTES_MAX


def test_leader_spreads_large_reads_over_turns(trio: Trio) -> None:
    submit_reads(trio, "SET k", "GET other")
    trio.settle()
    leader, callers = trio["n1"], [Caller() for _ in range(QUERIES)]
    query = find([b"GET", b"k"]).bind([b"GET", b"k"], 0)
    for caller in callers:
        leader.node.submit_query(caller, query)
    replies, take_replies = [], leader.node.take_replies
    leader.node.take_replies = lambda: replies.append(take_replies()) or replies[-1]
    leader.settle()
    trio.settle()
    assert [client for turn in replies for client, _ in turn] == callers
    assert (max(map(len, replies)) - 1) * len(VALUE) < limits.QUERY_WINDOW_BYTES


def test_congested_link_gets_no_replies_until_queries_are_repeated(trio: Trio) -> None:
    leader, follower, caller = trio["n1"], trio["n2"], Caller()
    lines = [b"SET", b"k", VALUE.encode()], [b"GET", b"k"], [b"GET", b"other"]
    write, *reads = (find(argv).bind(argv, 0) for argv in lines)
    trio.drops_entries_to = {"n2"}
    leader.node.submit(Caller(), [write])
    trio.pass_time(200)
    expected = [leader.peek(query) for query in reads]
    assert VALUE in repr(expected[0])
    for query in reads * QUERIES:
        follower.node.submit_query(caller, query)
    follower.settle()
    assert forwarded(trio) == 2 * QUERIES  # the follower lacks the large value
    while follower.node_outbox:
        leader.node.receive(follower.id, follower.node_outbox.popleft()[1])
    leader.settle()  # starts the queries that fit into the window

    leader.node.link_congested(follower.id)
    leader.settle()
    assert {type(message) for _, message in leader.node_outbox} == {AclOutdated}
    trio.settle()
    assert caller.results == expected * QUERIES


@pytest.mark.parametrize(
    ("writes", "read", "reply_bytes"),
    [
        ([f"LOCK.ENQUEUE k owner{n}" for n in range(201)], "LOCK.GET k WAITERS", 200 * 250),
        ([f"LOCK.ENQUEUE k {n:0500}" for n in range(101)], "LOCK.GET k WAITERS", 100 * 750),
        ([f"LOCK.ACQUIRE k owner{n} SHARED" for n in range(200)], "LOCK.GET k", 200 * 250),
        ([f"HSET k owner{n} 1" for n in range(200)], "LOCK.GET k", 200 * 250),
        ([f"SADD k {'x' * 100}"], "SRANDMEMBER k -1000", 1000 * 100),
        (["RPUSH k 1", f"SET v1 {VALUE}"], "SORT_RO k GET v*", len(VALUE)),
    ],
    ids=["waiters", "long owners", "holders", "hash", "repeated elements", "other keys"],
)
def test_window_counts_whole_reply(
    trio: Trio, writes: list[str], read: str, reply_bytes: int
) -> None:
    *operations, query = (
        find(argv).bind(argv, 0) for argv in (line.encode().split() for line in (*writes, read))
    )
    trio["n1"].node.submit(Caller(), operations)
    trio.pass_time(200)
    for _ in range(QUERIES):
        trio["n2"].node.submit_query(Caller(), query)
    trio["n2"].settle()
    assert (
        0 < forwarded(trio) <= limits.QUERY_WINDOW_BYTES // reply_bytes + limits.READS_FORWARDED_MAX
    )
