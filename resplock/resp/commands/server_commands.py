"""Declarations of the server commands, such as COMMAND, CONFIG and INFO. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Block, OneOf, Pattern, Text
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import ADMIN_LOADING_STALE, LOADING_STALE, READ_FAST, Flag
from resplock.resp.page_parser import Glossary

_FAST_LOADING_STALE = (*LOADING_STALE, Flag.FAST)
_SAVE_FLAGS = (Flag.ADMIN, Flag.NOSCRIPT, Flag.NO_ASYNC_LOADING)
MUTABLE_PARAMETERS = (
    "acllog-max-len",
    "latency-monitor-threshold",
    "leader-priority",
    "loglevel",
    "maxclients",
    "maxmemory",
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "tcp-keepalive",
    "timeout",
)
"""The parameters that CONFIG SET can change."""
_GLOSSARY = Glossary(
    "* command-name ... (default all)",
    {
        "command-name ...": Text(field="names"),
        "arg ...": Text(field="arguments"),
        "PATTERN": Pattern(),
        "parameter ...": Pattern(field="parameters", minimum=0),
        "parameter value ...": Block(field="settings"),
        "section ...": Text(field="sections"),
        "NOSAVE | SAVE": OneOf(field="save"),
    },
)

_command = partial(command, group=Group.SERVER, glossary=_GLOSSARY)
_introspection = partial(
    command, group=Group.SERVER, flags=LOADING_STALE, categories=("connection",), glossary=_GLOSSARY
)
_config = partial(command, group=Group.SERVER, flags=ADMIN_LOADING_STALE, glossary=_GLOSSARY)

COMMANDS = (
    _introspection(bare=True)("""
        COMMAND
        Returns the arity, flags, key positions and other metadata of every command.
        -> array: One array per command, with its name, arity, flags, first key, last key, step, ACL
           categories, tips, key specifications and subcommands, as in Redis 7, or nil if the name is unknown.
        O(N) where N is the number of commands
        Tips: nondeterministic_output_order
    """),
    _introspection()("""
        COMMAND COUNT
        Returns the number of commands that the server supports.
        -> integer: The number of commands, without subcommands.
    """),
    _introspection()("""
        COMMAND DOCS [command-name [command-name ...]]
        Returns the documentation of the given commands.
        -> map: A map for each known command, by name, as in Redis 7.
        O(N) where N is the number of commands to look up
        Tips: nondeterministic_output_order
    """),
    _introspection()("""
        COMMAND GETKEYS command [arg [arg ...]]
        Returns the keys in a command invocation, without running it.
        -> array: The keys.
        O(N) where N is the number of arguments of the command
    """),
    _introspection()("""
        COMMAND GETKEYSANDFLAGS command [arg [arg ...]]
        Returns the keys in a command invocation and how each is accessed, without running it.
        -> array: One array per key, with the key and its access flags.
        O(N) where N is the number of arguments of the command
    """),
    help_subcommand("COMMAND", Group.SERVER, categories=("connection",)),
    _introspection()("""
        COMMAND INFO [command-name [command-name ...]]
        Returns the arity, flags, key positions and other metadata of the given commands.
        -> array: One array per command, with its name, arity, flags, first key, last key, step, ACL
           categories, tips, key specifications and subcommands, as in Redis 7, or nil if the name is unknown.
        O(N) where N is the number of commands to look up
        Tips: nondeterministic_output_order
    """),
    _introspection()("""
        COMMAND LIST [FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]
        Lists the names of the supported commands.
        * FILTERBY (default all)
        -> array: The names, including subcommand names.
        O(N) where N is the number of commands
        Tips: nondeterministic_output_order
    """),
    _command()("""
        CONFIG
        Reads and changes configuration parameters.
        Depends on subcommand.
    """),
    _config()(f"""
        CONFIG GET parameter [parameter ...]
        Returns this node's current values of configuration parameters.
        * parameter ...: Names or glob patterns: at most {limits.CONFIG_PATTERNS_MAX}, with a total size of
          {limits.CONFIG_PATTERNS_BYTES_MAX} bytes.
        -> map: The matching parameters and their values.
        O(N) where N is the number of configuration parameters
    """),
    help_subcommand("CONFIG", Group.SERVER),
    _config()("""
        CONFIG RESETSTAT
        Resets this node's statistics in INFO.

        Cluster-wide statistics, such as LOCK.STATS, are not reset.
        -> simple string: OK.
        O(N) where N is the number of connections
    """),
    _config()("""
        CONFIG REWRITE
        Always fails, because the server never modifies its flags, environment or configuration file.
        -> nothing: Never sent, because the command always fails.
    """),
    _config(excess="syntax error")(f"""
        CONFIG SET parameter value [parameter value ...]
        Atomically changes configuration parameters on this node. The changes last until the node restarts.

        These parameters can be changed: {", ".join(f"`{name}`" for name in MUTABLE_PARAMETERS)}.
        So can the TLS settings that SIGHUP reloads, such as `tls-cert-file`. Any other parameter can be set
        only to its current value, as some tools do as a precaution. `loglevel` accepts both Redis's and
        resplock's level names.
        -> simple string: OK.
        O(N) where N is the number of configuration parameters
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _command(flags=LOADING_STALE, categories=("dangerous",))("""
        INFO [section [section ...]]
        Returns this node's status and statistics, in the same sections as Redis.

        With more than 200 connections, the fields that aggregate over all connections (`blocked_clients`,
        `mem_clients_normal`, `total_commands_processed`, `instantaneous_ops_per_sec` and `total_net_*`) are
        cached for 1 ms per 10 connections, or 1 s with 10,000 connections.

        `maxmemory` is this node's setting, and `maxmemory_effective` the cluster's limit. `maxmemory_state`
        is `ok`, `full`, or `unenforced` if writes are accepted although the data exceeds this node's limit.
        With default limits, `maxmemory_node` can be empty until there is 1 MiB of data.

        `disk_total_bytes` and `disk_available_bytes` describe the data directory's file system, regardless
        of `--disk-size`; the total is 0 if it is unknown. `disk_ballast_bytes` is the space that deleting
        the ballast file would free. `rdb_last_bgsave_status` is `err` if the last snapshot was canceled for
        lack of space.

        `last_overlap_at` is the Unix time of the last overlap, in milliseconds. `log_lines_lost` counts the
        log lines that could not be written. `tls_certificate_warning` warns of an expiring certificate.
        * section ... (default the default sections): The sections to return.
        -> verbatim string: Lines of `field:value`, grouped under `# Section` lines.
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command()("""
        MODULE
        Inspects modules. Loading modules is not supported.
        Depends on subcommand.
    """),
    help_subcommand("MODULE", Group.SERVER),
    _command(flags=(Flag.ADMIN, Flag.NOSCRIPT))("""
        MODULE LIST
        Accepted for compatibility with Redis. No modules are ever loaded.
        -> array: Always empty.
        Tips: nondeterministic_output_order
    """),
    _command(flags=(*_SAVE_FLAGS, Flag.NO_MULTI))("""
        SAVE
        Saves a snapshot on this node, as RAFT.SNAPSHOT does. Grants are durable without it.
        -> simple string: OK, once the snapshot is on disk.
        O(N) where N is the number of locks
    """),
    _command(flags=_SAVE_FLAGS)("""
        BGSAVE [SCHEDULE]
        Saves a snapshot on this node in the background.
        * SCHEDULE: Accepted for compatibility with Redis, but has no effect.
        -> simple string: The same text as in Redis.
        O(N) where N is the number of locks
    """),
    _command(flags=_SAVE_FLAGS)("""
        BGREWRITEAOF
        Saves a snapshot on this node in the background, which compacts the Raft log.
        -> simple string: The same text as in Redis.
        O(N) where N is the number of locks
    """),
    _command(flags=_FAST_LOADING_STALE, categories=("admin", "dangerous"))("""
        LASTSAVE
        Returns the time of this node's last snapshot, or its start time if it has no snapshot.
        -> integer: A Unix timestamp in seconds.
        Tips: nondeterministic_output
    """),
    _command(ops.DbSize, READ_FAST, categories=("keyspace",))("""
        DBSIZE
        Counts the keys (the held locks) in the selected database.
        -> integer: The number of locks that are held in the selected database.
        Tips: request_policy:all_shards response_policy:agg_sum
    """),
    _command(flags=_FAST_LOADING_STALE)("""
        TIME
        Returns the cluster's Unix time, which PXAT and EXPIREAT use. It follows the leader's wall clock.

        In a script, TIME lags after a forward jump of that clock.
        -> array: Two bulk strings: the Unix timestamp in seconds, and the microseconds of the current second.
        Tips: nondeterministic_output
    """),
    _command(flags=(Flag.NOSCRIPT, *_FAST_LOADING_STALE), categories=("admin", "dangerous"))("""
        ROLE
        Returns the replication role of the node, in Redis's terms.
        -> array master: On the leader, `master`, the replication offset, and for each other voter its host,
           port and acknowledged offset. Offsets are log indexes.
        -> array slave: On other nodes, `slave`, the leader's host and port, the state of the connection, and
           the replication offset.
    """),
    _command(flags=(*ADMIN_LOADING_STALE, Flag.NO_MULTI, Flag.ALLOW_BUSY))("""
        SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]
        Stops the node. All acknowledged writes are already on disk.
        * NOSAVE | SAVE as save-selector: Accepted for compatibility with Redis, but has no effect, because
          there is nothing to save.
        * NOW: Stop without waiting for clients or other nodes.
        * FORCE: Stop even if an error occurs.
        * ABORT: Always an error, as in Redis when no shutdown is in progress.
        -> nothing: The node closes the connection.
    """),
)
