"""Redis string commands. A string key is modeled as a lock whose owner is the value.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from resplock.operations.common import KEEP_TTL, Signed, TtlOrKeep
from resplock.types import LockName, Natural


class Bulk(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=60):
    """A bulk string reply; null if `value` is None."""

    value: bytes | None


class Number(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=61):
    """A 64-bit integer."""

    value: int


class Status(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=62):
    """A simple string reply, such as `string`."""

    text: str


class Values(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=66):
    """An array of bulk strings, with None for each missing value."""

    values: tuple[bytes | None, ...]


class WrongType(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=63):
    """The key has the wrong type for the command, such as a shared lock or semaphore. Nothing changed."""


class SetString(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=20):
    """SET, SETNX, SETEX, PSETEX and GETSET: set a key.

    - The key expires at `at_ms` (Unix milliseconds) if that is nonzero, and otherwise after `ttl_ms`.
    - `condition` is NX (only if the key is absent), XX (only if it exists), or empty.
    - `is_repeatable` makes NX idempotent: if the key already has this value, the command is treated as a
      retry after a lost reply (`--retry-safe-prefix`).

    Answers: Done; Number 1 with `counts`; Bulk with the old value with `gives_old`; WrongType. If the
    condition fails: Number 0 with `counts`, the old value with `gives_old`, and otherwise a null Bulk.
    """

    name: LockName
    value: bytes
    ttl_ms: TtlOrKeep = 0
    condition: str = ""
    at_ms: Natural = 0
    gives_old: bool = False
    counts: bool = False
    is_repeatable: bool = False


class SetIf(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=99):
    """SET with IFEQ or IFNE: compare and set.

    With `is_equal` (IFEQ), set the key if its value equals `compared`. Otherwise (IFNE), set it if its value
    differs or it is absent. The other fields and the answers are as in `SetString`.
    """

    name: LockName
    value: bytes
    compared: bytes
    is_equal: bool = True
    ttl_ms: TtlOrKeep = 0
    at_ms: Natural = 0
    gives_old: bool = False


class SetAll(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=28):
    """MSET and MSETNX: atomically set each `names[i]` to `values[i]`.

    Answers: Done, WrongType or Busy. With `if_absent`, all keys must be absent, and the answers are Number 1
    or 0, or Busy.
    """

    names: tuple[LockName, ...]
    values: tuple[bytes, ...]
    if_absent: bool = False


class GetString(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=20):
    """GET: get a value. Answers: Bulk or WrongType."""

    name: LockName


class GetStrings(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=26):
    """MGET: get several values.

    Answers: Values, with None for shared locks and semaphores; Refused if the reply would be too large.
    """

    names: tuple[LockName, ...]


class GetLength(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=21):
    """STRLEN: get the length of a value. Answers: Number or WrongType."""

    name: LockName


class GetRange(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=25):
    """GETRANGE and SUBSTR: get the bytes of a value from `first` to `last`, inclusive.

    Negative positions count from the end. Answers: Bulk or WrongType.
    """

    name: LockName
    first: Signed
    last: Signed


class GetDelete(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=24):
    """GETDEL: get a value, and delete the key. Answers: Bulk, WrongType or Busy."""

    name: LockName


class GetExpire(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=25):
    """GETEX: get a value, and change the key's expiry. `ttl_ms` and `at_ms` are as in `SetString`.

    `error` is the message for an invalid expiry. As in Redis, it is returned only if the key exists. Answers:
    Bulk, Refused, WrongType or Busy.
    """

    name: LockName
    ttl_ms: TtlOrKeep = KEEP_TTL
    at_ms: Natural = 0
    error: str = ""


class DeleteIf(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=23):
    """DELIFEQ and DELEX: delete a key if its value equals `value`, or differs if `is_equal` is false.

    Answers: Number 1 or 0, or WrongType.
    """

    name: LockName
    value: bytes
    is_equal: bool = True


class Increment(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=29):
    """INCR, DECR, INCRBY and DECRBY: add to an integer. An absent key counts as 0. Keeps the TTL.

    Answers: Number with the new value, Refused or WrongType.
    """

    name: LockName
    by: Signed


class IncrementDecimal(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=32):
    """INCRBYFLOAT: add `by`, a decimal as the client wrote it. An absent key counts as 0. Keeps the TTL.

    Answers: Bulk with the new value, Refused or WrongType.
    """

    name: LockName
    by: bytes


class Append(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=30):
    """APPEND: append bytes to a value. Keeps the TTL.

    Answers: Number with the new length, Refused or WrongType.
    """

    name: LockName
    value: bytes


class Overwrite(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=33):
    """SETRANGE: overwrite part of a value, starting at `offset`. Keeps the TTL.

    A value shorter than `offset` is padded with zero bytes. Answers: Number with the new length, Refused or
    WrongType.
    """

    name: LockName
    offset: Natural
    value: bytes


class CompareStrings(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=31):
    """LCS: get the longest common subsequence of two values.

    Answers: Bulk; Number with the length if `shows` is LEN; Matches with the ranges of at least `length_min`
    bytes if `shows` is IDX; WrongType; Refused if it would take too long.
    """

    names: tuple[LockName, LockName]
    shows: str = ""
    length_min: Natural = 0
    with_lengths: bool = False


class Matches(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=68):
    """The result of LCS IDX: the matching ranges, from last to first.

    Each range is an inclusive (first, last) in the first value, followed by the same for the second value.
    `length` is the length of the whole subsequence. `with_lengths` adds each range's length to the reply.
    """

    ranges: tuple[tuple[Natural, Natural, Natural, Natural], ...]
    length: Natural
    with_lengths: bool = False


StringOperation: TypeAlias = (
    SetString
    | SetAll
    | GetDelete
    | GetExpire
    | DeleteIf
    | Increment
    | IncrementDecimal
    | Append
    | Overwrite
    | SetIf
)

StringQuery: TypeAlias = GetString | GetStrings | GetLength | GetRange | CompareStrings

StringAnswer: TypeAlias = Bulk | Number | Status | Values | WrongType | Matches
