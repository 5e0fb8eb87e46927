"""Generate random state machine commands from the types that the imported release declares.

This module imports nothing from the tests, so that it runs with the source of any release. New operations are
covered automatically, and field values are chosen by field name.
"""

import ast
import hashlib
import random
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, ClassVar

import msgspec
from msgspec import inspect

from resplock import operations
from resplock.state.table import LockTable
from resplock.types import lock_name

NUMBERS = (
    *(
        b"0",
        b"7",
        b"-3",
        b"0.1",
        b"1e17",
        b"3.0",
        b" 5",
        b"x",
        b"",
        b"9223372036854775807",
        b"1.5e3",
    ),
)
LIBRARIES = tuple(
    b"""#!lua name=%b
    local function take(keys, args) return redis.call('set', keys[1], args[1] or 'a', 'NX') end
    redis.register_function('%b_take', take)
    redis.register_function{function_name='%b_look', flags={'no-writes'}, callback=function(keys)
        return redis.call('get', keys[1]) end}
    """
    % (name, name, name)
    for name in (b"one", b"two")
)
UNUSUAL_KEYS = (
    b"",
    b"x",
    b"{}",
    b"redisson_lock_token:",
    b"redisson_lock_token:x",
    b"redisson_lock_token:k1",
    b"redisson_lock_token:{k2}",
)
"""Very short keys, and keys that `apply` treats specially."""
ELEMENT_KEYS = {
    b"h": "HSet HIncrBy HIncrByFloat HGet HStrLen",
    b"s": "SAdd SMove SPop SCombineStore SCombine InterCard",
    b"z": """ZAdd ZRemRangeByScore ZRemRangeByRank ZPop ZMPop ZRemRangeByLex ZScore ZRank
        ZCount ZRange ZRangeByScore ZRangeByLex ZLexCount ZRankWithScore ZRangeStore ZCombineStore
        ZCombine""",
    b"l": """ListPush ListPop LSet LInsert LRem LTrim LMove LMPop LIndex
        LRange LPos BlockingPop""",
    b"hsz": "RemoveElements CountElements HasElements GetElements ScanElements RandomElements",
    b"slz": "Sort SortRo",
}
"""Key prefixes for some data types, and the operations that mostly use them. Otherwise, almost every call
would get WRONGTYPE.
"""
OWNERS = (b"a", b"b", b"c", b"worker-1", *NUMBERS)
TIMES = (0, 0, 1, 40, 1_000, 5_000, 30_000, 90_000)
SCRIPTS_OF_NUMBERS = tuple(
    template % number
    for number in (
        b"0.1",
        b"1e17",
        b"1/3",
        b"2^53",
        b"-0.0",
        b"100",
        b"1e300",
        b"123456789012345678",
    )
    for template in (b"return redis.call('set', KEYS[1], %b)", b"return tostring(%b)", b"return %b")
)
_FREQUENT = ("Acquire", "Release", "SetString", "Eval")
_RARE = ("FlushDb", "FunctionFlush", "ScriptFlush", "NodeGone", "FunctionDelete")
_NEVER_WITHIN = (
    "Exec",
    "Watch",
    "Disconnect",
    "NodeGone",
    "Unblock",
    "RevokeUndelivered",
    "SetUnixOffset",
    "RaiseTokenFloor",
)
"""The operations that cannot be part of a transaction."""


def scripts_in(directory: Path) -> list[bytes]:
    """Return every string in the Python files below a directory that may be a Lua script."""
    found = set()
    for path in sorted(directory.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes):
                text = node.value if isinstance(node.value, bytes) else node.value.encode()
                if (b"return " in text or b"redis." in text) and len(text) < 4_000:
                    found.add(text)
    assert found, f"{directory} has no scripts"
    return sorted(found)


class Commands:
    """Generates random operations for a state machine."""

    def __init__(
        self, rng: random.Random, table: LockTable, scripts: Sequence[bytes], calls: Sequence[str]
    ) -> None:
        """scripts: the sources of scripts and function libraries. calls: the commands that scripts try."""
        self.rng = rng
        self.table = table
        self.libraries = [source for source in scripts if source.startswith(b"#!lua")]
        self.libraries += LIBRARIES * (1 + len(self.libraries) // 2)
        probes = [f"return redis.pcall('{name}', KEYS[1])".encode() for name in calls]
        self.scripts = [each for each in scripts if not each.startswith(b"#!lua")]
        self.scripts += [*SCRIPTS_OF_NUMBERS, *probes]
        self.names = [lock_name(db, b"k%d" % number) for db in (0, 0, 0, 3) for number in range(9)]
        self.names += [lock_name(0, key) for key in UNUSUAL_KEYS]
        union = inspect.type_info(operations.Operation)
        assert isinstance(union, inspect.UnionType)
        self.kinds = {each.cls.__name__: each for each in union.types}
        self.kinds.pop("SetMemoryLimits", None)  # a small limit would reject most other operations
        self.often = [self.kinds[name] for name in _FREQUENT for _ in range(8)]
        self.usual = [each for name, each in self.kinds.items() if name not in _RARE]
        self.steps = [each for name, each in self.kinds.items() if name not in _NEVER_WITHIN]
        self._within = False
        self._kind = ""
        self._beginnings = {
            kind: letters for letters, kinds in ELEMENT_KEYS.items() for kind in kinds.split()
        }

    def draw(self) -> Any:
        """Return a random operation."""
        if self.rng.random() < 0.02:
            return self._struct(self.kinds[self.rng.choice(_RARE)])
        return self._struct(self.rng.choice([*self.usual, *self.often]))

    def draw_query(self) -> Any:
        """Return a random query."""
        return self._struct(self.rng.choice(inspect.type_info(operations.Query).types))

    def _struct(self, kind: Any) -> Any:
        values = {}
        outer, self._kind = self._kind, kind.cls.__name__
        for field in kind.fields:
            if field.required or self.rng.random() < 0.4:
                values[field.encode_name] = self._field(field, kind.cls.__name__)
        complete = self._by_kind.get(kind.cls.__name__)
        if complete is not None:
            complete(self, values)
        self._kind = outer
        return kind.cls(**values)

    def _field(self, field: Any, owner: str) -> Any:
        named = self._by_name.get(field.encode_name)
        return named(self) if named is not None else self._value(field.type, owner)

    def _value(self, kind: Any, owner: str = "") -> Any:
        """Return a random value of this type."""
        rng = self.rng
        match kind:
            case inspect.BoolType():
                return rng.random() < 0.5
            case inspect.IntType():
                low = kind.ge if kind.ge is not None else 0
                return max(low, min(rng.choice((0, 1, 2, 5, 100, -1)), kind.le or 100))
            case inspect.BytesType():
                return rng.choice(OWNERS)
            case inspect.StrType():
                return ""
            case inspect.FloatType():
                return rng.choice((0.0, -1.5, 2.0, 3.25))
            case inspect.LiteralType():
                return rng.choice(sorted(kind.values))
            case inspect.VarTupleType() | inspect.ListType():
                count = max(rng.randrange(4), kind.min_length or 0)
                return tuple(self._value(kind.item_type) for _ in range(count))
            case inspect.TupleType():
                return tuple(self._value(each) for each in kind.item_types)
            case inspect.StructType():
                return self._struct(kind)
            case inspect.UnionType():
                return self._value(rng.choice(kind.types), owner)
            case inspect.NoneType():
                return None
        raise TypeError(f"no values for {kind}")

    # --- fields by their names -------------------------------------------------------------------

    def _name(self) -> Any:
        letters = self._beginnings.get(self._kind, b"")
        if letters and self.rng.random() < 0.9:
            return lock_name(0, b"%c%d" % (self.rng.choice(letters), self.rng.randrange(4)))
        return self.rng.choice(self.names)

    def _names(self) -> Any:
        if self._kind in self._beginnings:
            return tuple(dict.fromkeys(self._name() for _ in range(self.rng.randint(1, 4))))
        db = self.rng.choice((0, 0, 3))
        of_one = [name for name in self.names if name[0] == db]
        return tuple(dict.fromkeys(self.rng.choices(of_one, k=self.rng.randint(1, 4))))

    def _version(self) -> int:
        name = self._name()
        lock = self.table.locks.get(name)
        known = lock.holds[0].version if lock is not None and lock.holds else 0
        return self.rng.choice((0, known, known, self.table.last_version))

    def _client(self) -> Any:
        return operations.ClientId("n1", 5, self.rng.randrange(1, 12))

    def _time(self) -> int:
        return self.rng.choice(TIMES)

    def _steps(self) -> tuple[Any, ...]:
        self._within = True
        steps = tuple(
            self._struct(self.rng.choice(self.steps)) for _ in range(self.rng.randrange(5))
        )
        self._within = False
        return steps

    def _options(self) -> Any:
        if self._within or self.rng.random() < 0.4:
            return None
        rng = self.rng
        shared = rng.random() < 0.3
        limit = 0 if shared or rng.random() < 0.5 else rng.randint(1, 4)
        waits = rng.random() < 0.6
        return operations.AcquireOptions(
            wait_ms=rng.choice((50, 5_000, 60_000)) if waits else 0,
            priority=rng.choice((0, 0, 3)),
            shared=shared,
            limit=limit,
            permits=rng.randint(1, limit) if limit else 1,
            reentrant=not shared and not limit and rng.random() < 0.4,
            on_close=rng.random() < 0.4,
            delay_ms=rng.choice((0, 0, 900)),
            blocking=rng.random() < 0.8,
            client=self._client(),
        )

    def _with_more_options(self, values: dict[str, Any]) -> None:
        """Request a semaphore slot or a minimum hold time. Without either, a client would send an Acquire."""
        former = values.get("options")
        if former is not None:
            numbered = bool(former.limit) and former.permits == 1 and self.rng.random() < 0.7
            values["options"] = operations.ExtendedOptions(
                *msgspec.structs.astuple(former), self.rng.choice((50, 2_000)), numbered
            )

    _by_name: ClassVar[dict[str, Callable[[Commands], Any]]] = {
        "name": _name,
        "names": _names,
        "target": _name,
        "version": _version,
        "versions": lambda self: tuple(
            (self._name(), self._version()) for _ in range(self.rng.randrange(3))
        ),
        "client": _client,
        "ttl_ms": _time,
        "options": _options,
        "steps": _steps,
        "watched": lambda self: tuple(
            (name, self.table.watched.get(name, 0)) for name in self._names() if self.table.watched
        ),
        "db": lambda self: self.rng.choice((0, 3)),
        "pairs": lambda self: tuple(self.rng.choices(OWNERS, k=2 * self.rng.randint(1, 3))),
        **dict.fromkeys(
            ("elements", "members", "fields", "items"),
            lambda self: tuple(self.rng.choices(OWNERS, k=self.rng.randint(1, 3))),
        ),
        "owner": lambda self: self.rng.choice((b"a", b"a", b"b", b"c")),
        "node": lambda self: self.rng.choice(("n1", "n2")),
        "incarnation": lambda self: self.rng.choice((0, 5, 6)),
        "request": lambda self: self.rng.choice((b"", b"", b"r1", b"r2")),
        "condition": lambda self: self.rng.choice(("", "NX", "NX", "XX")),
        "conditions": lambda self: self.rng.choice(((), ("NX",), ("XX",), ("GT",), ("LT",))),
        "at_ms": lambda self: self.rng.choice((0, 0, self.table.now.unix_ms + 3_000)),
        "ms": lambda self: self.rng.choice((*TIMES, -5, self.table.now.unix_ms + 3_000)),
        "offset_ms": lambda self: self.rng.choice((1_700_000_000_000, 1_700_000_001_500)),
        "offset": lambda self: self.rng.randrange(20),
        "unit_ms": lambda self: self.rng.choice((1, 1_000)),
        "by": lambda self: self.rng.choice((1, -1, 10)),
        "script": lambda self: self.rng.choice(self.scripts),
        "arguments": lambda self: tuple(
            self.rng.choices((*OWNERS, b"1000"), k=self.rng.randrange(5))
        ),
        "source": lambda self: self.rng.choice(self.libraries),
        "sources": lambda self: (self.rng.choice(self.libraries),),
        "library": lambda self: self.rng.choice(
            [each.name for each in self.table.libraries] or [b"x"]
        ),
        "function": lambda self: self.rng.choice(
            [name for each in self.table.libraries for name in each.functions] or [b"x"]
        ),
        "pattern": lambda self: self.rng.choice((b"*", b"k[1-4]", b"*7")),
        "error": lambda self: "",
    }

    # --- interdependent fields -------------------------------------------------------------------

    def _set_all(self, values: dict[str, Any]) -> None:
        values["values"] = tuple(self.rng.choice(OWNERS) for _ in values["names"])

    def _two_names(self, values: dict[str, Any]) -> None:
        names = self.names[:9]
        if letters := self._beginnings.get(self._kind):
            letter = self.rng.choice(letters)
            names = [lock_name(0, b"%c%d" % (letter, number)) for number in range(4)]
        values["names"] = tuple(self.rng.sample(names, 2))

    def _add_decimal(self, values: dict[str, Any]) -> None:
        values["by"] = self.rng.choice((b"0.1", b"-3", b"1e3"))

    def _take(self, values: dict[str, Any]) -> None:
        if values.get("moves"):  # from one list to another
            self._two_names(values)
            values.update(kind="list", count=None)

    def _evaluate(self, values: dict[str, Any]) -> None:
        if values.get("by_sha"):
            values["script"] = hashlib.sha1(values["script"]).hexdigest().encode()

    def _acquire_all(self, values: dict[str, Any]) -> None:
        options = values.get("options")
        if options is not None:
            values["options"] = msgspec.structs.replace(
                options, shared=False, limit=0, permits=1, reentrant=False
            )

    _by_kind: ClassVar[dict[str, Callable[[Commands, dict[str, Any]], None]]] = {
        "AcquireExtended": _with_more_options,
        "MSet": _set_all,
        "Rename": _two_names,
        "Copy": _two_names,
        "LMove": _two_names,
        "SMove": _two_names,
        "SCombineStore": _two_names,
        "ZCombineStore": _two_names,
        "RestoreCollection": lambda self, values: values.update(
            words=tuple(self.rng.sample(OWNERS, 4)), scores=(-1.5, 0.0, 2.0, 3.25)
        ),
        "Lcs": _two_names,
        "ZAdd": lambda self, values: values.update(
            pairs=tuple(
                (self.rng.choice((-1.5, 0.0, 2.0)), each) for each in self.rng.choices(OWNERS, k=2)
            )
        ),
        "IncrByFloat": _add_decimal,
        "HIncrByFloat": _add_decimal,
        "Eval": _evaluate,
        "BlockingPop": _take,
        "AcquireAll": _acquire_all,
        "Unblock": lambda self, values: values.update(error=self.rng.random() < 0.5),
        "RandomElements": lambda self, values: values.update(
            kind=self.rng.choice(("hash", "set", "zset"))
        ),
        "Scan": lambda _, values: values.update(cursor=0),
        "ListLocks": lambda _, values: values.update(cursor=b"0"),
    }
