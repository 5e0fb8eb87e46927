"""The documentation of error codes: the meaning of each code and how to handle it.

Pure data. `replies.py` formats the errors that come from operation results; all other errors are raised as
CommandError. Clients automatically retry the command after some Redis error codes, so those codes are sent
only if the command definitely had no effect.
"""

import msgspec


class ErrorCode(msgspec.Struct, frozen=True):
    """An error code, which is the first word of an error reply."""

    code: str
    meaning: str
    remedy: str


ERROR_CODES: dict[str, ErrorCode] = {
    error.code: error
    for error in (
        ErrorCode(
            "ERR",
            "The command or one of its arguments is invalid. The message names the argument, the allowed "
            "range and the given value. Redis commands use Redis's messages.",
            "Correct the command. It had no effect.",
        ),
        ErrorCode(
            "NOTHELD",
            "The lock is not held: it was released, it expired, or it was never acquired.",
            "Treat the lock as lost. Acquire it again to get a new fencing token.",
        ),
        ErrorCode(
            "NOTOWNER",
            "Another owner holds the lock. The message names the holder and its fencing token.",
            "Treat the lock as lost.",
        ),
        ErrorCode(
            "STALE",
            "The given VERSION is not the current fencing token: the same owner has since acquired the "
            "lock again.",
            "Treat the grant with that fencing token as lost, or inspect the lock with LOCK.GET.",
        ),
        ErrorCode(
            "INDOUBT",
            "The command may or may not have taken effect: this node was partitioned from the others for "
            "too long, it shut down while the client was waiting, or it caught up from a snapshot that "
            "skipped the end of the client's wait.",
            "Retry the command with the same REQUEST ID. Do not treat it as a failure. LOCK.GET shows the "
            "outcome too, but does not [claim a grant](waiting.md#unclaimed-grants) that followed a wait.",
        ),
        ErrorCode(
            "CLUSTERDOWN",
            "There is no leader, the node is not a member of the cluster, or a member did not respond to "
            "PUBSUB; the message says which. The command had no effect.",
            "Retry after a delay.",
        ),
        ErrorCode(
            "BUSY",
            "A limit was reached, or the command was lost on its way to the leader; the message says "
            "which. The command had no effect.",
            "Retry after a delay.",
        ),
        ErrorCode(
            "OOM",
            "The command would add data at the memory limit, or a large write would add it near the limit. "
            "It had no effect.",
            "Release locks, delete keys or raise `maxmemory`, then retry.",
        ),
        ErrorCode(
            "LOADING",
            "The node is starting and has not caught up with the log yet.",
            "Retry after a delay, or use another node.",
        ),
        ErrorCode(
            "MOVED",
            "The node is not the leader and is configured to redirect clients. The message contains the "
            "hash slot and the leader's address.",
            "Send the command to that address. Cluster clients do so automatically.",
        ),
        ErrorCode(
            "NOQUORUM",
            "The node cannot reach a quorum, so no leader can be elected.",
            "Start the missing nodes, or check the network between them.",
        ),
        ErrorCode(
            "NOSCRIPT",
            "There is no script with this SHA1 in the script cache: it was never loaded, or it was "
            "removed.",
            "Send the source with EVAL. The command had no effect.",
        ),
        ErrorCode(
            "EXECABORT",
            "A command was rejected when it was queued, so EXEC ran none of them.",
            "Correct the rejected command. The transaction had no effect.",
        ),
        ErrorCode(
            "NOAUTH",
            "The connection is not authenticated.",
            "Call AUTH, or HELLO with AUTH, first.",
        ),
        ErrorCode(
            "WRONGPASS",
            "The username or the password is wrong.",
            "Correct the credentials. The connection's state is unchanged.",
        ),
        ErrorCode(
            "NOPERM",
            "The user's ACL rules do not allow the command, or one of its keys or channels.",
            "Find the denial with ACL LOG, and grant the permission with ACL SETUSER.",
        ),
        ErrorCode(
            "DENIED",
            "The node is in protected mode: it has no password, and accepts only local connections. It "
            "sends this error as soon as a client connects, then closes the connection.",
            "Start the node with --requirepass, or with --no-protected-mode.",
        ),
        ErrorCode(
            "NOPROTO", "HELLO asked for an unsupported protocol version.", "Use version 2 or 3."
        ),
        ErrorCode(
            "NOTWAITING",
            "The owner is not in the lock's queue: it was granted the lock, its wait timed out, or it "
            "never waited.",
            "Check the lock with LOCK.GET if you need to know which.",
        ),
        ErrorCode("QUEUEFULL", "The lock's queue is full.", "Retry after a delay."),
        ErrorCode(
            "DEADLOCK",
            "Waiting would create a cycle of owners that wait for each other, which the message lists. The "
            "owner is not queued, and loses any queue position that it had.",
            "Release one of your locks, then try again.",
        ),
        ErrorCode(
            "UNBLOCKED",
            "The attempt was ended by CLIENT UNBLOCK or LOCK.CANCEL, or taken over by a second request "
            "from the same owner.",
            "Try again if you still need the lock.",
        ),
        ErrorCode(
            "WRONGTYPE",
            "The command does not support the key's type, such as a string command on a hash.",
            "Check the type with TYPE, and use a matching command. Use the LOCK commands for `shared` and "
            "`semaphore` keys.",
        ),
        ErrorCode(
            "BUSYKEY",
            "RESTORE was called without REPLACE for a key that exists or has waiters.",
            "Add REPLACE, or choose another key.",
        ),
    )
}
"""The documented error codes, in the order of the command reference."""
