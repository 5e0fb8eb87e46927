"""How the sender of each command gets from a client on any node into the log."""

from resplock.node.batches import Batch
from resplock.node.messages import ForwardCommands
from resplock.node.requests.senders import senders_of
from resplock.operations import Busy, Senders, decode_batch_with_senders
from resplock.raft.entries import EntryKind
from resplock.types import NodeId
from tests.unit.node.servers import Caller, Server, acquire, led_by_n1, release


def caller(sender: bytes) -> Caller:
    made = Caller()
    made.sender = sender
    return made


def last_senders(server: Server) -> Senders | None:
    """Return the senders of the last batch entry."""
    runs = [entry for entry in server.entries if entry.kind is EntryKind.BATCH]
    return decode_batch_with_senders(runs[-1].payload)[1]


def test_entry_records_senders_of_its_commands() -> None:
    trio = led_by_n1()
    trio["n1"].node.submit(caller(b"one"), [acquire("a")])
    trio["n1"].node.submit(caller(b"two"), [acquire("b"), release("b")])
    trio.settle()
    assert last_senders(trio["n1"]) == Senders((b"one", b"two"), (1, 2))


def test_senders_are_forwarded_with_commands() -> None:
    trio = led_by_n1()
    trio["n2"].node.submit(caller(b"one"), [acquire("a"), release("a")])
    trio["n2"].node.submit(caller(b"two"), [acquire("b")])
    trio.pass_time(100)
    assert last_senders(trio["n3"]) == Senders((b"one", b"two"), (2, 1))
    for server in trio.servers.values():
        lock = server.node.table.locks.get(acquire("b").name)
        assert lock is not None
        assert lock.holds[0].sender == b"two"


def test_counts_are_omitted_for_one_command_per_sender() -> None:
    """For local and forwarded commands alike."""
    leader = led_by_n1()["n1"]
    two = Senders((b"one", b"two"))
    forwarded = ForwardCommands(leader.node.core.term, 9, [acquire("a"), acquire("b")], senders=two)
    leader.node.receive(NodeId("n2"), forwarded)
    leader.node.submit(caller(b"three"), [acquire("c")])
    leader.turn()
    assert last_senders(leader) == Senders((b"one", b"two", b"three"))


def test_entry_with_only_release_records_no_sender() -> None:
    """A release creates no hold."""
    trio = led_by_n1()
    for each in (acquire("a"), release("a")):
        trio["n1"].node.submit(caller(b"one"), [each])
        trio.settle()
    assert last_senders(trio["n1"]) is None


def test_senders_with_wrong_counts_are_dropped() -> None:
    """Otherwise every node would use the wrong counts when it applies the entry."""
    trio = led_by_n1()
    leader = trio["n1"]
    wrong = Senders((b"one", b"two"), (1, 1_000))
    term = leader.node.core.term
    leader.node.receive(NodeId("n2"), ForwardCommands(term, 9, [acquire("a")], senders=wrong))
    trio.settle()
    assert acquire("a") in leader.commands()
    assert last_senders(leader) is None


def test_fast_rejected_commands_are_omitted_from_senders() -> None:
    batch = Batch()
    batch.add(caller(b"one"), [acquire("a"), acquire("b")])
    batch.add(caller(b"two"), [acquire("c")])
    batch.rejections = {1: Busy("")}
    assert senders_of(batch) == Senders((b"one", b"two"))
