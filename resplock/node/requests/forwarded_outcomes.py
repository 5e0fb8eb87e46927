"""Determines the outcomes of forwarded commands from the local log, in case the leader does not reply.

Pure. Each entry lists the forwarded batches that it contains (`origins_of`), and a node recognizes its own
when it applies the entry. The outcome of a batch is final once either of these happens:

- This node applies an entry of a later term. A leader proposes forwarded commands only in the term given in
  their message.
- The leader has replied to a later batch, and this node has applied that batch's entry. Messages and entries
  both preserve order.

Commands that are in no entry by then had no effect. `resolve` either resubmits or rejects them.

Invariants: a logged command is never resubmitted, and no command is resubmitted after a later command of the
same client that may have taken effect. The pipelined waits of a connection count as one client.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from resplock.node.batches import Batch, Client, wait_group_of
from resplock.node.cluster.peers import RemoteBatch
from resplock.node.submissions import source_of
from resplock.operations import BatchOrigin, Busy, InDoubt, RecordOrigins, Result

OVERTAKEN: Final = Busy(
    "the leader lost this command, but accepted a later one from the same client"
)
"""The result of a command that had no effect, but cannot be resubmitted without reordering its client's
commands. Until `resolve` has decided that, it marks every command that is not in the log.
"""


def origins_of(batch: Batch) -> RecordOrigins | None:
    """Return the operation that lists the forwarded batches in the entry for `batch`, or None."""
    origins: list[BatchOrigin] = []
    # `position` counts all of the batch's commands, and `start` only those that go into the entry.
    position = start = 0
    rejections = batch.rejections
    for client, count in batch.clients:
        omitted: tuple[int, ...] = ()
        if rejections:
            omitted = tuple([at for at in range(count) if position + at in rejections])
        if type(client) is RemoteBatch and len(omitted) < count:
            origins.append(client.origin(start, omitted))
        position += count
        start += count - len(omitted)
    return RecordOrigins(tuple(origins)) if origins else None


def outcomes_of(batch: Batch, origin: BatchOrigin, outcomes: Sequence[Result]) -> Sequence[Result]:
    """Extract a batch's outcomes from those of its entry. Commands that the leader left out get
    `OVERTAKEN`."""
    count = len(batch.logged)
    if not origin.rejected_positions:
        return batch.merge_rejections(outcomes[origin.start : origin.start + count])
    logged = iter(outcomes[origin.start :])
    return batch.merge_rejections(
        [OVERTAKEN if at in origin.rejected_positions else next(logged) for at in range(count)]
    )


def resolve(batches: Sequence[Batch], later: Iterable[Batch]) -> list[Batch]:
    """Resolve batches whose outcome is final, and return them. A batch may be split in two.

    Commands that had no effect are marked for resubmission, unless a later command of the same client may
    have taken effect.

    later: the batches that follow `batches` in the pipeline.
    """
    ahead = {_ordered_as(client) for batch in later for client, _ in batch.clients}
    resolved: list[Batch] = []
    # Newest first, so that `ahead` has the clients whose later commands may have taken effect.
    for batch in reversed(batches):
        if batch.is_returned:
            resolved.append(batch)
            continue
        # The log would not identify this batch, so its absence proves nothing.
        if batch.is_pending and not batch.is_origin_logged:
            batch.mark_failed(InDoubt())
        if batch.is_pending:
            resolved += reversed(_resolve_batch(batch, ahead))
        else:
            resolved.append(batch)
            ahead.update(_ordered_as(client) for client, _ in batch.clients)
    resolved.reverse()
    return resolved


def _ordered_as(client: Client | None) -> object:
    """Return the client whose order of commands applies to those of `client`."""
    group = wait_group_of(client)
    return source_of(client) if group is None else group


def _resolve_batch(batch: Batch, ahead: set[object]) -> list[Batch]:
    """Resolve one batch into the commands that get their results now and those to resubmit.

    ahead: the clients with later commands that may have taken effect. This function adds the clients whose
    commands in this batch took effect.
    """
    results = batch.partial_outcomes or batch.fill_results(OVERTAKEN)
    end = len(results)
    to_resubmit: set[int] = set()
    for share in range(len(batch.clients) - 1, -1, -1):
        client, count = batch.clients[share]
        has_effect = any(result is not OVERTAKEN for result in results[end - count : end])
        end -= count
        if has_effect:
            ahead.add(_ordered_as(client))
        elif _ordered_as(client) not in ahead:
            to_resubmit.add(share)
    if len(to_resubmit) == len(batch.clients):
        batch.mark_returned()
        return [batch]
    if not to_resubmit:
        batch.mark_resolved(results)
        return [batch]
    return _split_batch(batch, results, to_resubmit)


def _split_batch(batch: Batch, results: Sequence[Result], to_resubmit: set[int]) -> list[Batch]:
    """Split a batch: the shares at the positions in `to_resubmit` are resubmitted, the others get results."""
    finished, returned = batch.empty_copy(), batch.empty_copy()
    kept: list[Result] = []
    start = 0
    for share, (client, operations) in enumerate(batch.by_client()):
        end = start + len(operations)
        if share in to_resubmit:
            returned.add(client, operations)
        else:
            finished.add(client, operations)
            kept += results[start:end]
        start = end
    finished.mark_resolved(kept)
    returned.mark_returned()
    return [finished, returned]
