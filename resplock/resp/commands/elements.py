"""Argument types and documentation shared by the hash, set, sorted set and list commands. Pure data."""

from resplock.limits import (
    ARGUMENTS_MAX,
    COLLECTION_BYTES_MAX,
    ELEMENTS_MAX,
    INTEGER_MAX,
    PATTERN_BYTES_MAX,
)
from resplock.resp.arguments import ANY_INTEGER, Count, Integer, Key, Pattern
from resplock.resp.notation import Glossary

BOUNDS = (
    f"A key has at most {ELEMENTS_MAX:,} elements, with {COLLECTION_BYTES_MAX:,} bytes in all.",
)
"""The size limit note in the documentation of each command that adds elements."""
DRAWN = Integer(
    "How many different ones. If it is negative, they can be repeated.",
    least=-ELEMENTS_MAX,
    most=INTEGER_MAX // 2,
)
"""The count argument of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER."""
POPPED = Key("The keys. The first one that exists is popped from.", does="RW access delete")

GLOSSARY = Glossary(
    f"""
    * key: The key.
    * key ...: The keys.
    * destination: The key that gets the result.
    * field: A field.
    * field ...: The fields.
    * value: Its value.
    * member: A member.
    * member ...: The members.
    * element: An item.
    * element ...: The items.
    * index: Its position. Negative ones count from the end.
    * start: The first position. Negative ones count from the end.
    * stop: The last position, which is included.
    * cursor: The cursor that the previous page returned, or 0 to start.
    * MATCH (default any): A glob of at most {PATTERN_BYTES_MAX} bytes that they must match.
    * COUNT (default 1): How many.
    * WITHSCORES: Return the scores, too.
    """,
    {
        "key": Key(),
        "key ...": Key(does="RO access"),
        "numkeys": Count(1, ARGUMENTS_MAX),
        "destination": Key(does="OW update"),
        "index": ANY_INTEGER,
        "start": ANY_INTEGER,
        "stop": ANY_INTEGER,
        "count": Integer(),
        "increment": ANY_INTEGER,
        "cursor": Integer(),
        "MATCH": Pattern(least=0),
        "COUNT": Integer(least=1),
    },
)
MOVING = GLOSSARY.extended(
    """
    * source: The list to take an item from.
    * destination: The list to put it into.
    """,
    {"source": Key(does="RW access delete"), "destination": Key(does="RW insert")},
)
