"""Which tries are marked as ones that may be repeated: by whom, and for which keys."""

from __future__ import annotations

from msgspec.structs import replace

from resplock.node.batches import Batch
from resplock.node.idempotent_set import mark_repeatable
from resplock.node.peers import RemoteBatch
from resplock.operations import Del, Exec, Operation, SetString
from resplock.types import lock_name
from tests.node.servers import Caller

UNDER, BESIDE = lock_name(3, b"lock:a"), lock_name(3, b"a lock:")
TRY = SetString(UNDER, b"me", 500, "NX")
MARKED = replace(TRY, is_retry_safe=True)


def marked(*operations: Operation, client: object = None) -> list[Operation]:
    run = Batch()
    run.add(Caller(), [Del(UNDER)])
    run.add(client or Caller(), operations)  # type: ignore[arg-type]
    mark_repeatable(run, b"lock:")
    return run.operations[1:]


def test_tries_under_the_prefix_are_marked() -> None:
    others = [SetString(BESIDE, b"me", 500, "NX"), SetString(UNDER, b"me", 500), Del(UNDER)]
    assert marked(TRY, *others) == [MARKED, *others]


def test_tries_in_a_transaction_are_marked() -> None:
    assert marked(Exec((Del(UNDER), TRY))) == [Exec((Del(UNDER), MARKED))]


def test_those_of_another_node_are_its_own() -> None:
    assert marked(TRY, client=RemoteBatch(None, 1, ())) == [TRY]  # type: ignore[arg-type]
