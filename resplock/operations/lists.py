"""Redis list commands. Unlike the elements of other collections, list items are not holders.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from resplock.operations.common import Signed
from resplock.operations.hashes import Several
from resplock.operations.sets import Names
from resplock.types import LockName, Natural


class PushItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=62):
    """LPUSH, RPUSH, LPUSHX, RPUSHX: push items one by one. With `if_present`, the list must exist.

    Answer: Number with the list's length.
    """

    name: LockName
    items: Several
    to_front: bool = False
    if_present: bool = False


class PopItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=63):
    """LPOP, RPOP: pop items from the head or the tail.

    Answer: Bulk without a `count`; otherwise Values or NoItem.
    """

    name: LockName
    from_front: bool = False
    count: int | None = None


class SetItem(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=64):
    """LSET: replace the item at a position. Answer: Done, or Refused."""

    name: LockName
    position: Signed
    item: bytes


class InsertItem(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=65):
    """LINSERT: insert an item before or after the first occurrence of `pivot`.

    Answer: Number with the list's length; -1 if `pivot` is not found, 0 if the key is absent.
    """

    name: LockName
    pivot: bytes
    item: bytes
    is_before: bool = False


class RemoveItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=66):
    """LREM: remove `count` occurrences of `item`: from the tail if negative, and all of them if 0.

    Answer: Number of removed items.
    """

    name: LockName
    count: Signed
    item: bytes


class TrimList(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=67):
    """LTRIM: keep only the items of a range. Negative positions count from the end. Answer: Done."""

    name: LockName
    first: Signed
    last: Signed


class MoveItem(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=68):
    """LMOVE, RPOPLPUSH: pop an item from the first list and push it onto the second. Answer: Bulk."""

    names: tuple[LockName, LockName]
    from_front: bool = False
    to_front: bool = True


class NoItem(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=84):
    """A null array: the element does not exist, or a blocking pop timed out."""


class PopFirstItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=97):
    """LMPOP: pop items from the first non-empty list. Answers: PoppedItems or NoItem."""

    names: Names
    count: Natural = 1
    from_front: bool = False


class GetItem(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=61):
    """LINDEX. Answer: Bulk."""

    name: LockName
    position: Signed


class GetItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=62):
    """LRANGE. Negative positions count from the end. Answer: Values."""

    name: LockName
    first: Signed
    last: Signed


class FindItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=98):
    """LPOS: find the positions of `item`.

    `rank` selects the first match to return, counting from the tail if negative. `most` is MAXLEN, the number
    of items to compare. For `most` and `count`, 0 means no limit.

    Answer: Numbers with a `count`; otherwise Number, or a null Bulk if there is no match.
    """

    name: LockName
    item: bytes
    rank: Signed = 1
    count: Natural | None = None
    most: Natural = 0


class PoppedItems(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=94):
    """Popped items, and the key of their list."""

    name: LockName
    items: tuple[bytes, ...]


ListOperation: TypeAlias = (
    PushItems | PopItems | PopFirstItems | SetItem | InsertItem | RemoveItems | TrimList | MoveItem
)
ListQuery: TypeAlias = GetItem | GetItems | FindItems
ListAnswer: TypeAlias = PoppedItems | NoItem
