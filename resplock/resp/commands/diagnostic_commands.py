"""Declarations of the diagnostic commands: MONITOR, SLOWLOG, LATENCY, MEMORY and DEBUG. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Integer, Key, Text, Wording
from resplock.resp.command import Group, command, help_of
from resplock.resp.flags import ADMIN_ANYTIME, ANYTIME, READ_SLOWLY, Flag
from resplock.resp.notation import Glossary

_EVENT_BYTES_MAX = 64
_GLOSSARY = Glossary(
    "* key: The lock.",
    {
        "key": Key(),
        "SAMPLES": Integer(),
        "count": Integer(least=-1, wording=Wording("count should be greater than or equal to -1")),
        "command ...": Text(field="commands", most=_EVENT_BYTES_MAX),
        "event": Text(most=_EVENT_BYTES_MAX),
        "event ...": Text(field="events", most=_EVENT_BYTES_MAX),
    },
)

_command = partial(command, group=Group.SERVER, glossary=_GLOSSARY)
_admin = partial(command, group=Group.SERVER, flags=ADMIN_ANYTIME, glossary=_GLOSSARY)
_slowlog = partial(command, group=Group.SERVER, flags=(Flag.ADMIN, *ANYTIME), glossary=_GLOSSARY)

COMMANDS = (
    _admin()("""
        MONITOR
        Streams all commands that this node's clients call, in real time.

        Each command is a line as in Redis: `unix-seconds.microseconds [database address] "word" ...`.

        Administrative commands are left out, and so are passwords.
        -> simple string: OK.
        O(N) where N is the number of connections
    """),
    _command()("""
        SLOWLOG
        Commands about the slow log.
        Depends on subcommand.
    """),
    _slowlog()("""
        SLOWLOG GET [count]
        Returns the entries of this node's slow log, newest first.

        Commands that the node answers by itself are timed individually, unless they are flagged FAST.

        All other commands are timed by turns of the event loop. A turn is logged if one of its commands took
        longer than `slowlog-log-slower-than` from being proposed or forwarded to being answered, or if the
        turn itself took that long. The entry names one of its commands and says how many others there were.
        * count (default 10): The most entries to return, or -1 for all.
        -> array: For each entry an array: its ID, the time as a Unix timestamp in seconds, the duration in
           microseconds, an array of the command's words, the client's address and the client's name.
        O(N) where N is the number of entries returned
        Tips: request_policy:all_nodes nondeterministic_output
    """),
    help_of("SLOWLOG", Group.SERVER),
    _slowlog()("""
        SLOWLOG LEN
        Returns the number of entries in the slow log.
        -> integer: The number of entries.
        Tips: request_policy:all_nodes response_policy:agg_sum nondeterministic_output
    """),
    _slowlog()("""
        SLOWLOG RESET
        Clears all entries from the slow log.
        -> simple string: OK.
        O(N) where N is the number of entries
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _command()("""
        LATENCY
        Commands for latency diagnostics.
        Depends on subcommand.
    """),
    _admin()("""
        LATENCY DOCTOR
        Returns a human-readable latency analysis report.
        -> verbatim string: The report.
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    help_of("LATENCY", Group.SERVER),
    _admin()("""
        LATENCY HISTOGRAM [command [command ...]]
        Returns the latency distribution of the commands that this node answers by itself.

        Commands that are flagged FAST or go through the log are not included.
        * command ... (default all)
        -> map: For each command a map: `calls`, the number of calls, and `histogram_usec`, which maps a
           duration in microseconds to the number of calls that took less.
        O(N) where N is the number of commands with latency data
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY HISTORY event
        Returns the latency samples of an event.
        -> array: For each sample an array: the time as a Unix timestamp in seconds, and the highest latency
           in that second, in milliseconds.
        O(N) where N is the number of samples
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY LATEST
        Returns the latest latency sample of every event.

        The events are `command`, a command that the node answers by itself; `commit`, the slowest command of
        a turn, from being proposed or forwarded to being answered; and `event-loop`, a turn of the event
        loop.

        Latencies of at least `latency-monitor-threshold` are recorded, once that is set.
        -> array: For each event an array: its name, the time of the latest sample as a Unix timestamp in
           seconds, its latency, and the highest latency ever, both in milliseconds.
        O(N) where N is the number of events
        Tips: nondeterministic_output request_policy:all_nodes response_policy:special
    """),
    _admin()("""
        LATENCY RESET [event [event ...]]
        Resets the latency data of one or more events.
        * event ... (default all)
        -> integer: The number of events that were reset.
        O(N) where N is the number of events
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _admin()("""
        DEBUG
        Commands to test how clients cope with failures.
        Depends on subcommand.
    """),
    help_of("DEBUG", Group.SERVER, flags=ADMIN_ANYTIME),
    _admin()(f"""
        DEBUG SLEEP seconds
        Stops the node for the given time. It does not respond to clients or to the other nodes.

        The node must have been started with --enable-debug-command.
        * seconds: The time in seconds, a decimal from 0 to {limits.DEBUG_SLEEP_S_MAX}, such as 0.5.
        -> simple string: OK.
    """),
    _command()("""
        MEMORY
        Commands for memory diagnostics.
        Depends on subcommand.
    """),
    _command()("""
        MEMORY DOCTOR
        Returns a report about this node's memory problems.
        -> verbatim string: The report.
        O(N) where N is the number of connections
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    help_of("MEMORY", Group.SERVER),
    _command()("""
        MEMORY MALLOC-STATS
        Returns statistics of the memory allocator, of which there are none.
        -> bulk string: Redis's text for an allocator without statistics.
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command()("""
        MEMORY PURGE
        Accepted for compatibility with Redis. Free memory is released without it.
        -> simple string: OK.
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command()("""
        MEMORY STATS
        Returns details about this node's memory usage.
        -> map: Those of Redis's fields that apply, in bytes.
        O(N) where N is the number of connections
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command(ops.DescribeKey, READ_SLOWLY, "RO")("""
        MEMORY USAGE key [SAMPLES count]
        Estimates the memory usage of a key.
        * SAMPLES (default 0): Accepted as in Redis, but has no effect.
        -> integer: The estimate, in bytes.
        -> nil: The key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
    """),
)
