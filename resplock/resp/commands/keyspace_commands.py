"""Declarations of the commands that act on a whole database or inspect how a key is stored.

Pure data. `resplock.redis.keyspace` parses the arguments.
"""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Integer, Key, Pattern
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import READ_SLOW, WRITE_SLOW
from resplock.resp.page_parser import Glossary

_GLOB = f"Only keys that match this glob pattern, of at most {limits.PATTERN_BYTES_MAX} bytes."
FLUSH_MODE_DOCS = """
    * ASYNC | SYNC as flush-type (default SYNC): Accepted for compatibility with Redis, but has no effect.
    * ASYNC: As in Redis.
    * SYNC: As in Redis.
"""
_GLOSSARY = Glossary(
    f"""
    * key: The lock.
    * pattern (default any): {_GLOB}
    * cursor: The cursor returned by the previous call, or 0 to start an iteration.
    * MATCH (default any): {_GLOB}
    {FLUSH_MODE_DOCS}
    """,
    {
        "key": Key(),
        "pattern": Pattern(minimum=0),
        "cursor": Integer(),
        "MATCH": Pattern(minimum=0),
        "COUNT": Integer(minimum=1),
    },
)
_FLUSH_NOTE = (
    "Each key is deleted as with DEL: the next waiter is granted the lock, and the event is `deleted`. The "
    f"deletion is atomic if all databases combined have at most {limits.KEYS_PER_ENTRY} keys. Otherwise, "
    "every key that existed at the start is still deleted, but other clients may observe a partial result."
)

_command = partial(command, group=Group.GENERIC, flags=READ_SLOW, glossary=_GLOSSARY)
_object = _command(ops.ObjectInfo, key_flags="RO", errors=("WRONGTYPE",))
_flush = command(
    ops.FlushDb,
    WRITE_SLOW,
    group=Group.SERVER,
    categories=("keyspace", "dangerous"),
    glossary=_GLOSSARY,
    notes=(_FLUSH_NOTE,),
)

COMMANDS = (
    _command(ops.Keys, categories=("dangerous",))(f"""
        KEYS pattern
        Lists the keys that match a glob pattern.
        -> array: The keys. The reply is an error if all databases combined have more than
           {limits.KEYS_EXAMINED_MAX} keys, or if the matching keys exceed {limits.VALUES_BYTES_MAX} bytes.
           In that case, use SCAN.
        O(N) where N is the number of keys
        Tips: request_policy:all_shards nondeterministic_output_order
    """),
    _command(ops.Scan)(f"""
        SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
        Scans the keys of the selected database, one page at a time.

        A key that exists during the whole iteration is returned exactly once. Cursors remain valid across
        leader changes.
        * COUNT (default {limits.SCAN_COUNT_DEFAULT}): The approximate number of keys per page, capped at
          {limits.SCAN_COUNT_MAX}.
        * TYPE (default any): Only keys of this type, as TYPE returns it.
        -> array: Two elements: the cursor of the next page as a bulk string, which is `0` after the last
           page, and an array of keys. Any page can be empty.
        O(1) for every call
        Tips: nondeterministic_output request_policy:special
    """),
    _command(ops.RandomKey)("""
        RANDOMKEY
        Picks a random key from the selected database.
        -> bulk string: The key.
        -> nil: The database has no keys.
        Tips: request_policy:all_shards nondeterministic_output
    """),
    _flush("""
        FLUSHDB [ASYNC | SYNC]
        Deletes every key in the selected database.
        -> simple string: OK.
        O(N) where N is the number of keys
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _flush("""
        FLUSHALL [ASYNC | SYNC]
        Deletes every key in every database.
        -> simple string: OK.
        O(N) where N is the number of keys
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    command(group=Group.GENERIC)("""
        OBJECT
        Inspects how a key is stored.
        Depends on subcommand.
    """),
    _object("""
        OBJECT ENCODING key
        Returns the internal encoding that Redis would use for the value.
        -> bulk string: `int`, `embstr`, `raw`, `listpack`, `hashtable`, `intset`, `skiplist` or `quicklist`.
        -> nil: The key doesn't exist.
        Tips: nondeterministic_output
    """),
    _object("""
        OBJECT FREQ key
        Always fails, because the access frequency of keys is not recorded.
        -> integer: Never returned.
        -> nil: The key doesn't exist.
        Tips: nondeterministic_output
    """),
    _object("""
        OBJECT IDLETIME key
        Returns the time since a key was last modified.
        -> integer: The time in seconds. Reads do not reset it.
        -> nil: The key doesn't exist.
        Tips: nondeterministic_output
    """),
    _object("""
        OBJECT REFCOUNT key
        Returns the reference count of a key, which is always 1.
        -> integer: Always 1.
        -> nil: The key doesn't exist.
        Tips: nondeterministic_output
    """),
    help_subcommand("OBJECT", Group.GENERIC),
)
