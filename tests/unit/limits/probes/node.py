"""Probes of the limits in the node and in Raft that a short simulation does not reach."""

from fractions import Fraction
from functools import partial
from operator import attrgetter
from typing import Any
from unittest.mock import Mock, patch

import msgspec

from resplock import limits
from resplock import operations as ops
from resplock.node.admin_requests import CheckConsistency
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.initial_token import clock_token
from resplock.node.log_retention import LogRetention
from resplock.node.messages import MemoryLimit, Results, decode, encode, pack_query_results
from resplock.node.pending_user_changes import LoggedUsers
from resplock.node.recovery.rebuild import StateRebuild
from resplock.node.recovery.unapplied_bytes import UnappliedBytes
from resplock.node.requests import query_window
from resplock.node.requests.reply_lag import ReplyLag
from resplock.raft import codec, elections, messages
from resplock.raft.log import entry_bytes
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.raft.membership import read_membership
from resplock.raft.proposals import is_near_commit
from resplock.server.membership import restore
from tests.unit.limits.probes.harness import (
    each,
    probe,
    succeeds,
    words,
)
from tests.unit.node.servers import Caller, Server, Trio, acquire, led_by_n1
from tests.unit.raft.cluster import Cluster
from tests.unit.server.history.replica import bind
from tests.unit.state.harness import new_table


def forwarded_messages(trio: Trio, n: int) -> list[Any]:
    """Return the messages that a follower sends immediately for `n` queries."""
    caller = Caller()
    for _ in range(n):
        trio["n2"].node.submit_query(caller, bind("GET k"))
    trio["n2"].turn()
    sent = [message for _, message in trio["n2"].node_outbox]
    trio.settle()
    assert caller.take() == [ops.Bulk(None)] * n
    return sent


probe("READS_FORWARDED_MAX")(lambda n: len(forwarded_messages(led_by_n1(), n)) == 1)


@probe("QUERY_WINDOW_BYTES", 5_000, is_threshold=True)
def awaited_reply_bytes(n: int) -> bool:
    with (
        patch.object(limits, "READS_FORWARDED_MAX", 1),
        patch.object(query_window, "_QUERY_BYTES", n),
    ):
        return len(forwarded_messages(led_by_n1(), 2)) == 2


@probe("node.messages._QUERY_RESULTS_BYTES_MAX")
def relayed_reply_bytes(n: int) -> bool:
    overhead = len(encode(ops.Bulk(bytes(100_000)))) - 100_000
    packed = pack_query_results([ops.Bulk(bytes(n - overhead))])
    message = Results(limits.INTEGER_MAX, packed, limits.INTEGER_MAX)
    return isinstance(decode(encode(message)).packed[0], ops.Bulk)


@probe("node.requests.reply_lag._REPLIES_MAX")
def tracks_replies_separately(n: int) -> bool:
    lag = ReplyLag()
    for resolved in range(n):
        lag.add(resolved + 1, resolved, 0)
    visible = lag.visible(n, n - 1)
    assert visible < lag.visible(n, n) == n
    return visible == n - 1


@probe("OVERDUE_LOCKS_PER_ENTRY", 20)
def overdue_locks(n: int) -> bool:
    server = Server().lead()
    server.do(*map(bind, each("SET w@ v PX 10", n)))
    server.now_ms += 20
    assert server.look(bind(f"EXISTS {words(n)}")) == ops.Number(0)
    [expiry] = [command for command in server.commands() if isinstance(command, ops.ExpireOverdue)]
    return len(expiry.names) == n


def logged_entries(disconnects: Disconnects) -> list[list[Any]]:
    entries = []
    while disconnects.is_due:
        entries.append(disconnects.take())
        disconnects.deliver([ops.Done()] * len(entries[-1]))
    return entries


@probe("ITEMS_PER_REPORT")
def returned_items(n: int) -> bool:
    disconnects = Disconnects()
    for ticket in range(n):
        disconnects.return_item(ticket)
    entries = logged_entries(disconnects)
    assert [ticket for [report] in entries for ticket in report.returned] == list(range(n))
    return len(entries) == 1


def revoked_in_one_entry(owners: list[str]) -> bool:
    disconnects = Disconnects()
    for owner in owners:
        disconnects.add_undelivered(ops.RevokeUndelivered((b"\0k",), owner.encode(), 1))
    entries = logged_entries(disconnects)
    assert [revoke.owner.decode() for entry in entries for revoke in entry] == owners
    return len(entries) == 1


probe("UNDELIVERED_PER_ENTRY")(lambda n: revoked_in_one_entry(each("o@", n)))
probe("UNDELIVERED_BYTES_PER_ENTRY", 100, is_threshold=True)(
    lambda n: revoked_in_one_entry(["o" * (n - len("\0k")), "last"])
)


def defers_memory_limit(used_bytes: int, commands: int) -> bool:
    server = Server().lead()
    server.node.table.memory.used_bytes = used_bytes
    server.node.set_memory_limit(MemoryLimit(1 << 30, is_default=True))
    assert server.do(*[bind("DEL k")] * commands) == [ops.Number(0)] * commands
    return server.node.table.memory.limits.enforced is None


probe("MEMORY_DEFERRED_BYTES_MAX", is_threshold=True)(lambda n: defers_memory_limit(n, 1))
probe("MEMORY_DEFERRED_COMMANDS_MAX")(lambda n: defers_memory_limit(0, n))
probe("CLOCK_TOKEN_MAX", 5_000)(lambda n: clock_token(Fraction(n, 1000)) == n)


@probe("DIVERGED_BUCKETS_MAX", 3)
@probe("DIVERGED_KEYS_MAX", 3)
def names_all_diverged_keys(n: int) -> bool:
    trio = led_by_n1()
    table = trio["n3"].node.table
    table.apply(100, table.clock_ms, [bind(line) for line in each("SET k@ v", n)])
    trio["n1"].node.submit_admin(Caller(), CheckConsistency())
    trio.pass_time(3 * limits.CONSISTENCY_CHECK_LEAD_MS)
    result = trio["n1"].node.recovery.checker.last
    assert result.diverged == ("n3",)
    assert result.has_more_keys == (len(result.keys) < n)
    return not result.has_more_keys


@probe("LOG_RETENTION_FACTOR")
def retains_log(n: int) -> bool:
    retention = LogRetention(Mock(progress={"n2": Mock(id="n2")}, applied_index=0), Mock(), 1 << 40)
    retention.on_transfer_started("n2", 10)
    retention.on_snapshot_started(10, 0)
    retention.on_snapshot_started(20, n * 1_000)
    return retention.compactable_index(20, 1_000) < 10


# --- pages of the log ----------------------------------------------------------------------------


def with_log_bytes(n: int) -> Server:
    """Return a leader whose log has exactly `n` bytes, and ends with a write of the key `k`."""

    def after_write(size: int) -> Server:
        server = Server().lead()
        server.do(bind("SET k " + "v" * size))
        return server

    return after_write(1_000 + n - sum(map(entry_bytes, after_write(1_000).entries)))


def unapplied(server: Server) -> Mock:
    """Return a view of a leader's core in which nothing has been applied."""
    core = server.node.core
    return Mock(
        log=core.log,
        skips=core.skips,
        applied_index=0,
        last_index=core.last_index,
        commit_index=core.commit_index,
    )


@probe("node.recovery.unapplied_bytes._BYTES_PER_UPDATE", 2_000)
def counts_in_one_update(n: int) -> bool:
    counter = UnappliedBytes(unapplied(with_log_bytes(n)), 1 << 30)
    counter.update()
    first = counter._bytes
    counter.update()
    assert counter._bytes == n
    return first == n


@probe("node.pending_user_changes._PAGE_BYTES", 2_000)
def scans_one_page(n: int) -> bool:
    core = unapplied(with_log_bytes(n))
    users = LoggedUsers(core)
    is_done = users.scan(core.commit_index)
    assert users.scan(core.commit_index)
    return is_done


@probe("node.recovery.rebuild._PAGE_BYTES", 2_000)
def rebuilds_from_one_page(n: int) -> bool:
    node, table = with_log_bytes(n).node, new_table()
    kind = type(node.core.log)
    with patch.object(kind, "entries_from", autospec=True, side_effect=kind.entries_from) as read:
        assert StateRebuild(node.core, table, 0).work(lambda: False)
    assert list(table.locks) == list(node.table.locks)
    return read.call_count == 1


@probe("raft.membership._SCAN_BYTES", 2_000)
def finds_members_in_one_page(n: int) -> bool:
    log = with_log_bytes(n).log
    reader = Mock(wraps=log, snapshot=log.snapshot)
    read_membership(reader, None, Mock())
    assert reader.entries.call_args.args[0] == log.last_index + 1
    return reader.entries.call_count == 2  # the last page is empty


@probe("server.membership.restore._READ_BYTES", 2_000)
def restores_from_one_page(n: int) -> bool:
    log = with_log_bytes(n).log
    reader = Mock(wraps=log, last_index=log.last_index)
    assert list(restore._entries_after(reader, 0)) == log.kept
    return reader.entries.call_count == 1


# --- Raft ----------------------------------------------------------------------------------------


@probe("INFLIGHT_BYTES_MAX", is_threshold=True)
def inflight_bytes(n: int) -> bool:
    progress = led_by_n1()["n1"].node.core.progress["n2"]
    progress.window.add(1_000, n)
    return not progress.window.is_full


@probe("CATCH_UP_BYTES_PER_READY", is_threshold=True)
def reads_next_entry_from_disk(n: int) -> bool:
    cluster = Cluster(3, tail_bytes_max=1)
    leader = cluster.elect("n1")
    leader.withhold_entries("n3", withhold=True)
    for size in (n - 32, 8, 8):  # see `entry_bytes`
        cluster.propose("n1", size=size)
        cluster.settle()
    leader.withhold_entries("n3", withhold=False)
    cluster.work("n1")
    appends = len(leader.progress["n3"].window)
    cluster.settle()
    assert cluster.core("n3").last_index == leader.last_index
    return appends > 1


@probe("PROMOTION_LAG_MAX", 20)
def promotion_lag(n: int) -> bool:
    server = Server().lead()
    server.do(*[bind("SET k v")] * n)
    return is_near_commit(server.node.core, server.node.core.commit_index - n)


@probe("EARLY_VOTES_MAX")
def early_elections(n: int) -> bool:
    core = Trio()["n1"].node.core
    for _ in range(n):
        elections.schedule_early_campaign(core)
        elections.campaign_early(core)
    return core.early_campaigns == n


@probe("PRE_VOTE_YIELDS_MAX")
def yields_to_rival(n: int) -> bool:
    core = Trio()["n2"].node.core
    for _ in range(n):
        core.campaign()
        core.step(messages.PreVoteRequest(0, "n1", "n2", 0, 0))
    return core.role is core.passive_role


@probe("raft.messages.TERM_JUMP_MAX")
def adopts_term(n: int) -> bool:
    trio = led_by_n1()
    trio["n1"].do(acquire("k"))
    message = trio["n1"].outbox[0]
    core = trio[message.to_id].node.core
    core.step(msgspec.structs.replace(message, term=message.term + n))
    return core.term > message.term


@probe("raft.messages.PAYLOAD_BYTES_MAX")
def entry_payload(n: int) -> bool:
    leader = led_by_n1()["n1"]
    if leader.node.core.propose(bytes(n), 1, leader.node.clock_ms) is None:
        return False
    leader.work()
    assert len(codec.decode(codec.encode(leader.outbox[0])).entries[-1].payload) == n
    return True


@probe("raft.messages.MESSAGE_BYTES_MAX", 2_000)
def message_bytes(n: int) -> bool:
    def encoded(size: int) -> bytes:
        leader = led_by_n1()["n1"]
        leader.do(bind("SET k " + "v" * size))
        return codec.encode(leader.outbox[0])

    return succeeds(messages.PeerError, codec.decode, encoded(1_000 + n - len(encoded(1_000))))


def is_valid(value: object, kind: Any) -> bool:
    decode = msgspec.msgpack.Decoder(kind).decode
    return succeeds(msgspec.ValidationError, decode, msgspec.msgpack.encode(value))


probe("raft.messages.NODE_ID_CHARACTERS_MAX")(lambda n: is_valid("n" * n, messages.Name))
probe("raft.messages.UUID_CHARACTERS_MAX")(lambda n: is_valid(AckWatermark("u" * n), AckWatermark))
probe("raft.log_reports.WATERMARKS_MAX")(
    lambda n: is_valid(LogReport(1, 1, 1, (AckWatermark("u"),) * n), LogReport)
)


def keeps_reports(path: str, n: int) -> bool:
    """Fill one of a node's queues of reports for the server's log."""
    queue = attrgetter(path)(Server().node)
    queue.extend(range(n))
    assert queue[-1] == n - 1
    return 0 in queue


probe("raft.events.EVENTS_MAX")(partial(keeps_reports, "core.events"))
probe("node.cluster.leader_priority._UNLOGGED_MAX")(partial(keeps_reports, "priorities.unlogged"))
probe("node.recovery.consistency_check._UNLOGGED_MAX")(
    partial(keeps_reports, "recovery.checker.unlogged")
)
probe("node.recovery.state_health._UNLOGGED_MAX")(
    partial(keeps_reports, "recovery.health.unlogged")
)
