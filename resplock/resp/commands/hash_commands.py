"""Declarations of the hash commands. Each key is a lock, and its fields are the holders.

Pure data. `resplock.redis.hashes` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import SCAN_COUNT_DEFAULT, SCAN_COUNT_MAX
from resplock.resp.arguments import Decimal
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS, DRAWN, GLOSSARY
from resplock.resp.flags import ADD, READ, READ_SLOWLY, WRITE

_command = partial(
    command, group=Group.HASH, since="0.3.0", errors=("WRONGTYPE",), glossary=GLOSSARY
)

COMMANDS = (
    _command(ops.SetFields, ADD, "RW update", notes=BOUNDS)("""
        HSET key field value [field value ...]
        Creates or modifies the value of a field in a hash.
        -> integer: The number of fields that were added.
        O(N) where N is the number of fields
    """),
    _command(ops.SetFields, ADD, "RW update", notes=BOUNDS)("""
        HMSET key field value [field value ...]
        Sets the values of multiple fields.
        -> simple string: OK.
        O(N) where N is the number of fields
    """),
    _command(ops.SetFields, ADD, "RW insert", notes=BOUNDS)("""
        HSETNX key field value
        Sets the value of a field in a hash only when the field doesn't exist.
        -> integer: 1 if the field was set, or 0 if it exists.
    """),
    _command(ops.IncrementField, ADD, "RW access update", notes=BOUNDS)("""
        HINCRBY key field increment
        Increments the integer value of a field in a hash by a number. Uses 0 as initial value if the field
        doesn't exist.
        -> integer: The value after the operation.
    """),
    _command(
        ops.IncrementFieldDecimal,
        ADD,
        "RW access update",
        notes=BOUNDS,
        where={"increment": Decimal()},
    )("""
        HINCRBYFLOAT key field increment
        Increments the floating point value of a field by a number. Uses 0 as initial value if the field
        doesn't exist.
        -> bulk string: The value after the operation.
    """),
    _command(ops.RemoveElements, WRITE, "RW delete")("""
        HDEL key field [field ...]
        Deletes one or more fields and their values from a hash. Deletes the hash if no fields remain.
        -> integer: The number of fields that were deleted.
        O(N) where N is the number of fields
    """),
    _command(ops.GetFields, READ)("""
        HGET key field
        Returns the value of a field in a hash.
        -> bulk string: The value.
        -> nil: The field or the key doesn't exist.
    """),
    _command(ops.GetFields, READ)("""
        HMGET key field [field ...]
        Returns the values of all fields in a hash that are given.
        -> array: The values; nil for each field that doesn't exist.
        O(N) where N is the number of fields
    """),
    _command(ops.GetElements, READ_SLOWLY)("""
        HGETALL key
        Returns all fields and values in a hash.
        -> map: Empty if the key doesn't exist.
        O(N) where N is the number of fields
        Tips: nondeterministic_output_order
    """),
    _command(ops.GetElements, READ_SLOWLY)("""
        HKEYS key
        Returns all fields in a hash.
        -> array: Empty if the key doesn't exist.
        O(N) where N is the number of fields
        Tips: nondeterministic_output_order
    """),
    _command(ops.GetElements, READ_SLOWLY)("""
        HVALS key
        Returns all values in a hash.
        -> array: Empty if the key doesn't exist.
        O(N) where N is the number of fields
        Tips: nondeterministic_output_order
    """),
    _command(ops.CountElements, READ, "RO")("""
        HLEN key
        Returns the number of fields in a hash.
        -> integer: The number of fields, or 0 if the key doesn't exist.
    """),
    _command(ops.HasElements, READ, "RO")("""
        HEXISTS key field
        Determines whether a field exists in a hash.
        -> integer: 1 if it exists, or 0 if it doesn't or the key doesn't exist.
    """),
    _command(ops.GetFieldLength, READ, "RO")("""
        HSTRLEN key field
        Returns the length of the value of a field.
        -> integer: Its bytes, or 0 if the field or the key doesn't exist.
    """),
    _command(ops.ScanElements, READ_SLOWLY)(f"""
        HSCAN key cursor [MATCH pattern] [COUNT count]
        Iterates over fields and values of a hash, one page at a time.
        * COUNT (default {SCAN_COUNT_DEFAULT}): About how many to return. Values over {SCAN_COUNT_MAX} count
          as {SCAN_COUNT_MAX}.
        -> array: Two elements: the cursor of the next page as a bulk string, which is `0` after the last
           page, and an array of fields and values of a hash. It can be empty before the end.
        O(log(N)+M) for every call, where N is the number of elements and M is COUNT
        Tips: nondeterministic_output
    """),
    _command(ops.DrawElements, READ_SLOWLY, where={"count": DRAWN})("""
        HRANDFIELD key [count [WITHVALUES]]
        Returns one or more random fields of a hash.
        * count WITHVALUES as options (default one)
        * WITHVALUES: Return the values, too.
        -> bulk string: Without a count, one of them.
        -> array: With a count, the fields; with WITHVALUES also their values.
        -> nil: Without a count, the key doesn't exist.
        O(N) where N is the number of elements returned
        Tips: nondeterministic_output
    """),
)
