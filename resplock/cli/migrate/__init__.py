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
"""

from resplock.cli.migrate.command import migrate

__all__ = ["migrate"]
