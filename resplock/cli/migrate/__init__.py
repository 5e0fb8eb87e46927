"""resplock migrate: copy locks between Redis and resplock, as a client of both.

    command.py       the options and the exit status
    migration.py     the order of the steps, and the safety argument
    servers.py       connections, and which servers are accepted
    keys.py          a key's value and expiry, and comparisons of keys
    selection.py     the patterns, and the filters that servers apply for them
    scope.py         the keys and databases that the patterns omit
    reading.py       finding and reading keys
    writing.py       creating keys in the target
    fit.py           the target's limits on sizes, memory and clock skew
    native_locks.py  the lock features that Redis cannot represent
    write_watch.py   notifications of writes to the source

docs/migrating.md has the procedure around the command.

It copies strings, hashes, sets, sorted sets and lists, and keeps them in memory while it runs. A copy
outlives its original by 100 ms plus the latency. A run lasts at least one second, so that writes are
noticed: a renewal is a write, but an expiry is not.

The source's user can have `-@write`. A Redis source needs CLIENT TRACKING, but never CONFIG or KEYS, and
reports every write to the command if a pattern starts with a wildcard. A resplock source is read as a
snapshot, whose format an older release may not know. A Redis database is scanned once as the source, and
twice as the target, so unrelated keys add time. The dry run times these scans, and assumes about twice the
measured time per copied key.
"""

from resplock.cli.migrate.command import migrate

__all__ = ["migrate"]
