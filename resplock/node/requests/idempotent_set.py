"""Makes `SET NX` idempotent under a key prefix: the same key and value count as the same request.

Pure. Many client libraries automatically retry `SET k token NX` if the reply is lost, and the retry is then
rejected because of the client's own hold. With `--retry-safe-prefix`, an operator declares that values under
a prefix are unique per client. A retry then gets the same reply as the first attempt.

The prefix is a setting of the client's node, and `apply` must not depend on settings. So the node flags the
commands before it proposes or forwards them, and every replica follows the flag.
"""

from msgspec.structs import replace

from resplock.node.batches import Batch
from resplock.node.cluster.peers import RemoteBatch
from resplock.operations import Exec, Operation, SetString


def mark_repeatable(batch: Batch, prefix: bytes) -> None:
    """Flag the `SET NX` commands of local clients as repeatable if their key starts with `prefix`."""
    operations = batch.operations
    position = 0
    for client, count in batch.clients:
        # Forwarded commands were already flagged by their own node, according to its own prefix.
        if type(client) is not RemoteBatch:
            for at in range(position, position + count):
                operations[at] = _marked(operations[at], prefix)
        position += count


def _marked(operation: Operation, prefix: bytes) -> Operation:
    if isinstance(operation, SetString):
        if operation.condition == "NX" and operation.name.startswith(
            prefix, 1
        ):  # the first byte is the database
            return replace(operation, is_retry_safe=True)
    elif isinstance(operation, Exec):
        return replace(operation, steps=tuple([_marked(step, prefix) for step in operation.steps]))
    return operation
