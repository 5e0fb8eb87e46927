"""Declarations of the blocking list and sorted set commands, such as BLPOP and BZPOPMIN.

Pure data. `resplock.redis.blocking_pops` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import WAITERS_MAX, WAITERS_PER_LOCK
from resplock.resp.arguments import Decimal, Key
from resplock.resp.command import Group, command
from resplock.resp.commands.collection_arguments import (
    GLOSSARY,
    LIST_SIZE_NOTE,
    MOVE_GLOSSARY,
    POP_KEYS,
)
from resplock.resp.flags import WRITE_DENYOOM_SLOW, WRITE_FAST, WRITE_SLOW, Flag

_POP_FLAGS = (*WRITE_SLOW, Flag.BLOCKING)
_ZPOP_FLAGS = (*WRITE_FAST, Flag.BLOCKING)
_MOVE_FLAGS = (*WRITE_DENYOOM_SLOW, Flag.BLOCKING)
_BLOCKING_NOTES = (
    (
        "Blocked clients are served in arrival order, across all nodes. If a client disconnects before it "
        "receives the popped elements, they are put back into their key."
    ),
    (
        f"At most {WAITERS_PER_LOCK:,} clients can block on one key, and {WAITERS_MAX:,} on all keys "
        "combined. A client counts once for each of its keys."
    ),
)
_TIMEOUT = (
    "* timeout: The timeout in seconds, or 0 to block indefinitely.",
    {"timeout": Decimal()},
)
_GLOSSARY = GLOSSARY.extended(*_TIMEOUT)
_MOVE_GLOSSARY = MOVE_GLOSSARY.extended(*_TIMEOUT)

_command = partial(
    command,
    ops.BlockingPop,
    group=Group.LIST,
    since="0.3.0",
    errors=("WRONGTYPE", "UNBLOCKED", "QUEUEFULL"),
    notes=_BLOCKING_NOTES,
    glossary=_GLOSSARY,
)

COMMANDS = (
    _command(_POP_FLAGS, "RW access delete", where={"key ...": Key()})("""
        BLPOP key [key ...] timeout
        Pops an item from the head of a list, blocking until one is available. A list that becomes empty is
        deleted.
        * key ...: The lists, checked in order. The first non-empty one is used.
        -> array: The key of the list, and the item.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(N) where N is the number of keys
    """),
    _command(_POP_FLAGS, "RW access delete", where={"key ...": Key()})("""
        BRPOP key [key ...] timeout
        Pops an item from the tail of a list, blocking until one is available. A list that becomes empty is
        deleted.
        * key ...: The lists, checked in order. The first non-empty one is used.
        -> array: The key of the list, and the item.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(N) where N is the number of keys
    """),
    _command(_POP_FLAGS, where={"key ...": POP_KEYS})("""
        BLMPOP timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]
        Pops items from the first non-empty list, blocking until an item is available. A list that becomes
        empty is deleted.
        * LEFT | RIGHT as where: The end of the list to pop from.
        -> array: Two elements: the key, and an array of the items.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(N+M) where N is the number of keys and M the number of elements returned
    """),
    _command(_ZPOP_FLAGS, "RW access delete", group=Group.SORTED_SET, where={"key ...": Key()})("""
        BZPOPMIN key [key ...] timeout
        Pops the lowest-scoring member of a sorted set, blocking until one is available. A sorted set that
        becomes empty is deleted.
        * key ...: The sorted sets, checked in order. The first non-empty one is used.
        -> array: The key, the member and its score.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(log(N)) where N is the number of members
    """),
    _command(_ZPOP_FLAGS, "RW access delete", group=Group.SORTED_SET, where={"key ...": Key()})("""
        BZPOPMAX key [key ...] timeout
        Pops the highest-scoring member of a sorted set, blocking until one is available. A sorted set that
        becomes empty is deleted.
        * key ...: The sorted sets, checked in order. The first non-empty one is used.
        -> array: The key, the member and its score.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(log(N)) where N is the number of members
    """),
    _command(_POP_FLAGS, group=Group.SORTED_SET, where={"key ...": POP_KEYS})("""
        BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]
        Pops members and their scores from the first non-empty sorted set, blocking until a member is
        available. A sorted set that becomes empty is deleted.
        * MIN | MAX as where: The members to pop.
        * MIN: The lowest scores.
        * MAX: The highest scores.
        -> array: Two elements: the key, and an array of members with their scores.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
        O(N+M) where N is the number of keys and M the number of elements returned
    """),
    _command(_MOVE_FLAGS, notes=_BLOCKING_NOTES + LIST_SIZE_NOTE, glossary=_MOVE_GLOSSARY)("""
        BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout
        Moves an item from one list to another and returns it, blocking until one is available. The source
        list is deleted if it becomes empty.
        * LEFT | RIGHT as wherefrom: The end of the source list to pop from.
        * LEFT | RIGHT as whereto: The end of the destination list to push to.
        -> bulk string: The item.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
    """),
    _command(_MOVE_FLAGS, notes=_BLOCKING_NOTES + LIST_SIZE_NOTE, glossary=_MOVE_GLOSSARY)("""
        BRPOPLPUSH source destination timeout
        Moves the tail item of one list to the head of another and returns it, blocking until one is
        available. The source list is deleted if it becomes empty.
        -> bulk string: The item.
        -> nil: The timeout expired. In a transaction or script, the command replies immediately instead of
           blocking.
    """),
)
