"""Which SET NX commands are marked as retry-safe: by which node, and for which keys."""

from msgspec.structs import replace

from resplock.node.batches import Batch
from resplock.node.cluster.peers import RemoteBatch
from resplock.node.requests.idempotent_set import mark_repeatable
from resplock.operations import Del, Exec, Operation, SetString
from resplock.types import lock_name
from tests.unit.node.servers import Caller

PREFIXED, UNPREFIXED = lock_name(3, b"lock:a"), lock_name(3, b"a lock:")
SET_NX = SetString(PREFIXED, b"me", 500, "NX")
MARKED = replace(SET_NX, is_retry_safe=True)


def marked(*operations: Operation, client: object = None) -> list[Operation]:
    run = Batch()
    run.add(Caller(), [Del(PREFIXED)])
    run.add(client or Caller(), operations)  # type: ignore[arg-type]
    mark_repeatable(run, b"lock:")
    return run.operations[1:]


def test_only_set_nx_under_prefix_is_marked_retry_safe() -> None:
    others = [
        SetString(UNPREFIXED, b"me", 500, "NX"),
        SetString(PREFIXED, b"me", 500),
        Del(PREFIXED),
    ]
    assert marked(SET_NX, *others) == [MARKED, *others]


def test_set_nx_in_transaction_is_marked_retry_safe() -> None:
    assert marked(Exec((Del(PREFIXED), SET_NX))) == [Exec((Del(PREFIXED), MARKED))]


def test_forwarded_set_nx_is_not_marked_by_leader() -> None:
    assert marked(SET_NX, client=RemoteBatch(None, 1, ())) == [SET_NX]  # type: ignore[arg-type]
