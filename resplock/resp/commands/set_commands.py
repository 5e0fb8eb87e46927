"""Declarations of the set commands. Each key is a lock, and its members are the holders.

Pure data. `resplock.redis.hashes` and `resplock.redis.sets` parse the arguments, for both clients and
scripts.
"""

from functools import partial

import msgspec

from resplock import operations as ops
from resplock.limits import COMBINED_ELEMENTS_MAX, SCAN_COUNT_DEFAULT, SCAN_COUNT_MAX
from resplock.resp.arguments import Block, Integer, Key
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS, DRAWN, GLOSSARY
from resplock.resp.flags import ADD, ADD_SLOWLY, READ, READ_SLOWLY, WRITE

TOGETHER = (f"The keys may have {COMBINED_ELEMENTS_MAX:,} members together.",)
"""The size limit note in the documentation of each command that combines several keys."""

_DRAWN = Block(
    name="options",
    absent="one",
    arguments=(msgspec.structs.replace(DRAWN, name="count"),),
)
"""The count of SRANDMEMBER. It is a block so that COMMAND DOCS matches HRANDFIELD and ZRANDMEMBER, whose
count is followed by an option.
"""

_command = partial(
    command, group=Group.SET, since="0.3.0", errors=("WRONGTYPE",), glossary=GLOSSARY
)

COMMANDS = (
    _command(ops.AddMembers, ADD, "RW insert", notes=BOUNDS)("""
        SADD key member [member ...]
        Adds one or more members to a set. Creates the key if it doesn't exist.
        -> integer: The number of members that were added.
        O(N) where N is the number of members
    """),
    _command(ops.RemoveElements, WRITE, "RW delete")("""
        SREM key member [member ...]
        Removes one or more members from a set. Deletes the set if the last member was removed.
        -> integer: The number of members that were removed.
        O(N) where N is the number of members
    """),
    _command(ops.CountElements, READ, "RO")("""
        SCARD key
        Returns the number of members in a set.
        -> integer: The number of members, or 0 if the key doesn't exist.
    """),
    _command(ops.HasElements, READ, "RO")("""
        SISMEMBER key member
        Determines whether a set has a member.
        -> integer: 1 if it exists, or 0 if it doesn't or the key doesn't exist.
    """),
    _command(ops.HasElements, READ)("""
        SMISMEMBER key member [member ...]
        Determines whether multiple members belong to a set.
        -> array: 1 for each that the set has, and 0 for the others.
        O(N) where N is the number of members
    """),
    _command(ops.GetElements, READ_SLOWLY)("""
        SMEMBERS key
        Returns all members of a set.
        -> set: Empty if the key doesn't exist.
        O(N) where N is the number of members
        Tips: nondeterministic_output_order
    """),
    _command(
        ops.MoveMember,
        WRITE,
        where={"source": Key(does="RW access delete"), "destination": Key(does="RW insert")},
    )("""
        SMOVE source destination member
        Moves a member from one set to another.
        * source: The set to take it from.
        * destination: The set to add it to.
        * member: The member.
        -> integer: 1 if it was moved, or 0 if the first set doesn't have it.
    """),
    _command(ops.PopMembers, WRITE, "RW access delete")("""
        SPOP key [count]
        Returns one or more random members from a set after removing them. Deletes the set if the last member
        was popped.
        * count (default one): The number of members.
        -> bulk string: Without a count, the member.
        -> set: With a count, the members.
        -> nil: Without a count, the key doesn't exist.
        O(N) where N is the number of elements returned
        Tips: nondeterministic_output
    """),
    _command(ops.DrawElements, READ_SLOWLY, where={"count": _DRAWN})("""
        SRANDMEMBER key [count]
        Returns one or more random members of a set.
        -> bulk string: Without a count, one of them.
        -> array: With a count, the members.
        -> nil: Without a count, the key doesn't exist.
        O(N) where N is the number of elements returned
        Tips: nondeterministic_output
    """),
    _command(ops.ScanElements, READ_SLOWLY)(f"""
        SSCAN key cursor [MATCH pattern] [COUNT count]
        Iterates over members of a set, one page at a time.
        * COUNT (default {SCAN_COUNT_DEFAULT}): About how many to return. Values over {SCAN_COUNT_MAX} count
          as {SCAN_COUNT_MAX}.
        -> array: Two elements: the cursor of the next page as a bulk string, which is `0` after the last
           page, and an array of members of a set. It can be empty before the end.
        O(log(N)+M) for every call, where N is the number of elements and M is COUNT
        Tips: nondeterministic_output
    """),
    _command(ops.CombineMembers, READ_SLOWLY, notes=TOGETHER)("""
        SUNION key [key ...]
        Returns the members of any of several sets.
        -> set: The members.
        O(N) where N is the number of members of all keys
        Tips: nondeterministic_output_order
    """),
    _command(ops.CombineMembers, READ_SLOWLY, notes=TOGETHER)("""
        SINTER key [key ...]
        Returns the members that several sets have in common.
        -> set: The members.
        O(N) where N is the number of members of all keys
        Tips: nondeterministic_output_order
    """),
    _command(ops.CombineMembers, READ_SLOWLY, notes=TOGETHER)("""
        SDIFF key [key ...]
        Returns the members of the first that the others don't have, of several sets.
        -> set: The members.
        O(N) where N is the number of members of all keys
        Tips: nondeterministic_output_order
    """),
    _command(ops.StoreMembers, ADD_SLOWLY, notes=TOGETHER + BOUNDS)("""
        SUNIONSTORE destination key [key ...]
        Stores the members of any of several sets.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(
        ops.StoreMembers,
        ADD_SLOWLY,
        notes=TOGETHER + BOUNDS,
        where={"destination": Key(does="RW update")},
    )("""
        SINTERSTORE destination key [key ...]
        Stores the members that several sets have in common.
        * destination: The key that gets the result.
        * destination: The key that gets the result.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.StoreMembers, ADD_SLOWLY, notes=TOGETHER + BOUNDS)("""
        SDIFFSTORE destination key [key ...]
        Stores the members of the first that the others don't have, of several sets.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.CountCommon, READ_SLOWLY, notes=TOGETHER, where={"LIMIT": Integer()})("""
        SINTERCARD numkeys key [key ...] [LIMIT limit]
        Returns the number of members that several sets have in common.
        * LIMIT (default no limit): Count no further.
        -> integer: Their number, at most the limit.
        O(N) where N is the number of members of all keys
    """),
)
