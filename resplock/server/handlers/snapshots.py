"""Handlers of the snapshot commands: RAFT.SNAPSHOT, RAFT.READ, SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from resplock.errors import CommandError, StorageError
from resplock.raft.entries import SnapshotMeta
from resplock.resp.local_call import LocalCall
from resplock.resp.values import SimpleString
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.disk.snapshot_files import snapshot_path
from resplock.server.disk.snapshot_job import SnapshotTaken
from resplock.server.handlers.context import OK, Handler, ServerContext


def raft_snapshot(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    """Handle RAFT.SNAPSHOT. If nothing was applied since the last snapshot, describe that one instead."""
    last = context.engine.snapshots.last
    if last is not None and last.index == context.engine.node.core.applied_index:
        meta = SnapshotMeta(index=last.index, term=last.term)
        if os.path.exists(snapshot_path(context.engine.log.snapshot_directory, meta)):
            return msgspec.structs.asdict(last)
    return _take_snapshot(context, connection, msgspec.structs.asdict)


def _take_snapshot(
    context: ServerContext, connection: Connection, reply: Callable[[SnapshotTaken], Any]
) -> Any:
    """Take a snapshot, and reply once it is durable. `reply` builds the reply value."""
    submission = connection.start_submission()

    def on_done(outcome: SnapshotTaken | StorageError) -> None:
        if isinstance(outcome, StorageError):
            submission.deliver([CommandError(f"failed to take a snapshot: {outcome}")])
        else:
            connection.finish(submission, partial(connection.output.reply, reply(outcome)))

    context.engine.snapshots.start(on_done)
    return REPLIES_LATER


def raft_read(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    """Handle RAFT.READ: return a chunk of a snapshot file. The node keeps the last two snapshots."""
    index, term, offset = (call.values[name] for name in ("index", "term", "offset"))
    path = snapshot_path(context.engine.log.snapshot_directory, SnapshotMeta(index, term))
    try:
        return context.snapshot_download.read(path, offset)
    except FileNotFoundError:
        raise CommandError(
            "this node has no such snapshot: take a new one with RAFT.SNAPSHOT"
        ) from None


def save(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    return _take_snapshot(context, connection, lambda _: OK)


def bgsave(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    """Handle BGSAVE and BGREWRITEAOF, which both start a snapshot."""
    context.engine.snapshots.start()
    what = "saving" if call.command.name == "BGSAVE" else "append only file rewriting"
    return SimpleString(f"Background {what} started")


def lastsave(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return context.last_save_s


HANDLERS: dict[str, Handler] = {
    "RAFT.SNAPSHOT": raft_snapshot,
    "RAFT.READ": raft_read,
    "SAVE": save,
    "BGSAVE": bgsave,
    "BGREWRITEAOF": bgsave,
    "LASTSAVE": lastsave,
}
