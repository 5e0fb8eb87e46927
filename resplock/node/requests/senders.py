"""Collects the identities of the clients that sent a batch's commands, for its log entry.

Pure. From feature level RELEASE_0_4 on, a hold records its client. Only the node that received a command
knows the client, and that node may fail, so the identity must be logged.
"""

from resplock.node.batches import Batch, Client
from resplock.node.cluster.peers import RemoteBatch
from resplock.operations import Operation, Release, Senders


def senders_of(batch: Batch) -> Senders | None:
    """Return the senders of a batch's logged commands, or None if no sender needs to be recorded."""
    # A shortcut for a batch from a single client or peer.
    if len(batch.clients) == 1 and not batch.rejections:
        [(client, count)] = batch.clients
        if type(client) is RemoteBatch:
            return client.senders
        if count == 1:
            sender = _sender_of(client, batch.operations[0])
            return Senders((sender,)) if sender else None
        return None if client is None or not client.sender else Senders((client.sender,), (count,))
    clients: list[bytes] = []
    # `counts` has the number of consecutive commands of each sender. Empty means one each, which is shorter.
    counts: list[int] = []
    if len(batch.clients) == len(batch.operations):
        for position, operation in enumerate(batch.operations):
            clients.append(_sender_of(batch.clients[position][0], operation))
    else:
        for client, count in batch.clients:
            # A forwarded batch brings the senders of the peer's own clients.
            if type(client) is RemoteBatch and (forwarded := client.senders) is not None:
                clients += forwarded.clients
                counts += forwarded.counts or [1] * len(forwarded.clients)
            else:
                clients.append(b"" if client is None else client.sender)
                counts.append(count)
        if len(clients) == len(batch.operations):
            counts = []
    if not any(clients):
        return None
    senders = Senders(tuple(clients), tuple(counts))
    return _logged_senders(senders, batch) if batch.rejections else senders


def _sender_of(client: Client | None, operation: Operation) -> bytes:
    """Return the sender of one command; empty for a release that leaves no hold and no cached reply."""
    if client is None or (type(operation) is Release and not operation.request):
        return b""
    if type(client) is RemoteBatch:
        return b"" if client.senders is None else client.senders.clients[0]
    return client.sender


def _logged_senders(senders: Senders, batch: Batch) -> Senders:
    """Return `senders` without those of the rejected commands, which the entry leaves out."""
    each = enumerate(senders.per_operation())
    return Senders(tuple([sender for at, sender in each if at not in batch.rejections]))
