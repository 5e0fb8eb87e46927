"""Declarations of the list commands.

Pure data. `resplock.redis.lists` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import ELEMENTS_MAX, INTEGER_MAX
from resplock.resp.arguments import ANY_INTEGER, Integer
from resplock.resp.command import Group, command
from resplock.resp.commands.collection_arguments import (
    GLOSSARY,
    LIST_RANGE_NOTE,
    LIST_SCAN_NOTE,
    LIST_SIZE_NOTE,
    MOVE_GLOSSARY,
    POP_KEYS,
)
from resplock.resp.flags import (
    READ_FAST,
    READ_SLOW,
    WRITE_DENYOOM_FAST,
    WRITE_DENYOOM_SLOW,
    WRITE_FAST,
    WRITE_SLOW,
)

_command = partial(
    command, group=Group.LIST, since="0.3.0", errors=("WRONGTYPE",), glossary=GLOSSARY
)
_TRIM_NOTE = (f"Rejected if it would remove more than {ELEMENTS_MAX:,} items.",)

COMMANDS = (
    _command(ops.ListPush, WRITE_DENYOOM_FAST, "RW insert", notes=LIST_SIZE_NOTE)("""
        LPUSH key element [element ...]
        Pushes items onto the head of a list, creating the list if necessary.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.ListPush, WRITE_DENYOOM_FAST, "RW insert", notes=LIST_SIZE_NOTE)("""
        RPUSH key element [element ...]
        Pushes items onto the tail of a list, creating the list if necessary.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.ListPush, WRITE_DENYOOM_FAST, "RW insert", notes=LIST_SIZE_NOTE)("""
        LPUSHX key element [element ...]
        Pushes items onto the head of an existing list.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.ListPush, WRITE_DENYOOM_FAST, "RW insert", notes=LIST_SIZE_NOTE)("""
        RPUSHX key element [element ...]
        Pushes items onto the tail of an existing list.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.ListPop, WRITE_FAST, "RW access delete", notes=LIST_RANGE_NOTE)("""
        LPOP key [count]
        Pops items from the head of a list. A list that becomes empty is deleted.
        * count (default one item): The number of items.
        -> bulk string: Without a count, the item.
        -> array: With a count, the items.
        -> nil: The key doesn't exist.
        O(N) where N is the number of items returned
    """),
    _command(ops.ListPop, WRITE_FAST, "RW access delete", notes=LIST_RANGE_NOTE)("""
        RPOP key [count]
        Pops items from the tail of a list. A list that becomes empty is deleted.
        * count (default one item): The number of items.
        -> bulk string: Without a count, the item.
        -> array: With a count, the items.
        -> nil: The key doesn't exist.
        O(N) where N is the number of items returned
    """),
    _command(ops.LSet, WRITE_DENYOOM_SLOW, "RW update", notes=LIST_SIZE_NOTE)("""
        LSET key index element
        Replaces the list item at an index.
        -> simple string: OK.
    """),
    _command(ops.LInsert, WRITE_DENYOOM_SLOW, "RW insert", notes=LIST_SCAN_NOTE)("""
        LINSERT key <BEFORE | AFTER> pivot element
        Inserts an item into a list, next to a pivot item.
        * BEFORE | AFTER as where: The side of the pivot on which to insert.
        * pivot: The item to search for. Its first occurrence is used.
        -> integer: The new length of the list, -1 if the pivot was not found, or 0 if the key doesn't exist.
        O(N) where N is the number of items before the pivot
    """),
    _command(
        ops.LRem, WRITE_SLOW, "RW delete", where={"count": ANY_INTEGER}, notes=LIST_SCAN_NOTE
    )("""
        LREM key count element
        Removes occurrences of an item from a list. A list that becomes empty is deleted.
        * count: The maximum number of occurrences to remove, or 0 for all. A negative count searches from the
          tail.
        -> integer: The number of items that were removed.
        O(N) where N is the number of items searched
    """),
    _command(ops.LTrim, WRITE_SLOW, "RW delete", notes=_TRIM_NOTE)("""
        LTRIM key start stop
        Trims a list to a range of indexes. A list that becomes empty is deleted.
        -> simple string: OK.
        O(N) where N is the number of items removed
    """),
    _command(ops.LMove, WRITE_DENYOOM_SLOW, notes=LIST_SIZE_NOTE, glossary=MOVE_GLOSSARY)("""
        LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>
        Moves an item from one list to another and returns it. The source list is deleted if it becomes empty.
        * LEFT | RIGHT as wherefrom: The end of the source list to pop from.
        * LEFT | RIGHT as whereto: The end of the destination list to push to.
        -> bulk string: The item.
        -> nil: The key doesn't exist.
    """),
    _command(ops.LMove, WRITE_DENYOOM_SLOW, notes=LIST_SIZE_NOTE, glossary=MOVE_GLOSSARY)("""
        RPOPLPUSH source destination
        Moves the tail item of one list to the head of another and returns it. The source list is deleted if
        it becomes empty.
        -> bulk string: The item.
        -> nil: The key doesn't exist.
    """),
    _command(ops.LMPop, WRITE_SLOW, where={"key ...": POP_KEYS}, notes=LIST_RANGE_NOTE)("""
        LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]
        Pops items from the first non-empty list.
        * LEFT | RIGHT as where: The end of the list to pop from.
        -> array: Two elements: the key, and an array of the items.
        -> nil: None of the keys exists.
        O(N+M) where N is the number of keys and M the number of items returned
    """),
    _command(
        ops.LPos,
        READ_SLOW,
        where={"RANK": Integer(minimum=-INTEGER_MAX), "COUNT": Integer(), "MAXLEN": Integer()},
        notes=LIST_SCAN_NOTE,
    )("""
        LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]
        Finds the indexes at which an item occurs in a list.
        * RANK (default 1): The match to start from: 1 is the first, and -1 is the last.
        * COUNT (default one match): The maximum number of indexes to return, or 0 for all.
        * MAXLEN (default all): The maximum number of items to compare.
        -> integer: The index of the match.
        -> array: With COUNT, the indexes.
        -> nil: No item matches, and COUNT was not given.
        O(N) where N is the number of items searched
    """),
    _command(ops.CountElements, READ_FAST, "RO")("""
        LLEN key
        Counts the items in a list.
        -> integer: The number of items, or 0 if the key doesn't exist.
    """),
    _command(ops.LIndex, READ_SLOW)("""
        LINDEX key index
        Gets the list item at an index.
        -> bulk string: The item.
        -> nil: The index is out of range, or the key doesn't exist.
    """),
    _command(ops.LRange, READ_SLOW, notes=LIST_RANGE_NOTE)("""
        LRANGE key start stop
        Gets the list items in a range of indexes.
        -> array: The items.
        O(N) where N is the number of items returned
    """),
)
