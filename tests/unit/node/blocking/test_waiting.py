"""Waiting clients in a cluster: which node replies, and when, across failures."""

from typing import Any

import pytest

from resplock import limits
from resplock.node.messages import Results
from resplock.operations import (
    AcquireOptions,
    Blocked,
    Disconnect,
    Exec,
    GetLock,
    Granted,
    InDoubt,
    LockInfo,
    NodeGone,
    NoLeader,
    Released,
    RevokeUndelivered,
    TimedOut,
    Unblock,
    Unblocked,
)
from resplock.raft.entries import EntryKind
from resplock.state.snapshots import restore
from resplock.types import NodeId
from tests.unit.node.clients import Waiter, execute, holder_of
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    image,
    lose_leadership,
    name,
    release,
    relink_n2,
    with_degraded_n2,
)

ELECTION_TIMEOUT_MS = limits.ELECTION_TIMEOUT_MS_DEFAULT


def waiter_on_each_node(trio: Trio) -> list[Waiter]:
    """Queue one waiter on each node, behind the holder `me`."""
    execute(trio, "n1", acquire("a"))
    waiters = []
    for server in trio.servers.values():
        waiters.append(Waiter(server, server.id).wait())
        trio.settle()
    assert [waiter.take() for waiter in waiters] == [[], [], []]
    return waiters


# --- one node ------------------------------------------------------------------------------------


def test_wait_and_release_in_one_entry_grant_lock() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    waiter, caller = Waiter(server, "you").wait(), Caller()
    server.node.submit(caller, [release("a")])
    server.settle()
    assert caller.take() == [Released(promoted=b"you")]
    assert isinstance(waiter.answer, Granted)
    assert server.kinds().count(EntryKind.BATCH) == 3


def test_wait_for_free_lock_is_granted_immediately() -> None:
    server = Server().lead()
    waiter = Waiter(server, "me").wait()
    server.settle()
    assert isinstance(waiter.answer, Granted)


def test_wait_times_out_without_traffic() -> None:
    """The leader's clock entries advance the time."""
    server = Server().lead()
    server.do(acquire("a"))
    waiter = Waiter(server, "you").wait(wait_ms=200)
    server.pass_time(190)
    assert waiter.answer is None
    server.pass_time(30)
    assert isinstance(waiter.answer, TimedOut)


def test_expired_lock_is_granted_to_waiter() -> None:
    server = Server().lead()
    server.do(acquire("a", ttl_ms=300))
    waiter = Waiter(server, "you").wait()
    server.pass_time(320)
    assert isinstance(waiter.answer, Granted)


def test_restart_drops_onclose_holds_and_waiters() -> None:
    server = Server().lead()
    holder, waiter = Waiter(server, "me"), Waiter(server, "you")
    holder.wait(on_close=True)
    waiter.wait(wait_ms=60_000)
    server.settle()
    server.incarnation += 1
    server.start()
    server.lead()
    assert server.node.table.attached_incarnations() == [("n1", 1)]
    server.pass_time(1_000)
    assert NodeGone(NodeId("n1"), 2) in server.commands()
    assert server.node.table.attached_incarnations() == []
    assert holder_of(server) is None


def test_disconnect_removes_waiter() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    first, second = Waiter(server, "first").wait(), Waiter(server, "second").wait()
    server.settle()
    first.leave()
    server.do(release("a"))
    assert first.take() == []
    assert isinstance(second.answer, Granted)


def test_disconnect_silences_all_waiters_of_one_connection() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    first, second, third = (Waiter(server, owner) for owner in ("first", "second", "third"))
    second.id = first.id
    for waiter in (first, second, third):
        waiter.wait()
    server.settle()
    server.node.submit(Caller(), [release("a")])
    first.leave()
    server.settle()
    assert (first.take(), second.take()) == ([], [])
    assert isinstance(third.answer, Granted)


def test_grant_racing_with_disconnect_is_revoked() -> None:
    """The release and then the waiter's disconnect arrive in the same turn."""
    server = Server().lead()
    server.do(acquire("a"))
    first, second = Waiter(server, "first").wait(), Waiter(server, "second").wait()
    server.settle()
    server.node.submit(Caller(), [release("a")])
    first.leave()
    server.settle()
    assert first.take() == []
    assert any(isinstance(each, RevokeUndelivered) for each in server.commands())
    assert isinstance(second.answer, Granted)


def test_undelivered_grant_passes_to_next_waiter() -> None:
    server = Server().lead()
    server.do(acquire("a"))
    first, second = Waiter(server, "first").wait(), Waiter(server, "second").wait()
    server.settle()
    server.do(release("a"))
    granted = first.answer
    assert isinstance(granted, Granted)
    server.node.release_undelivered(acquire("a", "first"), granted)
    server.settle()
    assert isinstance(second.answer, Granted)


def test_each_release_wakes_one_of_1000_waiters() -> None:
    server = Server().lead()
    server.do(acquire("a", "w-1"))
    waiters = [Waiter(server, f"w{number}").wait() for number in range(1_000)]
    server.settle()
    for number, waiter in enumerate(waiters):
        assert server.do(release("a", f"w{number - 1}")) == [Released(promoted=b"w%d" % number)]
        assert isinstance(waiter.answer, Granted)
        assert not any(later.results for later in waiters[number + 1 : number + 3])
    assert not any(waiter.results for waiter in waiters)


# --- three nodes ---------------------------------------------------------------------------------


def test_handoff_reaches_waiter_on_any_node_without_delay(trio: Trio) -> None:
    """No tick passes: the leader announces a commit that concerns another node's client."""
    waiters, owner = waiter_on_each_node(trio), "me"
    for waiter in waiters:
        assert execute(trio, "n1", release("a", owner)) == [
            Released(promoted=waiter.owner.encode())
        ]
        assert isinstance(waiter.answer, Granted)
        owner = waiter.owner


def test_only_remote_handoff_is_sent_to_all_followers_before_commit(trio: Trio) -> None:
    waiter_on_each_node(trio)
    trio.pass_time(100)  # the leader chooses its eager follower
    leader = trio["n1"]
    for owner, recipients in (("me", 1), ("n1", 2), ("n2", 2), ("n3", 1)):
        leader.node.submit(Caller(), [release("a", owner)])
        leader.turn()
        assert len({message.to_id for message in leader.outbox}) == recipients
        trio.settle()


def test_local_handoff_does_not_announce_commit(trio: Trio) -> None:
    waiter = waiter_on_each_node(trio)[0]
    execute(trio, "n1", release("a"))
    assert isinstance(waiter.answer, Granted)
    assert trio["n2"].node.core.commit_index < trio["n1"].node.core.commit_index


def test_wait_may_end_before_blocked_reply_arrives(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Blocked reply is late, because Raft messages do not queue behind forwarded ones."""
    # The entry's origins would reveal the outcome first.
    monkeypatch.setattr("resplock.node.leader.origins_of", lambda batch: None)
    execute(trio, "n1", acquire("a"))
    leader, follower = trio["n1"], trio["n2"]
    waiter = Waiter(follower, "you").wait()
    follower.turn()
    trio.deliver_all()
    trio.deliver_all()
    leader.turn()
    trio.deliver_all()
    for _ in range(3):
        for server in trio.servers.values():
            server.turn()
        late = [mail for mail in leader.node_outbox if isinstance(mail[1], Results)]
        for mail in late:
            leader.node_outbox.remove(mail)
        trio.deliver_all()
        if late:
            break
    [(_, results)] = late
    assert isinstance(results, Results)
    assert isinstance(results.packed[0], Blocked)
    execute(trio, "n1", release("a"))
    trio.pass_time(2_000)
    assert waiter.answer is None
    follower.node.receive(NodeId("n1"), results)
    trio.settle()
    assert isinstance(waiter.answer, Granted)


def test_wait_on_follower_times_out(trio: Trio) -> None:
    execute(trio, "n1", acquire("a"))
    waiter = Waiter(trio["n2"], "you").wait(wait_ms=200)
    trio.pass_time(300)
    assert isinstance(waiter.answer, TimedOut)


def test_queue_survives_leader_change(trio: Trio) -> None:
    """Including the old leader's waiters, as long as its process lives."""
    former, second, third = waiter_on_each_node(trio)
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    trio.pass_time(2 * ELECTION_TIMEOUT_MS)
    leader = next(each for each in trio.servers.values() if each.node.core.is_leader)
    assert leader is not trio["n1"]
    assert execute(trio, leader.id, release("a")) == [Released(promoted=b"n1")]
    assert former.answer is None, "it is cut off"
    assert execute(trio, leader.id, release("a", "n1")) == [Released(promoted=b"n2")]
    assert isinstance(second.answer, Granted)
    trio.isolated = set()
    trio.link(trio["n1"])
    trio.pass_time(ELECTION_TIMEOUT_MS)
    assert isinstance(former.answer, Granted), "as it was, at that place in the log"
    assert third.answer is None


def test_forwarded_wait_is_in_doubt_if_link_breaks() -> None:
    trio = with_degraded_n2()
    execute(trio, "n1", acquire("a"))
    waiter = Waiter(trio["n2"], "you").wait()
    trio["n2"].turn()
    trio.unlink(trio["n1"])
    trio["n2"].turn()
    assert waiter.answer == InDoubt()


def test_wait_without_leader_gets_no_leader() -> None:
    trio = Trio()
    trio.isolated = {"n1", "n2", "n3"}
    waiter = Waiter(trio["n2"], "you").wait()
    trio.pass_time(3 * ELECTION_TIMEOUT_MS)
    assert waiter.answer == NoLeader()


def test_wait_on_isolated_follower_is_in_doubt_after_timeout(trio: Trio) -> None:
    execute(trio, "n1", acquire("a"))
    waiter = Waiter(trio["n2"], "you").wait(wait_ms=1_000)
    trio.settle()
    trio.isolated = {"n2"}
    trio.pass_time(1_000 + 2 * ELECTION_TIMEOUT_MS - 100)
    assert waiter.answer is None
    trio.pass_time(1_000)
    assert waiter.answer == InDoubt()


def test_retry_on_another_node_takes_over_waiter(trio: Trio) -> None:
    execute(trio, "n1", acquire("a"))
    first = Waiter(trio["n2"], "you").wait(request=b"r1")
    trio.settle()
    second = Waiter(trio["n3"], "you").wait(request=b"r1")
    trio.settle()
    assert first.answer == Unblocked("disconnected")
    execute(trio, "n1", release("a"))
    assert isinstance(second.answer, Granted)


def test_client_unblock_ends_wait_from_any_node(trio: Trio) -> None:
    execute(trio, "n1", acquire("a"))
    one, two = Waiter(trio["n2"], "one").wait(), Waiter(trio["n2"], "two").wait()
    trio.settle()
    execute(trio, "n2", Unblock(one.id, error=False))
    assert isinstance(one.answer, TimedOut)
    execute(trio, "n3", Unblock(two.id, error=True))
    assert two.answer == Unblocked("unblocked")
    assert execute(trio, "n1", release("a")) == [Released()]


# --- snapshots -----------------------------------------------------------------------------------


def test_snapshot_keeps_live_waits_and_leaves_ended_in_doubt(trio: Trio) -> None:
    """One of two waits ends while its node is isolated, and the entry is compacted."""
    leader, follower = trio["n1"], trio["n3"]
    execute(trio, "n1", acquire("a"), acquire("b"))
    ended, waits = Waiter(follower, "one").wait("a"), Waiter(follower, "two").wait("b")
    trio.settle()
    trio.isolated = {"n3"}
    execute(trio, "n1", release("a"))
    leader.snapshot()
    meta = leader.log.snapshot
    trio.isolated = set()
    assert follower.node.snapshots.on_received(meta, restore(iter(leader.chunks)))
    trio.settle()
    assert ended.answer == InDoubt()
    assert waits.answer is None
    execute(trio, "n1", release("b"))
    trio.pass_time(100)
    assert isinstance(waits.answer, Granted)
    assert image(follower.node.table) == image(leader.node.table)


def test_grant_in_snapshot_is_revoked_if_client_has_left(trio: Trio) -> None:
    leader, follower = trio["n1"], trio["n3"]
    execute(trio, "n1", acquire("a"))
    waiter = Waiter(follower, "you").wait(ttl_ms=0)
    trio.settle()
    trio.isolated = {"n3"}
    execute(trio, "n1", release("a"))
    waiter.leave()
    leader.snapshot()
    trio.isolated = set()
    assert follower.node.snapshots.on_received(leader.log.snapshot, restore(iter(leader.chunks)))
    trio.settle()
    trio.pass_time(3_000)
    assert waiter.take() == []
    assert holder_of(leader) is None


def test_grant_in_snapshot_is_kept_if_owner_reconnected(trio: Trio) -> None:
    leader, follower = trio["n1"], trio["n3"]
    execute(trio, "n1", acquire("a"))
    former = Waiter(follower, "you").wait()
    trio.settle()
    trio.isolated = {"n3"}
    former.leave()
    present = Waiter(leader, "you").wait()
    execute(trio, "n1", release("a"))
    assert isinstance(present.answer, Granted)
    leader.snapshot()
    trio.isolated = set()
    assert follower.node.snapshots.on_received(leader.log.snapshot, restore(iter(leader.chunks)))
    trio.settle()
    trio.pass_time(3_000)
    assert holder_of(leader) == b"you"


# --- disconnects ----------------------------------------------------------------------------------


def test_disconnect_is_logged_once_leader_is_elected(trio: Trio) -> None:
    _, second, third = waiter_on_each_node(trio)
    trio.isolated = {"n1", "n2", "n3"}
    trio.pass_time(100)
    second.leave()
    trio.pass_time(5 * ELECTION_TIMEOUT_MS)
    assert trio["n2"].node.pending_disconnects == 1
    assert not any(server.node.core.is_leader for server in trio.servers.values())
    trio.isolated = set()
    trio.pass_time(6 * ELECTION_TIMEOUT_MS)
    assert trio["n2"].node.pending_disconnects == 0
    info = trio["n1"].peek(GetLock(name("a"), waiters=True))
    assert isinstance(info, LockInfo)
    assert b"n2" not in [waiter.owner for waiter in info.waiters or ()]
    assert second.take() == []
    assert third.answer is None


@pytest.mark.parametrize("lost", ["question", "answer"])
def test_disconnect_is_retried_after_leader_failure(trio: Trio, lost: str) -> None:
    _, second, _ = waiter_on_each_node(trio)
    second.leave()
    trio["n2"].turn()
    if lost == "answer":
        trio.deliver_all()
        trio["n1"].turn()
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    trio.pass_time(4 * ELECTION_TIMEOUT_MS)
    leader = next(trio[each] for each in ("n2", "n3") if trio[each].node.core.is_leader)
    assert Disconnect((second.id,)) in leader.commands()
    assert trio["n2"].node.pending_disconnects == 0


@pytest.mark.parametrize("is_transaction", [False, True])
def test_lost_acquire_of_disconnected_client_is_not_resubmitted(
    trio: Trio, is_transaction: bool
) -> None:
    client = Waiter(trio["n2"], "me")
    command = acquire("a", options=AcquireOptions(on_close=True, client=client.id))
    trio["n2"].node.submit(client, [Exec((command,)) if is_transaction else command])
    trio["n2"].turn()
    relink_n2(trio)
    client.leave()
    trio.pass_time(1_000)
    assert Disconnect((client.id,)) in trio["n1"].commands()
    assert holder_of(trio["n1"]) is None


def test_disconnect_is_forwarded_in_redirect_mode() -> None:
    """The client may have attached while this node was the leader."""
    trio = Trio(redirects=True)
    trio.elect("n1")
    waiter = Waiter(trio["n1"], "me").wait(on_close=True)
    trio.settle()
    assert isinstance(waiter.answer, Granted)
    lose_leadership(trio, trio["n1"])
    trio.elect("n2")
    waiter.leave()
    trio.pass_time(100)
    assert holder_of(trio["n2"]) is None


@pytest.mark.parametrize("request_id", [b"", b"r1"])
def test_late_reply_to_closed_client_keeps_owners_grant(trio: Trio, request_id: bytes) -> None:
    """Meanwhile the owner has acquired the lock through another connection."""
    leader, follower = trio["n1"], trio["n2"]
    execute(trio, "n1", acquire("a"))
    former = Waiter(follower, "you").wait(request=request_id)
    late: list[Any] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(follower.node, "receive", lambda *mail: late.append(mail))
        trio.settle()
        former.leave()
        trio.settle()
        present = Waiter(leader, "you").wait(request=request_id)
        trio.settle()
        execute(trio, "n1", release("a"))
        trio.pass_time(100)
    assert isinstance(present.answer, Granted)
    for mail in late:
        follower.node.receive(*mail)
    trio.pass_time(limits.WAITER_GRACE_MS + 1_000)
    assert holder_of(leader) == b"you"


# --- failed nodes ---------------------------------------------------------------------------------


def behind_a_client_of_n3(trio: Trio) -> Waiter:
    """Return a waiter for a lock that a client of n3 holds with ONCLOSE and no TTL."""
    tied, waiter = Waiter(trio["n3"], "tied"), Waiter(trio["n2"], "waits")
    tied.wait(on_close=True, ttl_ms=0)
    trio.settle()
    waiter.wait(wait_ms=60_000)
    trio.settle()
    return waiter


def test_disconnected_node_loses_its_onclose_holds(trio: Trio) -> None:
    waiter = behind_a_client_of_n3(trio)
    trio.unlink(trio["n3"])
    trio.isolated = {"n3"}
    trio.pass_time(limits.NODE_GONE_MS - 500)
    assert waiter.answer is None
    assert trio["n3"].node.isolated_ms is None
    trio.pass_time(1_000)
    assert isinstance(waiter.answer, Granted)
    assert trio["n3"].node.isolated_ms is not None
    assert trio["n1"].commands().count(NodeGone(NodeId("n3"), 0)) == 1


def test_hung_node_loses_its_onclose_holds(trio: Trio) -> None:
    """Its links stay up, because its kernel acknowledges data that the process never reads."""
    waiter = behind_a_client_of_n3(trio)
    trio.isolated = {"n3"}
    trio.pass_time(limits.NODE_GONE_MS)
    assert waiter.answer is None
    trio.pass_time(ELECTION_TIMEOUT_MS + 1_000)
    assert isinstance(waiter.answer, Granted)


def test_restart_drops_only_old_onclose_holds(trio: Trio) -> None:
    leader, old = trio["n1"], trio["n3"]
    former = Waiter(old, "former").wait(on_close=True, ttl_ms=0)
    trio.settle()
    assert isinstance(former.answer, Granted)
    trio.unlink(old)
    old.log.crash()
    old.incarnation += 1
    old.start()
    trio.link(old)
    trio.pass_time(1_000)
    assert leader.commands().count(NodeGone(NodeId("n3"), 2)) == 1
    assert holder_of(leader) is None
    present = Waiter(old, "present").wait(on_close=True, ttl_ms=0)
    trio.settle()
    assert isinstance(present.answer, Granted)
    trio.pass_time(2 * limits.NODE_GONE_MS)
    assert holder_of(leader) == b"present"


def test_new_leader_drops_onclose_holds_of_failed_leader(trio: Trio) -> None:
    tied = Waiter(trio["n1"], "tied").wait(on_close=True, ttl_ms=0)
    trio.settle()
    assert isinstance(tied.answer, Granted)
    trio.unlink(trio["n1"])
    trio.isolated = {"n1"}
    trio.pass_time(limits.NODE_GONE_MS + 4 * ELECTION_TIMEOUT_MS)
    assert holder_of(trio["n2"]) is None


# --- events --------------------------------------------------------------------------------------


def test_every_node_emits_events_in_log_order(trio: Trio) -> None:
    for server in trio.servers.values():
        server.node.keeps_events = True
    waiter = Waiter(trio["n2"], "you")
    execute(trio, "n1", acquire("a"))
    waiter.wait()
    trio.settle()
    execute(trio, "n1", release("a"))
    trio.pass_time(100)
    kinds = [[each.kind for each in server.events] for server in trio.servers.values()]
    assert kinds == [["acquired", "queued", "released", "del", "acquired"]] * 3
    assert trio["n1"].node.take_events() == []
