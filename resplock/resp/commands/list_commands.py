"""Declarations of the list commands.

Pure data. `resplock.redis.lists` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import INTEGER_MAX
from resplock.resp.arguments import ANY_INTEGER, Integer
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS, GLOSSARY, MOVING, POPPED
from resplock.resp.flags import ADD, ADD_SLOWLY, READ, READ_SLOWLY, WRITE, WRITE_SLOWLY

_command = partial(
    command, group=Group.LIST, since="0.3.0", errors=("WRONGTYPE",), glossary=GLOSSARY
)

COMMANDS = (
    _command(ops.PushItems, ADD, "RW insert", notes=BOUNDS)("""
        LPUSH key element [element ...]
        Prepends one or more items to a list. Creates the key if it doesn't exist.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.PushItems, ADD, "RW insert", notes=BOUNDS)("""
        RPUSH key element [element ...]
        Appends one or more items to a list. Creates the key if it doesn't exist.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.PushItems, ADD, "RW insert", notes=BOUNDS)("""
        LPUSHX key element [element ...]
        Prepends one or more items to a list only when the list exists.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.PushItems, ADD, "RW insert", notes=BOUNDS)("""
        RPUSHX key element [element ...]
        Appends one or more items to a list only when the list exists.
        -> integer: The length of the list after the operation.
        O(N) where N is the number of items
    """),
    _command(ops.PopItems, WRITE, "RW access delete")("""
        LPOP key [count]
        Returns and removes one or more items from the beginning of a list. Deletes the list if the last item
        was popped.
        * count (default one item): The number of items.
        -> bulk string: Without a count, the item.
        -> array: With a count, the items.
        -> nil: The key doesn't exist.
        O(N) where N is the number of items returned
    """),
    _command(ops.PopItems, WRITE, "RW access delete")("""
        RPOP key [count]
        Returns and removes one or more items from the end of a list. Deletes the list if the last item was
        popped.
        * count (default one item): The number of items.
        -> bulk string: Without a count, the item.
        -> array: With a count, the items.
        -> nil: The key doesn't exist.
        O(N) where N is the number of items returned
    """),
    _command(ops.SetItem, ADD_SLOWLY, "RW update", notes=BOUNDS)("""
        LSET key index element
        Sets the value of an item in a list by its index.
        -> simple string: OK.
    """),
    _command(ops.InsertItem, ADD_SLOWLY, "RW insert", notes=BOUNDS)("""
        LINSERT key <BEFORE | AFTER> pivot element
        Inserts an item before or after another item in a list.
        * BEFORE | AFTER as where: On which side.
        * pivot: The first item that equals this one.
        -> integer: The length of the list, -1 without the other item, or 0 if the key doesn't exist.
        O(N) where N is the number of items before the pivot
    """),
    _command(ops.RemoveItems, WRITE_SLOWLY, "RW delete", where={"count": ANY_INTEGER})("""
        LREM key count element
        Removes items from a list. Deletes the list if the last item was removed.
        * count: How many to remove; from the end if it is negative, all if it is 0.
        -> integer: The number of items that were removed.
        O(N) where N is the number of items searched
    """),
    _command(ops.TrimList, WRITE_SLOWLY, "RW delete")("""
        LTRIM key start stop
        Removes items from both ends of a list. Deletes the list if all items were trimmed.
        -> simple string: OK.
        O(N) where N is the number of items removed
    """),
    _command(ops.MoveItem, ADD_SLOWLY, notes=BOUNDS, glossary=MOVING)("""
        LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>
        Returns an item after popping it from one list and pushing it to another. Deletes the list if the last
        item was moved.
        * LEFT | RIGHT as wherefrom: The end to take it from.
        * LEFT | RIGHT as whereto: The end to put it to.
        -> bulk string: The item.
        -> nil: The key doesn't exist.
    """),
    _command(ops.MoveItem, ADD_SLOWLY, notes=BOUNDS, glossary=MOVING)("""
        RPOPLPUSH source destination
        Returns the last item of a list after removing and pushing it to another list. Deletes the list if the
        last item was popped.
        -> bulk string: The item.
        -> nil: The key doesn't exist.
    """),
    _command(ops.PopFirstItems, WRITE_SLOWLY, where={"key ...": POPPED})("""
        LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]
        Returns items from the first list that exists, after removing them.
        * LEFT | RIGHT as where: The end to take them from.
        -> array: Two elements: the key, and an array of the items.
        -> nil: None of the keys exists.
        O(N+M) where N is the number of keys and M the number of items returned
    """),
    _command(
        ops.FindItems,
        READ_SLOWLY,
        where={"RANK": Integer(least=-INTEGER_MAX), "COUNT": Integer(), "MAXLEN": Integer()},
    )("""
        LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]
        Returns the index of matching items in a list.
        * RANK (default 1): Begin with this match: 1 is the first one, -1 the last one.
        * COUNT (default one match): Return up to so many indexes; all with 0.
        * MAXLEN (default all): Compare no more than so many items.
        -> integer: The index of the match.
        -> array: With COUNT, the indexes.
        -> nil: Without COUNT, there is no match.
        O(N) where N is the number of items searched
    """),
    _command(ops.CountElements, READ, "RO")("""
        LLEN key
        Returns the length of a list.
        -> integer: The number of items, or 0 if the key doesn't exist.
    """),
    _command(ops.GetItem, READ_SLOWLY)("""
        LINDEX key index
        Returns an item from a list by its index.
        -> bulk string: The item.
        -> nil: There is no such item.
    """),
    _command(ops.GetItems, READ_SLOWLY)("""
        LRANGE key start stop
        Returns a range of items from a list.
        -> array: The items.
        O(N) where N is the number of items returned
    """),
)
