"""Declarations of the transaction commands. A MULTI/EXEC block runs as one log entry. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Key
from resplock.resp.command import Group, command
from resplock.resp.flags import ANYTIME, Flag

_FLAGS = (Flag.NOSCRIPT, *ANYTIME)

_command = partial(command, group=Group.TRANSACTIONS, flags=(*_FLAGS, Flag.FAST, Flag.ALLOW_BUSY))

COMMANDS = (
    _command()(f"""
        MULTI
        Starts a transaction: the commands that follow are queued until EXEC.

        A queued command gets `+QUEUED`. A command that does not exist, has the wrong number of arguments or
        cannot be queued gets its error immediately, and EXEC then runs none of the commands. All other errors
        are elements of EXEC's reply, as in Redis.

        These can be queued: all commands on keys and scripts, PING, ECHO, SELECT, HELLO, AUTH, TIME, INFO,
        ROLE, COMMAND, CONFIG GET, LOCK.HELP, READONLY, READWRITE, ASKING and most of CLIENT. DISCARD, RESET
        and QUIT run immediately. A transaction never blocks, so it rejects LOCK.ACQUIRE and LOCK.MACQUIRE
        with WAIT, LOCK.ENQUEUE, subscriptions, and all other commands that reply later.

        A transaction has at most {limits.TRANSACTION_COMMANDS_MAX} commands with
        {limits.TRANSACTION_BYTES_MAX >> 20} MiB in all, where each argument counts
        {limits.TRANSACTION_ARGUMENT_BYTES} bytes more than its length. At most {limits.TRANSACTION_SLOW_MAX}
        of them can be commands that normally have a log entry of their own, such as LOCK.KEEPALIVE and
        LOCK.LIST.
        -> simple string: OK.
    """),
    _command(ops.Execute, flags=(*_FLAGS, Flag.SKIP_SLOWLOG), errors=("EXECABORT",))(f"""
        EXEC
        Executes all commands queued since MULTI, unless a watched key has changed.

        The commands are one log entry: either all of them take effect or none, on all nodes and at one
        moment, even if the leader is lost meanwhile. The reply is `-INDOUBT` if it is not known which.
        Commands about the connection are run by the node that the client is connected to, once the outcome is
        known. All keys are unwatched, whatever the reply.

        The replies may have {limits.TRANSACTION_REPLY_BYTES_MAX >> 20} MiB, and the commands may take
        {limits.TRANSACTION_STEPS_MAX} steps: one for each key, for 4 elements that are removed or 10 that are
        added, and for 6 microseconds of a script. A transaction that exceeds this has changed nothing, and
        the reply is `-EXECABORT` with the limit.
        -> array: The reply to each command, in order.
        -> nil: A watched key has changed, so no command was run.
        O(N) where N is the number of watched keys, plus the cost of the queued commands
    """),
    _command()("""
        DISCARD
        Discards a transaction and unwatches all keys.
        -> simple string: OK.
        O(N) where N is the number of queued commands and watched keys
    """),
    _command(ops.Watch, key_flags="RO", where={"key ...": Key(field="names")})(f"""
        WATCH key [key ...]
        Monitors changes to keys, so that EXEC runs the transaction only if none of them has changed.

        If the leader is lost meanwhile, the command waits for the next one, as a read does. After a WATCH
        that failed, EXEC runs nothing and replies `-EXECABORT`.

        Every grant, renewal, release and expiry of a lock changes its key, whichever client caused it. A key
        that was deleted and set again has changed, even if its value is the same. Waiters that join or leave
        the queue do not change the key.

        A connection can watch at most {limits.WATCHED_PER_CONNECTION} keys. The cluster keeps track of the
        {limits.WATCHED_MAX} keys that were watched most recently; a transaction that depends on any other key
        is not run.
        * key ...: The keys to watch. They need not exist.
        -> simple string: OK.
        O(N) where N is the number of keys
    """),
    _command()("""
        UNWATCH
        Forgets all watched keys of the connection.
        -> simple string: OK.
        O(N) where N is the number of watched keys
    """),
)
