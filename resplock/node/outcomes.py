"""Determines the outcomes of forwarded commands from the local log, in case the leader does not reply.

Pure. From feature level RELEASE_0_3 on, each entry lists the forwarded batches that it contains
(`origins_of`), and a node recognizes its own when it applies the entry. The outcome of a batch is final once
either of these happens:

- This node applies an entry of a later term. A leader proposes forwarded commands only in the term given in
  their message.
- The leader has replied to a later batch, and this node has applied that batch's entry. Messages and entries
  both preserve order.

Commands that are in no entry by then had no effect. `resolve` either resubmits or rejects them.

Invariants: a logged command is never resubmitted, and no command is resubmitted after a later command of the
same client that may have taken effect.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from resplock.node.batches import Batch, Client
from resplock.node.peers import RemoteBatch
from resplock.operations import Busy, InDoubt, NameOrigins, Origin, Result

OVERTAKEN: Final = Busy(
    "the leader lost this command, but accepted a later one from the same client"
)


def origins_of(batch: Batch) -> NameOrigins | None:
    """Return the operation that lists the forwarded batches in the entry for `batch`, or None."""
    origins: list[Origin] = []
    position = begin = 0
    refused = batch.refused
    for client, count in batch.clients:
        left_out: tuple[int, ...] = ()
        if refused:
            left_out = tuple([at for at in range(count) if position + at in refused])
        if type(client) is RemoteBatch and len(left_out) < count:
            origins.append(client.origin(begin, left_out))
        position += count
        begin += count - len(left_out)
    return NameOrigins(tuple(origins)) if origins else None


def outcomes_of(batch: Batch, origin: Origin, outcomes: Sequence[Result]) -> Sequence[Result]:
    """Extract a batch's outcomes from those of its entry. Commands that the leader left out get
    `OVERTAKEN`."""
    count = len(batch.logged)
    if not origin.left_out:
        return batch.completed(outcomes[origin.begin : origin.begin + count])
    logged = iter(outcomes[origin.begin :])
    return batch.completed(
        [OVERTAKEN if at in origin.left_out else next(logged) for at in range(count)]
    )


def resolve(batches: Sequence[Batch], later: Iterable[Batch]) -> list[Batch]:
    """Resolve batches whose outcome is final, and return them. A batch may be split in two.

    Commands that had no effect are marked for resubmission, unless a later command of the same client may
    have taken effect.

    later: the batches that follow `batches` in the pipeline.
    """
    ahead: set[Client | None] = {client for batch in later for client, _ in batch.clients}
    resolved: list[Batch] = []
    for batch in reversed(batches):
        if batch.is_returned:
            resolved.append(batch)
            continue
        if batch.results is None and not batch.is_named:
            batch.results = batch.all(InDoubt())
        if batch.results is None:
            resolved += reversed(_resolved(batch, ahead))
        else:
            resolved.append(batch)
            ahead.update(client for client, _ in batch.clients)
    resolved.reverse()
    return resolved


def _resolved(batch: Batch, ahead: set[Client | None]) -> list[Batch]:
    """Resolve one batch into the commands that get their results now and those to resubmit.

    ahead: the clients with later commands that may have taken effect. This function adds the clients whose
    commands in this batch took effect.
    """
    results = batch.outcomes or batch.all(OVERTAKEN)
    end = len(results)
    again: set[int] = set()
    for share in range(len(batch.clients) - 1, -1, -1):
        client, count = batch.clients[share]
        has_effect = any(result is not OVERTAKEN for result in results[end - count : end])
        end -= count
        if has_effect:
            ahead.add(client)
        elif client not in ahead:
            again.add(share)
    if len(again) == len(batch.clients):
        batch.is_returned = True
        return [batch]
    if not again:
        batch.results = results
        return [batch]
    return _parted(batch, results, again)


def _parted(batch: Batch, results: Sequence[Result], again: set[int]) -> list[Batch]:
    """Split a batch: the shares at the positions in `again` are resubmitted, the others get results."""
    answered, returned = batch.like(), batch.like()
    kept: list[Result] = []
    begin = 0
    for share, (client, operations) in enumerate(batch.shares()):
        end = begin + len(operations)
        if share in again:
            returned.add(client, operations)
        else:
            answered.add(client, operations)
            kept += results[begin:end]
        begin = end
    answered.results, returned.is_returned = kept, True
    return [answered, returned]
