"""Declarations of the blocking list and sorted set commands, such as BLPOP and BZPOPMIN.

Pure data. `resplock.redis.blocking_pops` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import WAITERS_MAX, WAITERS_PER_LOCK
from resplock.resp.arguments import Decimal, Key
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS, GLOSSARY, MOVING, POPPED
from resplock.resp.flags import ADD_SLOWLY, WRITE, WRITE_SLOWLY, Flag

_TAKE = (*WRITE_SLOWLY, Flag.BLOCKING)
_TAKE_MEMBER = (*WRITE, Flag.BLOCKING)
_MOVE = (*ADD_SLOWLY, Flag.BLOCKING)
_WAITING = (
    (
        "Clients are served in the order in which they came, whichever node they are connected to. What "
        "was taken for a client returns to its key if the client has gone before it got it."
    ),
    (
        f"At most {WAITERS_PER_LOCK:,} clients wait for a key, and {WAITERS_MAX:,} for all keys together. "
        "A client counts once for each of its keys."
    ),
)
_TIMEOUT = ("* timeout: How long to wait, in seconds; 0 is for ever.", {"timeout": Decimal()})
_GLOSSARY = GLOSSARY.extended(*_TIMEOUT)
_MOVING = MOVING.extended(*_TIMEOUT)

_command = partial(
    command,
    ops.TakeItem,
    group=Group.LIST,
    since="0.3.0",
    errors=("WRONGTYPE", "UNBLOCKED", "QUEUEFULL"),
    notes=_WAITING,
    glossary=_GLOSSARY,
)

COMMANDS = (
    _command(_TAKE, "RW access delete", where={"key ...": Key()})("""
        BLPOP key [key ...] timeout
        Removes and returns the first item of a list. Waits until there is one. Deletes the list if the last
        item was popped.
        * key ...: The lists. The first one with items is used.
        -> array: The key of the list, and the item.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(N) where N is the number of keys
    """),
    _command(_TAKE, "RW access delete", where={"key ...": Key()})("""
        BRPOP key [key ...] timeout
        Removes and returns the last item of a list. Waits until there is one. Deletes the list if the last
        item was popped.
        * key ...: The lists. The first one with items is used.
        -> array: The key of the list, and the item.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(N) where N is the number of keys
    """),
    _command(_TAKE, where={"key ...": POPPED})("""
        BLMPOP timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]
        Removes and returns items of the first list that has any. Waits until there is one. Deletes the key if
        nothing is left.
        * LEFT | RIGHT as where: The end to take them from.
        -> array: Two elements: the key, and an array of the items.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(N+M) where N is the number of keys and M the number of elements returned
    """),
    _command(_TAKE_MEMBER, "RW access delete", group=Group.SORTED_SET, where={"key ...": Key()})("""
        BZPOPMIN key [key ...] timeout
        Removes and returns the member with the lowest score of a sorted set. Waits until there is one.
        Deletes the sorted set if the last member was popped.
        * key ...: The sorted sets. The first one with members is used.
        -> array: The key, the member and its score.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(log(N)) where N is the number of members
    """),
    _command(_TAKE_MEMBER, "RW access delete", group=Group.SORTED_SET, where={"key ...": Key()})("""
        BZPOPMAX key [key ...] timeout
        Removes and returns the member with the highest score of a sorted set. Waits until there is one.
        Deletes the sorted set if the last member was popped.
        * key ...: The sorted sets. The first one with members is used.
        -> array: The key, the member and its score.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(log(N)) where N is the number of members
    """),
    _command(_TAKE, group=Group.SORTED_SET, where={"key ...": POPPED})("""
        BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]
        Removes and returns members of the first sorted set that has any, with their scores. Waits until there
        is one. Deletes the key if nothing is left.
        * MIN | MAX as where: Which ones.
        * MIN: The lowest scores.
        * MAX: The highest scores.
        -> array: Two elements: the key, and an array of members with their scores.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
        O(N+M) where N is the number of keys and M the number of elements returned
    """),
    _command(_MOVE, notes=_WAITING + BOUNDS, glossary=_MOVING)("""
        BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout
        Pops an item from a list, pushes it to another list and returns it. Waits until there is one. Deletes
        the list if the last item was moved.
        * LEFT | RIGHT as wherefrom: The end to take it from.
        * LEFT | RIGHT as whereto: The end to put it to.
        -> bulk string: The item.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
    """),
    _command(_MOVE, notes=_WAITING + BOUNDS, glossary=_MOVING)("""
        BRPOPLPUSH source destination timeout
        Pops the last item of a list, pushes it to another list and returns it. Waits until there is one.
        Deletes the list if the last item was popped.
        -> bulk string: The item.
        -> nil: Nothing came in time. In transactions and scripts nothing waits.
    """),
)
