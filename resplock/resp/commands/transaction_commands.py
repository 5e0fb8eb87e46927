"""Declarations of the transaction commands. A MULTI/EXEC block runs as one log entry. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Key
from resplock.resp.command import Group, command
from resplock.resp.flags import LOADING_STALE, Flag

_FLAGS = (Flag.NOSCRIPT, *LOADING_STALE)

_command = partial(command, group=Group.TRANSACTIONS, flags=(*_FLAGS, Flag.FAST, Flag.ALLOW_BUSY))

COMMANDS = (
    _command()(f"""
        MULTI
        Starts a transaction: the commands that follow are queued until EXEC.

        A queued command gets `+QUEUED`. A command that does not exist, has the wrong number of arguments or
        cannot be queued is rejected immediately, and EXEC then runs none of the commands. All other errors
        are elements of EXEC's reply, as in Redis.

        The following commands can be queued: all key and script commands, PING, ECHO, SELECT, HELLO, AUTH,
        TIME, INFO, ROLE, COMMAND, CONFIG GET, LOCK.HELP, READONLY, READWRITE, ASKING and most of CLIENT.
        DISCARD, RESET and QUIT run immediately. A transaction never blocks, so it rejects LOCK.ACQUIRE and
        LOCK.MACQUIRE with WAIT, LOCK.ENQUEUE, subscriptions, and all other commands with a deferred reply.

        A transaction can have at most {limits.TRANSACTION_COMMANDS_MAX} commands, with a total size of
        {limits.TRANSACTION_BYTES_MAX >> 20} MiB. Each argument counts as its length plus
        {limits.TRANSACTION_ARGUMENT_BYTES} bytes. At most {limits.TRANSACTION_SLOW_MAX} of the commands can
        be slow commands that normally need their own log entry, such as LOCK.KEEPALIVE and LOCK.LIST.
        -> simple string: OK.
    """),
    _command(ops.Exec, flags=(*_FLAGS, Flag.SKIP_SLOWLOG), errors=("EXECABORT",))(f"""
        EXEC
        Executes all commands queued since MULTI, unless a watched key has changed.

        The commands form one log entry, so they take effect atomically on all nodes or not at all, even if
        the leader fails. The reply is `-INDOUBT` if the outcome is unknown. Connection commands run on the
        client's node once the outcome is known. All keys are unwatched, regardless of the reply.

        The replies are limited to {limits.TRANSACTION_REPLY_BYTES_MAX >> 20} MiB in total, and the commands
        to {limits.TRANSACTION_STEPS_MAX} steps. A step is one key, 4 removed elements, 10 added elements, or
        6 microseconds of script execution. A transaction that exceeds either limit has no effect, and returns
        an `-EXECABORT` error that names the limit.
        -> array: The reply to each command, in order.
        -> nil: A watched key has changed, so no command was run.
        O(N) where N is the number of watched keys, plus the cost of the queued commands
    """),
    _command()("""
        DISCARD
        Aborts a transaction: drops the queued commands and unwatches all keys.
        -> simple string: OK.
        O(N) where N is the number of queued commands and watched keys
    """),
    _command(ops.Watch, key_flags="RO", where={"key ...": Key(field="names")})(f"""
        WATCH key [key ...]
        Watches keys, so that EXEC runs the transaction only if none of them has changed.

        If the leader fails, WATCH waits for a new leader, as reads do. After a failed WATCH, EXEC runs
        nothing and replies `-EXECABORT`.

        Every grant, renewal, release and expiry of a lock changes its key, whichever client caused it. A key
        that was deleted and set again has changed, even if its value is the same. Waiters that join or leave
        the queue do not change the key.

        A connection can watch at most {limits.WATCHED_PER_CONNECTION} keys. The cluster tracks the
        {limits.WATCHED_MAX} most recently watched keys, or fewer if their total length exceeds 1/16 of
        `maxmemory`; a transaction that watches any other key is aborted.
        * key ...: The keys to watch. They need not exist.
        -> simple string: OK.
        O(N) where N is the number of keys
    """),
    _command()("""
        UNWATCH
        Stops watching all keys on this connection.
        -> simple string: OK.
        O(N) where N is the number of watched keys
    """),
)
