"""How the voters' memory limits get into the log."""

import pytest
from msgspec.structs import replace

from resplock import levels, limits
from resplock.node.admin_requests import AdminRequest, RemoveServer, TransferLeadership
from resplock.node.messages import MemoryLimit, decode, encode
from resplock.operations import Done, Exec, Granted, Operation, SetMemoryLimits, SetRange, SetString
from resplock.raft.messages import PeerError
from resplock.state import large_writes
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.types import NodeId, lock_name
from tests.unit.node.servers import Caller, Server, Trio, acquire, led_by_n1

MB = 1 << 20
DEFAULT = MemoryLimit(100 * MB, is_default=True)


def configure(server: Server, limit: MemoryLimit) -> None:
    server.settings = replace(server.settings, memory_limit=limit)
    server.node.set_memory_limit(limit)


def cluster(**sizes: int) -> Trio:
    """Return a cluster with default limits, except for the nodes in `sizes`."""
    trio = led_by_n1()
    for id, server in trio.servers.items():
        configure(server, MemoryLimit(sizes[id]) if id in sizes else DEFAULT)
    trio.pass_time(200)
    return trio


def logged(server: Server) -> list[Operation]:
    return [each for each in server.commands() if isinstance(each, SetMemoryLimits)]


def enforced(trio: Trio, id: str = "n1") -> int:
    return trio[id].node.table.memory.limit_bytes


def values(count: int, size: int = 60_000) -> list[Operation]:
    return [SetRange(lock_name(0, b"%d" % number), size, b"x") for number in range(count)]


def submit(trio: Trio, id: str, *operations: Operation) -> list[object]:
    caller = Caller()
    trio[id].node.submit(caller, operations)
    trio.pass_time(100)
    return list(caller.take())


def request(trio: Trio, admin_request: AdminRequest) -> None:
    operator = Caller()
    trio["n1"].node.submit_admin(operator, admin_request)
    trio.pass_time(500)
    assert len(operator.take()) == 1


def test_default_limits_leave_the_first_fencing_tokens_unchanged() -> None:
    with_limits, without = cluster(), led_by_n1()
    [first], [second] = (submit(each, "n2", acquire("a")) for each in (with_limits, without))
    assert isinstance(first, Granted)
    assert first == second
    assert logged(with_limits["n1"]) == []


@pytest.mark.parametrize("as_transaction", [False, True])
def test_default_limits_are_logged_ahead_of_a_burst(as_transaction: bool) -> None:
    trio = cluster()
    configure(trio["n3"], MemoryLimit(MB, is_default=True))
    trio.pass_time(100)
    burst = values(limits.MEMORY_DEFERRED_COMMANDS_MAX + 1)
    results = submit(trio, "n2", *([Exec(tuple(burst))] if as_transaction else burst))
    assert results[-1] == (OUT_OF_MEMORY if as_transaction else large_writes.REJECTED)
    assert len(logged(trio["n1"])) == 1


def test_default_limits_are_logged_once_data_grows() -> None:
    trio = cluster()
    submit(trio, "n1", *values(17))
    assert enforced(trio) == 0
    submit(trio, "n1", *values(18))
    trio.pass_time(1_000)
    assert [enforced(trio, id) for id in trio.servers] == [DEFAULT.limit_bytes] * 3
    assert len(logged(trio["n1"])) == 1


def test_smallest_voter_limit_applies_while_that_voter_is_down() -> None:
    trio = cluster(n1=2 * MB, n2=0)
    assert enforced(trio, "n3") == 2 * MB
    trio.isolated = {"n1"}
    trio.unlink(trio["n1"])
    trio.pass_time(5_000)
    configure(trio["n3"], MemoryLimit(3 * MB))
    trio.pass_time(200)
    voters = trio["n2"].node.table.memory.limits.voters
    assert [(each.node, each.limit_bytes) for each in voters] == [("n1", 2 * MB), ("n3", 3 * MB)]


def test_restart_logs_a_limit_only_if_it_has_changed() -> None:
    trio = cluster(n3=2 * MB)
    count = len(logged(trio["n1"]))
    trio.update("n3", levels.NEWEST)
    trio.pass_time(500)
    assert len(logged(trio["n1"])) == count
    trio["n3"].settings = replace(trio["n3"].settings, memory_limit=MemoryLimit(0))
    trio.update("n3", levels.NEWEST)
    trio.pass_time(500)
    assert enforced(trio) == DEFAULT.limit_bytes


def test_removed_voter_no_longer_limits_the_cluster() -> None:
    trio = cluster(n3=2 * MB)
    request(trio, RemoveServer(NodeId("n3")))
    assert enforced(trio) == DEFAULT.limit_bytes


def test_exceeded_default_is_not_enforced_after_upgrade() -> None:
    """Stored data from before level 15 has no logged limits."""
    trio = led_by_n1()
    assert OUT_OF_MEMORY not in submit(trio, "n1", *values(40))
    assert logged(trio["n1"]) == []
    for server in trio.servers.values():
        configure(server, MemoryLimit(MB, is_default=True))
    trio.pass_time(500)
    assert logged(trio["n1"])
    assert submit(trio, "n2", SetString(lock_name(0, b"a"), b"me")) == [Done()]
    configure(trio["n2"], MemoryLimit(MB))
    trio.pass_time(100)
    assert submit(trio, "n2", SetString(lock_name(0, b"b"), b"me")) == [OUT_OF_MEMORY]


def test_memory_limit_message_has_fixed_encoding_and_range() -> None:
    assert encode(MemoryLimit(1024, is_default=True)) == b"\x93\x14\xcd\x04\x00\xc3"
    for size in (-1, limits.MEMORY_LIMIT_BYTES_MAX + 1):
        with pytest.raises(PeerError):
            decode(encode(MemoryLimit(size)))


@pytest.mark.parametrize("id", ["n1", "n2"])
def test_withheld_limit_leaves_logged_limit_in_force(id: str) -> None:
    trio = cluster(**{id: 50 * MB})
    trio[id].node.memory_limits.withhold(MemoryLimit(10 * MB, is_default=True))
    trio["n1"].node.link_up(NodeId("n2"), trio["n2"].incarnation + 1, levels.NEWEST)
    trio.pass_time(200)
    assert enforced(trio) == 50 * MB
    configure(trio[id], MemoryLimit(20 * MB, is_default=True))
    trio.pass_time(200)
    assert enforced(trio) == 20 * MB


def test_limit_survives_a_reconnect_that_only_the_receiver_notices() -> None:
    trio = cluster()
    configure(trio["n3"], MemoryLimit(MB, is_default=True))
    trio.pass_time(100)
    trio["n1"].node.link_up(NodeId("n3"), trio["n3"].incarnation, levels.NEWEST)
    submit(trio, "n1", *values(10))
    trio.pass_time(100)
    assert enforced(trio) == MB


def test_disconnected_voter_keeps_a_logged_limit_that_the_new_leader_missed() -> None:
    trio = cluster(n3=50 * MB)
    trio.unlink(trio["n3"])
    for one, other in ((trio["n1"], trio["n3"]), (trio["n3"], trio["n1"])):
        one.node.link_up(other.id, other.incarnation, levels.NEWEST)
    configure(trio["n3"], MemoryLimit(20 * MB))
    trio.pass_time(200)
    request(trio, TransferLeadership(NodeId("n2")))
    assert trio["n2"].node.core.is_leader
    assert enforced(trio, "n2") == 20 * MB
