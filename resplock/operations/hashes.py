"""Redis hash and basic set commands, and the commands common to all collection types.

Every key is modeled as a lock. The fields of a hash, and the members of a set or sorted set, are its holders.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Meta

from resplock import limits
from resplock.operations.common import Signed
from resplock.types import LockName, Natural

CollectionType: TypeAlias = Literal["hash", "set", "zset", "list"]
"""A collection's type, as TYPE reports it."""

Several: TypeAlias = Annotated[tuple[bytes, ...], Meta(min_length=1)]
"""One or more elements."""


class SetFields(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=50):
    """HSET, HMSET, HSETNX: set hash fields. `pairs` alternates fields and values.

    With `if_absent`, existing fields are left unchanged. Answer: Number of new fields, or Done if `counts` is
    false.
    """

    name: LockName
    pairs: Annotated[tuple[bytes, ...], Meta(min_length=2)]
    if_absent: bool = False
    counts: bool = True


class IncrementField(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=51):
    """HINCRBY: add to an integer field. A missing field counts as 0.

    Answers: Number with the new value, or Refused.
    """

    name: LockName
    field: bytes
    by: Signed


class IncrementFieldDecimal(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=52):
    """HINCRBYFLOAT: add to a decimal field. Answers: Bulk with the new value, or Refused."""

    name: LockName
    field: bytes
    by: bytes


class RemoveElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=53):
    """HDEL, SREM, ZREM: remove elements, and delete the key if it becomes empty. Answer: Number removed."""

    name: LockName
    kind: CollectionType
    elements: Several


class AddMembers(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=54):
    """SADD: add members to a set. Answer: Number of new members."""

    name: LockName
    members: Several


class CountElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=50):
    """HLEN, SCARD, ZCARD, LLEN. Answer: Number."""

    name: LockName
    kind: CollectionType


class HasElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=51):
    """HEXISTS, SISMEMBER, SMISMEMBER. Answer: Number 1 or 0; with `many`, Numbers."""

    name: LockName
    kind: CollectionType
    elements: Several
    many: bool = False


class GetFields(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=52):
    """HGET, HMGET. Answer: Bulk; with `many`, Values."""

    name: LockName
    fields: Several
    many: bool = False


class GetElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=53):
    """HKEYS, HVALS, HGETALL, SMEMBERS: get all elements of a hash or set, in insertion order.

    Answer, depending on `shows`: Values for fields or values, Pairs for pairs, Members for members.
    """

    name: LockName
    shows: Literal["fields", "values", "pairs", "members"]


class GetFieldLength(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=54):
    """HSTRLEN. Answer: Number of bytes, 0 when the field does not exist."""

    name: LockName
    field: bytes


class ScanElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=93):
    """HSCAN, SSCAN, ZSCAN: get a page of the elements that match a glob. Answer: ElementPage.

    `cursor` comes from the previous page; 0 starts a scan.
    """

    name: LockName
    kind: CollectionType
    cursor: Natural = 0
    pattern: bytes = b"*"
    count: Natural = limits.SCAN_COUNT_DEFAULT


class DrawElements(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=94):
    """HRANDFIELD, SRANDMEMBER, ZRANDMEMBER: get random elements. A negative `count` allows duplicates.

    `seed` makes the choice the same on all replicas; with 0, the node picks its own seed.

    Answer: Bulk without a `count`. Otherwise Values, or FieldValues or Scored with `with_values`.
    """

    name: LockName
    kind: CollectionType
    count: Signed | None = None
    with_values: bool = False
    seed: Natural = 0


class Pairs(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=71):
    """Alternating fields and values, encoded as a map in RESP3."""

    items: tuple[bytes, ...]


class FieldValues(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=90):
    """Alternating fields and values, encoded as an array of pairs in RESP3."""

    items: tuple[bytes, ...]


class ElementPage(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=91):
    """One page of HSCAN, SSCAN or ZSCAN: elements, each followed by its value or score if it has one.

    `cursor` is 0 on the last page.
    """

    cursor: Natural
    items: tuple[bytes, ...]


class Members(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=72):
    """Set members, encoded as a set in RESP3."""

    members: tuple[bytes, ...]


class Numbers(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=73):
    """An array of integers."""

    values: tuple[int, ...]


HashOperation: TypeAlias = (
    SetFields | IncrementField | IncrementFieldDecimal | RemoveElements | AddMembers
)
HashQuery: TypeAlias = (
    CountElements
    | HasElements
    | GetFields
    | GetElements
    | GetFieldLength
    | ScanElements
    | DrawElements
)
HashAnswer: TypeAlias = Pairs | FieldValues | ElementPage | Members | Numbers
