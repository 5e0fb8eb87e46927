"""Declarations of the diagnostic commands: MONITOR, SLOWLOG, LATENCY, MEMORY and DEBUG. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Integer, IntegerErrors, Key, Text
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import ADMIN_LOADING_STALE, LOADING_STALE, READ_SLOW, Flag
from resplock.resp.page_parser import Glossary

_EVENT_BYTES_MAX = 64
_GLOSSARY = Glossary(
    "* key: The lock.",
    {
        "key": Key(),
        "SAMPLES": Integer(),
        "count": Integer(
            minimum=-1, errors=IntegerErrors("count should be greater than or equal to -1")
        ),
        "command ...": Text(field="commands", maximum=_EVENT_BYTES_MAX),
        "event": Text(maximum=_EVENT_BYTES_MAX),
        "event ...": Text(field="events", maximum=_EVENT_BYTES_MAX),
    },
)

_command = partial(command, group=Group.SERVER, glossary=_GLOSSARY)
_admin = partial(command, group=Group.SERVER, flags=ADMIN_LOADING_STALE, glossary=_GLOSSARY)
_slowlog = partial(
    command, group=Group.SERVER, flags=(Flag.ADMIN, *LOADING_STALE), glossary=_GLOSSARY
)

COMMANDS = (
    _admin()("""
        MONITOR
        Streams the commands that this node receives from its clients, in real time.

        Each command is one line, in the same format as in Redis: `unix-seconds.microseconds [database
        address] "word" ...`.

        Administrative commands and the commands that scripts call are omitted, and passwords are redacted.
        The commands of a transaction are shown when they are queued. A monitor that stops reading is
        disconnected.
        -> simple string: OK.
        O(N) where N is the number of connections
    """),
    _command()("""
        SLOWLOG
        Reads and resets the slow log.
        Depends on subcommand.
    """),
    _slowlog()("""
        SLOWLOG GET [count]
        Returns the entries of this node's slow log, newest first.

        Node-local commands are timed individually, unless they have the `fast` flag.

        All other commands are timed per event loop iteration. An iteration is logged if its own duration
        exceeds `slowlog-log-slower-than`, or if one of its commands took longer than that from proposal or
        forwarding to reply. The entry shows one of the commands and the number of others.
        * count (default 10): The maximum number of entries to return, or -1 for all.
        -> array: One array per entry: its ID, the time as a Unix timestamp in seconds, the duration in
           microseconds, the command and its arguments, the client's address and the client's name.
        O(N) where N is the number of entries returned
        Tips: request_policy:all_nodes nondeterministic_output
    """),
    help_subcommand("SLOWLOG", Group.SERVER),
    _slowlog()("""
        SLOWLOG LEN
        Returns the length of this node's slow log.
        -> integer: The number of entries.
        Tips: request_policy:all_nodes response_policy:agg_sum nondeterministic_output
    """),
    _slowlog()("""
        SLOWLOG RESET
        Empties this node's slow log.
        -> simple string: OK.
        O(N) where N is the number of entries
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _command()("""
        LATENCY
        Reports latency diagnostics.
        Depends on subcommand.
    """),
    _admin()("""
        LATENCY DOCTOR
        Returns a plain-text report on this node's latency spikes.
        -> verbatim string: The report.
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    help_subcommand("LATENCY", Group.SERVER),
    _admin()("""
        LATENCY HISTOGRAM [command [command ...]]
        Returns latency histograms for node-local commands.

        Commands that have the `fast` flag or go through the Raft log are not included.
        * command ... (default all)
        -> map: One map per command, with `calls`, the number of calls, and `histogram_usec`, which maps a
           duration in microseconds to the number of calls that took less.
        O(N) where N is the number of commands with latency data
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY HISTORY event
        Returns the recorded latency samples of one event.
        -> array: One array per sample: the time as a Unix timestamp in seconds, and the highest latency in
           that second, in milliseconds.
        O(N) where N is the number of samples
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY LATEST
        Returns the most recent latency sample of each event.

        The events are `command` (a node-local command), `commit` (the slowest command of an event loop
        iteration, from proposal or forwarding to reply) and `event-loop` (an event loop iteration).

        If `latency-monitor-threshold` is set, latencies at or above it are recorded.
        -> array: One array per event: its name, the time of the latest sample as a Unix timestamp in seconds,
           and the latest and all-time highest latencies in milliseconds.
        O(N) where N is the number of events
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY RESET [event [event ...]]
        Discards the latency samples of the given events.
        * event ... (default all)
        -> integer: The number of events that were reset.
        O(N) where N is the number of events
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _admin()("""
        DEBUG
        Injects faults, to test how clients handle them.
        Depends on subcommand.
    """),
    help_subcommand("DEBUG", Group.SERVER, flags=ADMIN_LOADING_STALE),
    _admin()(f"""
        DEBUG SLEEP seconds
        Blocks the node for the given time, during which it responds to neither clients nor peers.

        The node must have been started with --enable-debug-command.
        * seconds: The time in seconds, a decimal from 0 to {limits.DEBUG_SLEEP_S_MAX}, such as 0.5.
        -> simple string: OK.
    """),
    _command()("""
        MEMORY
        Reports memory diagnostics.
        Depends on subcommand.
    """),
    _command()("""
        MEMORY DOCTOR
        Returns a plain-text report on this node's memory problems.
        -> verbatim string: The report.
        O(N) where N is the number of connections
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    help_subcommand("MEMORY", Group.SERVER),
    _command()("""
        MEMORY MALLOC-STATS
        Accepted for compatibility with Redis. Allocator statistics are not available.
        -> bulk string: The message that Redis returns for an allocator without statistics.
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command()("""
        MEMORY PURGE
        Accepted for compatibility with Redis. Free memory is released automatically.
        -> simple string: OK.
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command()("""
        MEMORY STATS
        Returns a breakdown of this node's memory usage.
        -> map: The Redis fields that apply to resplock, in bytes.
        O(N) where N is the number of connections
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command(ops.ObjectInfo, READ_SLOW, "RO")("""
        MEMORY USAGE key [SAMPLES count]
        Returns the approximate amount of memory that a key uses.
        * SAMPLES (default 0): Accepted for compatibility with Redis, but has no effect.
        -> integer: The estimate, in bytes.
        -> nil: The key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
    """),
)
