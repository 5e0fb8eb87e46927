"""The naive model's string commands and scripts: a key's value is the owner of an exclusive hold.

Written from the reference, as `tests.unit.state.model` is. The model does not run scripts: `MEANINGS` says
what those of the lock libraries do, by their source.
"""

from collections.abc import Callable, Sequence
from decimal import Decimal, InvalidOperation
from typing import TYPE_CHECKING

from msgspec.structs import astuple

from resplock import levels, limits
from resplock.operations import (
    KEEP_TTL,
    AcquireOptions,
    Append,
    Bulk,
    Copy,
    Del,
    DelEx,
    DelMany,
    Done,
    Eval,
    Exec,
    ExecResult,
    Expire,
    GetDel,
    GetEx,
    GetString,
    IncrBy,
    IncrByFloat,
    LoggedQuery,
    MSet,
    Number,
    Persist,
    Query,
    Rejected,
    Rename,
    Restore,
    ScriptFlush,
    ScriptLoad,
    ScriptReply,
    SetIf,
    SetRange,
    SetString,
    Unblocked,
    Watch,
    Watched,
    WrongType,
)
from resplock.script import script_sha1
from resplock.types import LockName

if TYPE_CHECKING:
    from tests.unit.state.model import Model, ModelHold

StringOperation = (
    SetString
    | SetIf
    | Del
    | DelMany
    | DelEx
    | GetDel
    | GetEx
    | Expire
    | Persist
    | MSet
    | IncrBy
    | Append
    | IncrByFloat
    | SetRange
    | Rename
    | Copy
    | Restore
    | Eval
    | ScriptLoad
    | ScriptFlush
    | Watch
    | Exec
    | LoggedQuery
)
type Value = int | bytes | None


class WrongTypeError(Exception):
    """The error that redis.call raises."""


def run(model: Model, operation: StringOperation) -> Value:
    match operation:
        case SetString():
            return set_string(model, operation)
        case SetIf():
            return set_if(model, operation)
        case Restore(name, value, ttl, at, replaces):
            condition = "" if replaces else "NX"
            outcome = set_string(model, SetString(name, value, ttl, condition, at))
            return Rejected("") if outcome == Bulk(None) else outcome
        case MSet():
            return set_all(model, operation)
        case IncrBy() | Append() | IncrByFloat() | SetRange():
            return change_value(model, operation)
        case Rename() | Copy():
            return give_name(model, operation)
        case Del(name):
            return Number(int(delete(model, name)))
        case DelMany(names):
            return Number(sum([delete(model, name) for name in names]))
        case ScriptLoad(script):
            model.scripts[script_sha1(script)] = script
            return ScriptReply(b"$40\r\n%b\r\n" % script_sha1(script))
        case ScriptFlush():
            model.scripts.clear()
            return Done()
        case Eval():
            return evaluate(model, operation)
        case Watch(names):
            return watch(model, names)
        case Exec():
            return execute(model, operation)
        case LoggedQuery(query):
            return look(model, query)
        case _:
            return run_on_value(model, operation)


def run_on_value(model: Model, operation: DelEx | GetDel | GetEx | Expire | Persist) -> Value:
    """What needs a key that has a value."""
    hold = value_of(model, operation.name)
    if isinstance(hold, WrongType):
        return hold
    match operation:
        case DelEx(name, value, is_equal):
            return Number(delete_if(model, name, value, is_equal))
        case GetDel(name):
            delete(model, name)
            return Bulk(hold and hold.owner)
        case GetEx():
            if hold is not None and operation.error:
                return Rejected("")
            if hold is not None:
                deadline = deadline_of(model, hold, operation)
                if deadline != model.expiry(hold):
                    move_end(model, hold, deadline)
            return Bulk(hold and hold.owner)
        case Expire():
            return expire(model, operation)
        case Persist():
            if hold is None or not model.expiry(hold):
                return Number(0)
            set_deadline(model, hold, 0)
            return Number(1)


def watch(model: Model, names: tuple[LockName, ...]) -> Watched:
    """The numbers are the table's: the model asks for them, and knows what has changed since."""
    numbers = model.numbers[model.index]
    for name, number in zip(names, numbers, strict=True):
        model.watched.pop((name, number), None)
        model.watched[name, number] = model.changes[name]
        # The least recently watched keys are forgotten, which aborts their transactions.
        kept = [*dict.fromkeys(each for each, _ in reversed(model.watched))][: limits.WATCHED_MAX]
        model.watched = {each: seen for each, seen in model.watched.items() if each[0] in kept}
    return Watched(numbers)


def execute(model: Model, operation: Exec) -> ExecResult | Rejected:
    for each in operation.watched:
        model.settle(each[0])
        if model.watched.get(each) != model.changes[each[0]]:
            return ExecResult(None)
    if model.is_rolled_back(operation):
        return Rejected("")
    return ExecResult(tuple([model.run_step(step) for step in operation.steps]))


def look(model: Model, query: Query) -> Bulk | WrongType:
    """GET: the model knows no other."""
    assert isinstance(query, GetString)
    model.settle(query.name)
    hold = value_of(model, query.name)
    return hold if isinstance(hold, WrongType) else Bulk(hold and hold.owner)


def value_of(model: Model, name: LockName) -> ModelHold | WrongType | None:
    holds = model.held(name)
    if not holds:
        return None
    return holds[0] if holds[0].mode == "exclusive" else WrongType()


# --- setting -------------------------------------------------------------------------------------


def set_if(model: Model, operation: SetIf) -> Value:
    name, value, compared, is_equal, ttl, at, gives_old = astuple(operation)
    hold = value_of(model, name)
    if isinstance(hold, WrongType):
        return hold
    former = None if hold is None else hold.owner
    if (former == compared) is is_equal:
        return set_string(model, SetString(name, value, ttl, "", at, gives_old))
    return Bulk(former if gives_old else None)


def set_string(model: Model, operation: SetString) -> Value:
    hold = value_of(model, operation.name)
    if isinstance(hold, WrongType) and operation.returns_old_value:
        return hold
    former = hold.owner if hold is not None and not isinstance(hold, WrongType) else None
    if operation.condition == "NX":
        may = hold is None and model.is_free(operation.name, AcquireOptions())
    else:
        may = hold is not None or operation.condition != "XX"
    if not may:
        if operation.returns_count:
            return Number(0)
        return Bulk(former if operation.returns_old_value else None)
    if isinstance(hold, WrongType):
        return hold
    deadline = deadline_of(model, hold, operation)
    if 0 < deadline <= model.now and model.level >= levels.RELEASE_0_13:
        delete(model, operation.name)
    else:
        put(model, operation.name, operation.value, deadline)
    if operation.returns_old_value:
        return Bulk(former)
    return Number(1) if operation.returns_count else Done()


def set_all(model: Model, operation: MSet) -> Value:
    names = operation.names
    if operation.if_absent:
        if any(model.held(name) or not model.is_free(name, AcquireOptions()) for name in names):
            return Number(0)
    elif any(isinstance(value_of(model, name), WrongType) for name in names):
        return WrongType()
    for name, value in zip(names, operation.values, strict=True):
        put(model, name, value, 0)
    return Number(1) if operation.if_absent else Done()


def give_name(model: Model, operation: Rename | Copy) -> Value:
    name, to = operation.names
    hold = value_of(model, name)
    if isinstance(hold, WrongType):
        return hold
    if isinstance(operation, Rename):
        refused, moves, if_absent = Rejected(""), True, operation.if_absent
        done = Number(1) if if_absent else Done()
    else:
        refused, moves, if_absent = Number(0), operation.moves, not operation.replaces
        done = Number(1)
    if hold is None:
        return refused
    if name == to:
        return Number(0) if if_absent else done
    if if_absent and (model.held(to) or not model.is_free(to, AcquireOptions())):
        return Number(0)
    if isinstance(value_of(model, to), WrongType):
        return WrongType()
    replace_holds(model, to)
    put(model, to, hold.owner, model.expiry(hold))
    if moves:
        delete(model, name)
    return done


def change_value(model: Model, operation: IncrBy | Append | IncrByFloat | SetRange) -> Value:
    match operation:
        case IncrBy(name, by):
            return change(model, name, lambda value: b"%d" % (int(value or b"0") + by), int)
        case Append(name, more):
            return change(model, name, lambda value: value + more, len)
        case IncrByFloat(name, added):
            told = change(model, name, lambda value: decimal_sum(value or b"0", added), len)
            hold = value_of(model, name)
            return Bulk(hold.owner) if isinstance(told, Number) and hold else told
        case SetRange(name, at, over):
            return change(model, name, lambda old: over_written(old, at, over), len)


def decimal_sum(value: bytes, by: bytes) -> bytes:
    try:
        total = Decimal(value.decode()) + Decimal(by.decode())
    except InvalidOperation:
        raise ValueError from None
    return f"{total.normalize():f}".encode()


def over_written(value: bytes, at: int, over: bytes) -> bytes:
    """Byte by byte."""
    longer = bytearray(value) + bytes(max(at + len(over) - len(value), 0))
    for position, byte in enumerate(over, at):
        longer[position] = byte
    return bytes(longer)


def change(
    model: Model,
    name: LockName,
    changed: Callable[[bytes], bytes],
    told: Callable[[bytes], int],
) -> Value:
    hold = value_of(model, name)
    if isinstance(hold, WrongType):
        return hold
    value = hold.owner if hold is not None else b""
    try:
        value = changed(value)
    except ValueError:
        return Rejected("")
    if hold is None or hold.owner != value:
        put(model, name, value, model.expiry(hold) if hold is not None else 0)
    return Number(told(value))


def deadline_of(model: Model, hold: ModelHold | None, operation: SetString | GetEx) -> int:
    if operation.at_ms:
        return max(operation.at_ms - model.unix_offset, 1)
    if operation.ttl_ms == KEEP_TTL:
        return model.expiry(hold) if hold is not None else 0
    return model.now + operation.ttl_ms if operation.ttl_ms else 0


def put(model: Model, name: LockName, value: bytes, deadline: int) -> None:
    hold = model.hold_of(name, value)
    if hold is not None:
        set_deadline(model, hold, deadline)
    else:
        replaced = [place for place in model.queue(name) if place.owner == value]
        for place in replaced:
            model.unqueue(place, Unblocked("replaced"), b"replaced")
        replace_holds(model, name)
        model.take(name, value, deadline)
        for place in replaced:
            model.serve(list(place.names))
    model.settle(name)


def replace_holds(model: Model, name: LockName) -> None:
    """Take a key from its holders, because it gets another value. Before release 0.4, no delay began then."""
    for hold in model.held(name):
        model.drop(hold)
        model.tell("deleted", name, hold.owner, hold.version, b"replaced")
        if model.has_spent:
            model.delay(hold)


def set_deadline(model: Model, hold: ModelHold, deadline: int) -> None:
    model.heard(hold, AcquireOptions())
    hold.deadline = deadline
    hold.ttl = max(deadline - model.now, 1) if deadline else 0
    model.tell("renewed", hold.name, hold.owner, hold.version)


# --- deleting, and when they end -----------------------------------------------------------------


def delete(model: Model, name: LockName) -> bool:
    gone = model.held(name)
    for hold in gone:
        model.drop(hold)
        model.tell("deleted", name, hold.owner, hold.version)
        model.delay(hold)
    if gone:
        model.serve([name])
    return bool(gone)


def delete_if(model: Model, name: LockName, value: bytes, is_equal: bool) -> int:
    hold = value_of(model, name)
    assert not isinstance(hold, WrongType)
    if hold is None or (hold.owner == value) is not is_equal:
        return 0
    if not is_equal:
        return int(delete(model, name))
    model.drop(hold)
    model.tell("released", name, hold.owner, hold.version)
    model.close(hold)
    model.serve([name])
    return 1


def expire(model: Model, operation: Expire) -> Value:
    hold = value_of(model, operation.name)
    if isinstance(hold, WrongType):
        return hold
    if hold is None:
        return Number(0)
    moment = operation.ms + (-model.unix_offset if operation.is_unix else model.now)
    expiry = model.expiry(hold)
    fits = {
        "NX": not expiry,
        "XX": bool(expiry),
        "GT": 0 < expiry < moment,
        "LT": not expiry or moment < expiry,
    }
    if not all(fits[condition] for condition in operation.conditions):
        return Number(0)
    move_end(model, hold, max(moment, 1))
    return Number(1)


def move_end(model: Model, hold: ModelHold, deadline: int) -> None:
    if 0 < deadline <= model.now:
        delete(model, hold.name)
    else:
        set_deadline(model, hold, deadline)


# --- scripts -------------------------------------------------------------------------------------


def evaluate(model: Model, operation: Eval) -> Value:
    source: bytes | None = operation.script
    if operation.by_sha:
        source = model.scripts.get(operation.script.lower())
    if source is None:
        return ScriptReply(b"-NOSCRIPT")
    model.scripts[script_sha1(source)] = source
    model.settle(operation.names[0])  # every script starts with its first key
    try:
        answer = MEANINGS[source](model, operation.names, operation.arguments)
    except WrongTypeError:
        return ScriptReply(b"-WRONGTYPE")
    match answer:
        case None:
            return ScriptReply(b"$-1\r\n", b"_\r\n")
        case int():
            return ScriptReply(b":%d\r\n" % answer)
        case _:
            return ScriptReply(b"$%d\r\n%b\r\n" % (len(answer), answer))


RELEASE = b"""
if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call("del", KEYS[1])
else
    return 0
end
"""
"""Redis's documentation, redis-py, and everybody else."""

EXTEND = b"""
if redis.call("get", KEYS[1]) == ARGV[1] then
    return redis.call("pexpire", KEYS[1], ARGV[2])
end
return 0
"""

TAKE = b"""
for i, key in ipairs(KEYS) do
    if redis.call("exists", key) == 1 then
        return 0
    end
end
for i, key in ipairs(KEYS) do
    redis.call("set", key, ARGV[1], "PX", ARGV[2])
end
return #KEYS
"""
"""node-redlock: all of these locks, or none."""

TAKE_UNTIL = b"""
local now = redis.call("time")
local ends = now[1] * 1000 + math.floor(now[2] / 1000) + ARGV[2]
if redis.call("set", KEYS[1], ARGV[1], "NX", "PXAT", ends) then
    return 1
end
return 0
"""
"""It looks at the clock: the end is a moment of unix time."""


def is_value(model: Model, name: LockName, value: bytes) -> bool:
    hold = value_of(model, name)
    if isinstance(hold, WrongType):
        raise WrongTypeError
    return hold is not None and hold.owner == value


def release(model: Model, names: Sequence[LockName], arguments: Sequence[bytes]) -> Value:
    return int(is_value(model, names[0], arguments[0]) and delete(model, names[0]))


def extend(model: Model, names: Sequence[LockName], arguments: Sequence[bytes]) -> Value:
    if not is_value(model, names[0], arguments[0]):
        return 0
    outcome = expire(model, Expire(names[0], int(arguments[1])))
    assert isinstance(outcome, Number)
    return outcome.value


def take(model: Model, names: Sequence[LockName], arguments: Sequence[bytes]) -> Value:
    for name in names:
        model.settle(name)
        if model.held(name):
            return 0
    for name in names:
        model.settle(name)
        set_string(model, SetString(name, arguments[0], int(arguments[1])))
    return len(names)


def take_until(model: Model, names: Sequence[LockName], arguments: Sequence[bytes]) -> Value:
    at_ms = model.now + model.unix_offset + int(arguments[1])
    outcome = set_string(model, SetString(names[0], arguments[0], condition="NX", at_ms=at_ms))
    return int(outcome == Done())


MEANINGS: dict[bytes, Callable[[Model, Sequence[LockName], Sequence[bytes]], Value]] = {
    RELEASE: release,
    EXTEND: extend,
    TAKE: take,
    TAKE_UNTIL: take_until,
}
