"""Declarations of SORT and SORT_RO.

Pure data. `resplock.redis.sorting` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import PATTERN_BYTES_MAX, SORT_LOOKED_AT_MAX
from resplock.resp.arguments import Integer, Key, Text
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS
from resplock.resp.flags import ADD_SLOWLY, READ_SLOWLY, Flag
from resplock.resp.notation import Glossary

_GLOSSARY = Glossary(
    """
    * key: A list, a set or a sorted set.
    * BY (default the element itself): Sort by the value of the key whose name this is, with the element in
      the place of the `*`. `key->field` names a field of a hash. Without a `*`, the elements keep their
      order.
    * LIMIT (default all): Return only a part.
    * offset: How many to skip.
    * count: How many to return; -1 is all.
    * GET ... as values (default the elements themselves): What to return for each element.
    * GET: The value of the key whose name this is, as for BY; `#` is the element itself.
    * ASC | DESC as order (default ASC): From the lowest, or from the highest.
    * ALPHA as sorting: Sort as text, not as numbers.
    """,
    {
        "key": Key(does="RO access"),
        "BY": Text(most=PATTERN_BYTES_MAX),
        "offset": Integer(),
        "count": Integer(least=-1),
        "GET": Text(most=PATTERN_BYTES_MAX),
        "STORE": Key(does="OW update"),
    },
)
_LOOKED_AT = (
    f"BY and GET look at {SORT_LOOKED_AT_MAX:,} keys at most. A field of a hash counts as two.",
    "They need the permission to read all keys.",
)

_command = partial(
    command,
    group=Group.GENERIC,
    since="0.3.0",
    errors=("WRONGTYPE",),
    categories=("set", "sortedset", "list", "dangerous"),
    glossary=_GLOSSARY,
)

COMMANDS = (
    _command(ops.SortElements, ADD_SLOWLY, notes=_LOOKED_AT + BOUNDS)("""
        SORT key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]] [ASC | DESC]
            [ALPHA] [STORE destination]
        Sorts the elements in a list, a set, or a sorted set, optionally storing the result.
        * STORE (default return the result): The key that gets the result, as a list.
        -> array: The elements, or what GET leads to: nil if it leads nowhere.
        -> integer: With STORE, the number of items in the new list.
        O(N*log(N)) where N is the number of elements
    """),
    _command(ops.GetSorted, (*READ_SLOWLY, Flag.MOVABLEKEYS), notes=_LOOKED_AT)("""
        SORT_RO key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]]
            [ASC | DESC] [ALPHA]
        Returns the sorted elements of a list, a set, or a sorted set.
        -> array: The elements, or what GET leads to: nil if it leads nowhere.
        O(N*log(N)) where N is the number of elements
    """),
)
