"""Clients that lock the Redis way, with SET NX PX and compare-and-delete scripts.

Each hold has a unique value. The client uses it to release or extend the hold with string commands, scripts,
or LOCK.RELEASE and LOCK.RENEW, where the value is the owner. It gets the fencing token for its writes from
LOCK.GET.

This module also converts these commands to linearizability steps.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from resplock.operations import (
    Bulk,
    Copy,
    Del,
    DelEx,
    Done,
    Eval,
    Exec,
    ExecResult,
    Exists,
    Expire,
    GetDel,
    GetLock,
    GetString,
    GetTtl,
    LockInfo,
    LoggedQuery,
    MSet,
    Number,
    Operation,
    Query,
    Rejected,
    Release,
    Rename,
    Renew,
    ScriptExists,
    ScriptFlush,
    ScriptLoad,
    ScriptReply,
    SetString,
    Watch,
    Watched,
    WrongType,
)
from resplock.script import script_sha1
from resplock.types import LockName
from tests.unit.state.string_model import EXTEND, MEANINGS, RELEASE, TAKE, TAKE_UNTIL

SCRIPTS = {script_sha1(source): source for source in MEANINGS} | {each: each for each in MEANINGS}
"""Maps each known script's SHA1, and its source, to the source."""
NOSCRIPT = b"-NOSCRIPT"
_TTLS_MS = (150, 400, 400, 1500, 1500, 5000, 20_000)
_VALUE = b"v%d"
_NUMBER = b"#%d"


# --- call numbers, which identify commands in the log ---------------------------------------------


def tagged(command: Any, number: int) -> Any:
    """Return the command tagged with a call number, in its new value or in an extra script argument."""
    match command:
        case SetString(value=b""):
            return replace(command, value=_VALUE % number)
        case MSet(names=names):
            return replace(command, values=(_VALUE % number,) * len(names))
        case Exec(steps):
            return replace(command, steps=tuple([tagged(step, number) for step in steps]))
        case Eval(arguments=(value, *others)):
            value = value or _VALUE % number
            return replace(command, arguments=(value, *others, _NUMBER % number))
    return command


def tag_of(command: Any) -> int | None:
    """Return the command's call number. A SET that reuses a value has the original call's number."""
    match command:
        case SetString(value=value) | MSet(values=(value, *_)) if value.startswith(b"v"):
            return int(value[1:])
        case Eval(arguments=(*_, number)) if number.startswith(b"#"):
            return int(number[1:])
        case Exec(steps) if steps:
            return tag_of(steps[-1])
    return None


def source_of(command: Eval) -> bytes:
    """Return a script's source, whether the command has the source or its SHA1."""
    return SCRIPTS[command.script]


# --- choosing commands ----------------------------------------------------------------------------


class StringWorkload:
    """Chooses string commands for one client, and tracks the locks that it believes it holds."""

    def __init__(
        self,
        rng: random.Random,
        keys: list[LockName],
        owner: bytes,
        renames: float,
    ) -> None:
        self.rng = rng
        self._renames = renames
        self._keys = keys
        self._owner = owner
        self._values: dict[LockName, bytes] = {}
        self._unversioned: list[LockName] = []
        self._retry: Eval | None = None
        self._watched: tuple[tuple[LockName, int], ...] | None = None

    def forget(self) -> None:
        """Forget all holds, as after a client restart."""
        self._values.clear()
        self._unversioned.clear()
        self._retry = self._watched = None

    def choose(self) -> Sequence[Operation | Query]:
        """Return the next command, or a pipeline that releases and reacquires a lock."""
        if self._watched is not None:
            return [self._execute()]
        if self.rng.random() < 0.08:
            names = self.rng.sample(self._keys, min(2, len(self._keys)))
            return [Watch(tuple(names[: self.rng.choice((1, 1, 2))]))]
        if self._values and self.rng.random() < 0.05:
            name = self.rng.choice(sorted(self._values))
            again = SetString(name, b"", self.rng.choice(_TTLS_MS), "NX")
            return [DelEx(name, self._values[name]), again]
        return [self._choose()]

    def _choose(self) -> Operation | Query:
        rng = self.rng
        if self._retry is not None:
            again, self._retry = self._retry, None
            return again
        if self._unversioned and rng.random() < 0.5:
            return GetLock(self._unversioned.pop())
        roll = rng.random()
        if roll < 0.15:
            return self.query()
        if roll < 0.2:
            return rng.choice((ScriptLoad(RELEASE), ScriptLoad(TAKE), ScriptFlush()))
        if self._values and roll < 0.7:
            return self._operation_on_hold()
        return self._operation_on_any_key(roll)

    def query(self) -> Query:
        """Return a random read-only command."""
        name = self.rng.choice(self._keys)
        match self.rng.randrange(6):
            case 0 | 1 | 2:
                return GetString(name)
            case 3:
                return GetTtl(name, 1)
            case 4:
                return Exists((name,))
            case _:
                return ScriptExists((script_sha1(RELEASE),))

    def _execute(self) -> Exec:
        """Return a transaction that releases and acquires the watched keys, unless they have changed."""
        assert self._watched is not None
        watched, self._watched = self._watched, None
        name = watched[0][0]
        steps: list[Operation] = [LoggedQuery(GetString(name))]
        if self._renames and len(watched) > 1 and self.rng.random() < self._renames:
            names = name, watched[1][0]
            kinds = Rename(names), Rename(names, True), Copy(names), Copy(names, True, moves=True)
            steps.append(self.rng.choice(kinds))
        if name in self._values:
            steps.append(DelEx(name, self._values[name]))
            steps.append(Renew(name, self._values[name]))  # it fails, because the hold has ended
            steps.append(LoggedQuery(GetString(name)))
        for each, _ in watched:
            steps.append(SetString(each, b"", self.rng.choice(_TTLS_MS), "NX"))
        return Exec(tuple(steps), watched)

    def _operation_on_hold(self) -> Operation:
        rng = self.rng
        name = rng.choice(sorted(self._values))
        value = self._values[name]
        match rng.randrange(12):
            case 0 | 1 | 2 | 3:
                return self._script(RELEASE, (name,), value)
            case 4:
                return DelEx(name, value)
            case 5:
                return rng.choice((Del(name), GetDel(name)))
            case 6:
                return Release(name, value)
            case 7 | 8:
                return self._script(EXTEND, (name,), value, rng.choice(_TTLS_MS))
            case 9:
                return Renew(name, value, 0, rng.choice(_TTLS_MS))
            case 10:
                return Expire(name, rng.choice(_TTLS_MS), conditions=("GT",))
            case _:
                return SetString(name, value, rng.choice(_TTLS_MS), "XX")

    def _operation_on_any_key(self, roll: float) -> Operation:
        """Return an acquire, or an overwrite or deletion that may take another client's lock."""
        rng = self.rng
        name, ttl_ms = rng.choice(self._keys), rng.choice(_TTLS_MS)
        if roll < 0.71:
            return SetString(name, b"", ttl_ms)
        if roll < 0.73:
            return rng.choice((Del(name), DelEx(name, self._owner)))
        if roll < 0.75:
            return SetString(name, self._owner, ttl_ms, rng.choice(("NX", "")))
        if roll < 0.82:
            same_database = [key for key in self._keys if key[0] == name[0]]
            count = min(rng.choice((1, 1, 2, 3)), len(same_database))
            names = tuple(rng.sample(same_database, count))
            if roll < 0.76:
                return MSet(names, (b"",) * count, if_absent=True)
            return self._script(TAKE, names, b"", ttl_ms)
        if roll < 0.87:
            return self._script(TAKE_UNTIL, (name,), b"", ttl_ms)
        return SetString(name, b"", ttl_ms, "NX", returns_count=roll > 0.97)

    def _script(
        self, source: bytes, names: tuple[LockName, ...], value: bytes, *numbers: int
    ) -> Eval:
        """Call a script by its SHA1, as lock libraries do. `learn` sends the source after NOSCRIPT."""
        arguments = (value, *[b"%d" % number for number in numbers])
        return Eval(script_sha1(source), names, arguments, by_sha=True)

    # --- handling replies -------------------------------------------------------------------------

    def learn(self, command: Any, result: Any) -> tuple[LockName, int] | None:
        """Process a reply. If it reveals the fencing token of an own hold, return the lock and token."""
        match command, result:
            case Eval(), ScriptReply(resp2) if resp2.startswith(NOSCRIPT):
                arguments = command.arguments[:-1]
                source = source_of(command)
                if source in (TAKE, TAKE_UNTIL):
                    arguments = (b"", *arguments[1:])
                self._retry = replace(command, script=source, by_sha=False, arguments=arguments)
            case Watch(names), Watched(numbers):
                self._watched = tuple(zip(names, numbers, strict=True))
            case GetLock(name), LockInfo(owner=owner, version=version):
                if owner is not None and owner == self._values.get(name):
                    return name, version
            case _:
                self._learn_holds(command, result)
        return None

    def _learn_holds(self, command: Any, result: Any) -> None:
        for name, step in steps_of(command, result):
            match step["kind"], step["reply"]:
                case "set" | "set nx" | "set xx" | "set anew", ("set",):
                    if step["owner"] not in (*values_of(command), *self._values.values()):
                        self._values.pop(name, None)  # renamed or copied from another's hold
                        continue
                    self._values[name] = step["owner"]
                    self._unversioned.append(name)
                case "delete" | "delex", _:
                    self._values.pop(name, None)
                case "touch", ("nothing",):
                    self._values.pop(name, None)


def values_of(command: Any) -> Iterator[bytes]:
    """Yield the values that the command supplies."""
    match command:
        case SetString(value=value) | MSet(values=(value, *_)) | Eval(arguments=(value, *_)):
            yield value
        case Exec(steps):
            for step in steps:
                yield from values_of(step)


# --- conversion to linearizability steps ----------------------------------------------------------


def ttls_of(command: Any) -> Iterator[tuple[LockName, bytes, int]]:
    """Yield the key, value and TTL in milliseconds of each hold that the command may set or extend."""
    match command:
        case SetString(name=name, value=value, ttl_ms=ttl_ms):
            yield name, value, ttl_ms
        case Exec(steps):
            for step in steps:
                yield from ttls_of(step)
        case Eval(arguments=(value, ttl_ms, *_)) if source_of(command) != RELEASE:
            for name in command.names:
                yield name, value, int(ttl_ms)


def steps_of(command: Any, result: Any) -> Iterator[tuple[LockName, dict[str, Any]]]:
    """Yield the command's steps without times; see `linearizable.TRANSITIONS`. `result` is None if
    unanswered.
    """
    match command:
        case SetString(name=name, value=value):
            kind = f"set {command.condition.lower()}".rstrip()
            yield name, _step(kind, value, _reply(result, "set", "not set"))
        case MSet(names, (value, *_)):
            reply = _reply(result, "set", "not set")
            if reply != ("not set",) or len(names) == 1:  # a rejection does not name the key
                for name in names:
                    yield name, _step("set nx", value, reply)
        case Del(name) | GetDel(name):
            yield name, _step("delete", b"", _reply(result, "deleted", "nothing"))
        case DelEx(name, value):
            yield name, _step("delex", value, _reply(result, "deleted", "nothing"))
        case Expire(name) if result is not None and not command.conditions:
            yield name, _step("touch", b"", _reply(result, "there", "nothing"))
        case GetString(name) if result is not None:
            yield name, _step("look", b"", _reply(result, "there", "nothing"))
        case Exists((name,)) | GetTtl(name) if result is not None:
            is_there = result.value > 0 or result.value == -1
            is_there = is_there or (isinstance(command, GetTtl) and result.value == 0)
            yield name, _step("look", b"", ("there",) if is_there else ("nothing",))
        case Eval(script) if script in SCRIPTS:  # `acl_users` and `libraries` check other scripts
            yield from _steps_of_script(command, result)
        case Exec(steps) if isinstance(result, ExecResult) and result.results is not None:
            value = b""
            for step, came_of_it in zip(steps, result.results, strict=True):
                if isinstance(step, Rename | Copy):
                    yield from _steps_of_rename(step, came_of_it, value)
                    continue
                if isinstance(step, LoggedQuery) and isinstance(came_of_it, Bulk):
                    value = came_of_it.value or b""
                yield from steps_of(
                    step.query if isinstance(step, LoggedQuery) else step, came_of_it
                )


def moved_values(command: Any, result: Any) -> Iterator[tuple[LockName, bytes]]:
    """Yield each key and value set by a transaction that moves a value and TTL with RENAME, COPY or MOVE."""
    if isinstance(command, Exec) and isinstance(result, ExecResult):
        if any(isinstance(step, Rename | Copy) for step in command.steps):
            for name, step in steps_of(command, result):
                if step["kind"].startswith("set"):
                    yield name, step["owner"]


def _steps_of_rename(
    command: Rename | Copy, result: Any, value: bytes
) -> Iterator[tuple[LockName, dict[str, Any]]]:
    """Yield the steps of RENAME, COPY or MOVE. `value` is the source key's, which the transaction just read.

    A rejection yields no steps if it does not reveal which of the two keys caused it.
    """
    name, to = command.names
    if isinstance(result, Rejected):
        yield name, _step("look", b"", ("nothing",))
    elif isinstance(result, Done | Number) and result != Number(0):
        if_absent = command.if_absent if isinstance(command, Rename) else not command.replaces
        yield to, _step("set nx" if if_absent else "set anew", value, ("set",))
        if isinstance(command, Rename) or command.moves:
            yield name, _step("delete", value, ("deleted",))


def _step(kind: str, owner: bytes, reply: tuple[Any, ...] | None) -> dict[str, Any]:
    return {"kind": kind, "owner": owner, "reply": reply}


def _reply(result: Any, done: str, not_done: str) -> tuple[Any, ...] | None:
    match result:
        case None:
            return None
        case WrongType():
            return ("wrong type",)
        case Bulk(None) | Number(0):
            return (not_done,)
        case Bulk(value):
            return done, value
        case Done() | Number():
            return (done,)
    raise AssertionError(f"unexpected reply to a string command: {result}")


def _steps_of_script(command: Eval, result: Any) -> Iterator[tuple[LockName, dict[str, Any]]]:
    source, value = source_of(command), command.arguments[0]
    answer = None if result is None else result.resp2
    if answer is not None and answer.startswith(NOSCRIPT):
        return
    if answer is not None and answer.startswith(b"-WRONGTYPE"):
        yield command.names[0], _step("look", b"", ("wrong type",))
        return
    is_done = answer != b":0\r\n"
    if source in (RELEASE, EXTEND):
        kind, done = ("delete", "deleted") if source == RELEASE else ("touch", "there")
        if result is not None or source == RELEASE:
            reply = None if result is None else (done if is_done else "nothing",)
            yield command.names[0], _step(kind, value, reply)
        return
    if result is None or (not is_done and len(command.names) > 1):
        return  # the log has the outcome; a rejection does not name the key
    for name in command.names:
        yield name, _step("set nx", value, ("set" if is_done else "not set",))
