"""Declarations of the connection commands, such as PING, HELLO and AUTH. Pure data."""

from functools import partial

from resplock import limits
from resplock.resp.arguments import ANY_INTEGER, Integer, IntegerErrors, PureToken, Text
from resplock.resp.command import Group, command
from resplock.resp.commands.client_commands import CLIENT_NAME_ERROR, TIMEOUT_ERRORS
from resplock.resp.flags import LOADING_STALE, Flag
from resplock.resp.page_parser import Glossary

_FAST_LOADING_STALE = (*LOADING_STALE, Flag.FAST)
_NO_AUTH_FLAGS = (Flag.NOSCRIPT, *_FAST_LOADING_STALE, Flag.NO_AUTH, Flag.ALLOW_BUSY)
_GLOSSARY = Glossary(
    types={
        "arg ...": Text(field="arguments"),
        "protover": Integer(
            minimum=2,
            maximum=3,
            errors=IntegerErrors(
                "Protocol version is not an integer or out of range",
                "unsupported protocol version",
                out_of_range_code="NOPROTO",
            ),
        ),
        "SETNAME": Text(
            field="name",
            maximum=limits.ARGUMENT_BYTES_UNAUTHENTICATED_MAX,
            unprintable_error=CLIENT_NAME_ERROR,
        ),
        "ASYNCWAIT": PureToken(field="async_wait"),
        "index": Integer(
            maximum=limits.DATABASES - 1,
            errors=IntegerErrors(out_of_range="DB index is out of range"),
        ),
        "timeout": Integer(unit="milliseconds", note="0 = no timeout", errors=TIMEOUT_ERRORS),
        "numlocal": Integer(
            maximum=1,
            errors=IntegerErrors(out_of_range="value is out of range, value must between 0 and 1"),
        ),
    }
)

_command = partial(command, group=Group.CONNECTION, glossary=_GLOSSARY)

COMMANDS = (
    _command(flags=(Flag.FAST,))("""
        PING [message]
        Checks that the node is responding.
        * message: The text to return instead of PONG.
        -> simple string: PONG, if no message was given.
        -> bulk string: The message.
        -> array: `pong` and the message, on a RESP2 connection that has subscriptions.
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command(flags=_FAST_LOADING_STALE)("""
        ECHO message
        Replies with the given message.
        -> bulk string: The message.
    """),
    _command(flags=_NO_AUTH_FLAGS)("""
        QUIT [arg [arg ...]]
        Asks the node to close this connection.
        * arg ...: Ignored, as in Redis.
        -> simple string: OK.
    """),
    _command(flags=_NO_AUTH_FLAGS)("""
        RESET
        Resets the connection to its initial state: RESP2, database 0, no name and not authenticated.
        -> simple string: The text RESET.
    """),
    _command(
        flags=_NO_AUTH_FLAGS,
        errors=("NOPROTO", "NOAUTH", "WRONGPASS"),
        syntax_error="Syntax error in HELLO option '{}'",
    )("""
        HELLO [protover [AUTH username password] [SETNAME clientname] [ASYNCWAIT]]
        Switches the protocol version, and optionally authenticates and names the connection.

        With ASYNCWAIT, a LOCK.ACQUIRE or LOCK.MACQUIRE with WAIT gets the reply WAITING, and later exactly
        one push message, even if the lock was free. The message contains `wait`, the owner, the REQUEST ID,
        and the reply or error of the blocking command. An error instead of WAITING means that the command was
        not executed, and no message follows.

        WAITING means only that the node has accepted the command, so another connection may not see the
        acquire yet. Later commands on this connection run after it is granted or queued. Further waits stay
        pipelined, in order, and PING and HELLO do not wait. Queue order, deadlocks, REQUEST, ONCLOSE,
        disconnects and permissions are the same as for a blocked wait. A node without a leader closes the
        connection after a few seconds, so that its waiters can resume elsewhere.

        To end one wait, send LOCK.CANCEL with REQUEST. CLIENT UNBLOCK ends the oldest one. RESET ends the
        mode and its waits. HELLO 2 also ends the mode, but it and AUTH are rejected while a wait is pending.
        * protover AUTH SETNAME ASYNCWAIT as arguments
        * protover (default the current version): The protocol version: 2 for RESP2, 3 for RESP3.
        * AUTH as username-password: Authenticate the connection, as AUTH does.
        * SETNAME: Name the connection, as CLIENT SETNAME does.
        * ASYNCWAIT: Let [many lock waits share this connection](waiting.md#many-waits-on-one-connection).
          Needs RESP3. This option is specific to resplock.
        -> map: Information about the node and the connection.
        - server (bulk string): Always `redis`, because clients check for it.
        - version (bulk string): The Redis version that the node is compatible with.
        - proto (integer): The protocol version, which is used from now on.
        - id (integer): The ID of the connection.
        - mode (bulk string): `standalone`, or `cluster` with --announce-cluster.
        - role (bulk string): `master` on the leader, otherwise `replica`.
        - modules (array): Always empty.
        - db (integer): The connection's database. Specific to resplock.
        - user (bulk string): The connection's user. Specific to resplock.
        - all_keys (integer): 1 if that user may read all keys. Specific to resplock.
    """),
    _command(flags=_NO_AUTH_FLAGS, errors=("WRONGPASS",), excess="syntax error")("""
        AUTH [username] password
        Authenticates this connection with a password, and optionally a username.
        * username (default default)
        -> simple string: OK.
        O(N) where N is the number of passwords defined for the user
    """),
    _command(flags=_FAST_LOADING_STALE)("""
        SELECT index
        Switches this connection to another database. Each lock belongs to one database.
        -> simple string: OK.
    """),
    _command(flags=(Flag.NOSCRIPT,), where={"numreplicas": ANY_INTEGER})("""
        WAIT numreplicas timeout
        Blocks until the given number of other nodes have persisted this connection's earlier writes.

        Every acknowledged write is already on disk on a quorum, with or without this command. Only the leader
        tracks replication beyond the quorum; any other node immediately returns the quorum size minus one.
        * numreplicas: The number of other nodes to wait for.
        -> integer: The number of other nodes that have the writes on disk.
        Tips: request_policy:all_shards response_policy:agg_min
    """),
    _command(
        flags=(Flag.NOSCRIPT,),
        where={
            "numreplicas": Integer(errors=IntegerErrors("value is out of range, must be positive"))
        },
    )("""
        WAITAOF numlocal numreplicas timeout
        Blocks until the given number of other nodes have persisted this connection's earlier writes.

        Nodes are counted as for WAIT. Redisson calls WAITAOF before it acquires a lock, and then waits after
        each acquisition for the number of nodes that INFO reports as `connected_slaves`.
        * numlocal: Has no effect: every acknowledged write is already on a quorum's disks, though maybe not
          yet on this node's.
        * numreplicas: The number of other nodes to wait for.
        -> array: Two integers: always 1, and the number of other nodes that have the writes on disk.
        Tips: request_policy:all_shards response_policy:agg_min
    """),
)
