"""Encode Python values and state machine results as RESP2 or RESP3 replies.

Pure. `encode` takes Python values, for node-local commands. `encode_result` takes the results of operations
and queries. Hot paths index the encoder tables (such as `ENCODERS`) by type directly.

Map encoders are generated from the declarations in `reply_schemas.py`: one template per protocol, filled by
`%` with the values from an `attrgetter`. Joining the parts in compiled code takes 50% more instructions.

Invariant: an error message never contains CR, LF or NUL, so client input cannot end the line early.

Source: the Redis serialization protocol specification, https://redis.io/docs/reference/protocol-spec
"""

from collections.abc import Callable, Iterable
from functools import cache
from itertools import chain
from operator import attrgetter
from typing import Any, Final

import msgspec

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.integers import fits_int64
from resplock.resp import reply_schemas
from resplock.resp.error_texts import reword
from resplock.resp.quoting import quote, truncate
from resplock.resp.reply_schemas import Field, Reply, RespType
from resplock.resp.values import (
    Constant,
    Encoded,
    ErrorValue,
    Push,
    RespSet,
    SimpleString,
    VerbatimString,
)
from resplock.script.values import format_shortest
from resplock.types import LockName, key_of

ERROR_BYTES_MAX: Final = 1024
"""The maximum size of an error reply, including its code."""
PRECOMPUTED_INTEGERS: Final = 1024
"""The number of precomputed integer replies (:0, :1, ...)."""
DEADLOCK_STEPS_SHOWN_MAX: Final = 8
"""The maximum number of steps of the cycle that a DEADLOCK error shows."""
_STEP_BYTES_MAX: Final = 24
PRECOMPUTED_HUNDREDTHS: Final = 512
"""The number of precomputed double replies (0.0, 0.01, ...)."""

type Encoder = Callable[[Any], bytes]
type Encoders = dict[type[Any], Encoder]


# --- Python values -------------------------------------------------------------------------------


def encode(value: object, protocol: int) -> bytes:
    """Encode a Python value as a reply in RESP version `protocol` (2 or 3).

    The value can be None, a bool, a 64-bit int, a float, bytes or str (as a bulk string), a list, tuple,
    dict, set or frozenset, or one of the types in `values.py`.
    """
    return VALUE_ENCODERS[protocol][type(value)](value)


def encode_error(error: CommandError) -> bytes:
    """Encode a CommandError as an error reply."""
    return encode_error_line(error.code, reword(error.text))


def encode_error_line(code: str, text: str) -> bytes:
    """Encode an error reply as one line, truncated to ERROR_BYTES_MAX bytes.

    Surrogates from `quoting.verbatim` are converted back to the client's original bytes.
    """
    line = f"{code} {text}"
    try:
        raw = line.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:  # a surrogate that does not stand for a byte
        raw = line.encode("utf-8", "replace")
    return b"-%b\r\n" % truncate(raw, ERROR_BYTES_MAX).translate(_LINE_SAFE)


_LINE_SAFE = bytes.maketrans(b"\r\n\0", b"   ")


def _simple(value: SimpleString) -> bytes:
    return b"+%b\r\n" % value.text.encode().translate(_LINE_SAFE)


def _error_value(value: ErrorValue) -> bytes:
    return encode_error_line(value.code, value.text)


def _bulk(value: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(value), value)


def _text(value: str) -> bytes:
    return _bulk(value.encode())


def _bulk_or_text(value: bytes | str) -> bytes:
    return _bulk(value) if type(value) is bytes else _text(str(value))


def _integer(value: int) -> bytes:
    if 0 <= value < PRECOMPUTED_INTEGERS:
        return _INTEGERS[value]
    # Not an assertion, which would stop each node that a client sends the same command to.
    if not fits_int64(value):
        raise OverflowError(f"{value} does not fit into a RESP integer, which has 64 bits")
    return b":%d\r\n" % value


_INTEGERS = [b":%d\r\n" % number for number in range(PRECOMPUTED_INTEGERS)]


def format_double(value: float) -> bytes:
    """Format a double with the fewest digits that round-trip, or as `inf`, `-inf` or `nan` like Redis."""
    return repr(value).removesuffix(".0").encode()


def _boolean_2(value: bool) -> bytes:
    return _INTEGERS[value]


def _boolean_3(value: bool) -> bytes:
    return b"#t\r\n" if value else b"#f\r\n"


def _double_2(value: float) -> bytes:
    return _bulk(format_double(value))


def _double_3(value: float) -> bytes:
    return b",%b\r\n" % format_double(value)


def _encoded(value: Encoded) -> bytes:
    return value.data


def _verbatim_2(value: VerbatimString) -> bytes:
    return _text(value.text)


def _verbatim_3(value: VerbatimString) -> bytes:
    text = value.text.encode()
    # The length includes the four bytes of `txt:`.
    return b"=%d\r\ntxt:%b\r\n" % (len(text) + 4, text)


def _value_encoders(protocol: int) -> Encoders:
    """Return the encoders of Python values, by type."""
    encoders: Encoders = {}
    is_resp3 = protocol == 3

    def each(values: Iterable[Any]) -> list[bytes]:
        return [encoders[type(value)](value) for value in values]

    def array(values: list[Any] | tuple[Any, ...]) -> bytes:
        return b"*%d\r\n%b" % (len(values), b"".join(each(values)))

    @cache
    def constant(value: Constant) -> bytes:
        return encoders[type(value.value)](value.value)

    def items(value: RespSet | Push, mark: bytes) -> bytes:
        return b"%b%d\r\n%b" % (mark, len(value.items), b"".join(each(value.items)))

    def mapping(value: dict[Any, Any]) -> bytes:
        flat = each(chain.from_iterable(value.items()))
        head = b"%%%d\r\n" % len(value) if is_resp3 else b"*%d\r\n" % len(flat)
        return head + b"".join(flat)

    def unordered(value: set[Any] | frozenset[Any]) -> bytes:
        # Sort the items so that equal sets always encode to the same bytes.
        return b"%b%d\r\n%b" % (set_mark, len(value), b"".join(sorted(each(value))))

    set_mark, push_mark = (b"~", b">") if is_resp3 else (b"*", b"*")
    encoders |= {
        type(None): lambda _: NIL[protocol],
        bool: _boolean_3 if is_resp3 else _boolean_2,
        int: _integer,
        float: _double_3 if is_resp3 else _double_2,
        bytes: _bulk,
        str: _text,
        SimpleString: _simple,
        ErrorValue: _error_value,
        VerbatimString: _verbatim_3 if is_resp3 else _verbatim_2,
        list: array,
        tuple: array,
        dict: mapping,
        set: unordered,
        frozenset: unordered,
        RespSet: lambda value: items(value, set_mark),
        Push: lambda value: items(value, push_mark),
        Constant: constant,
        Encoded: _encoded,
    }
    return encoders


NIL: Final = {2: b"$-1\r\n", 3: b"_\r\n"}
NIL_ARRAY: Final = {2: b"*-1\r\n", 3: b"_\r\n"}
VALUE_ENCODERS: Final[dict[int, Encoders]] = {
    protocol: _value_encoders(protocol) for protocol in (2, 3)
}


# --- maps from their declarations ----------------------------------------------------------------


def _hundredths(protocol: int) -> Encoder:
    """Return an encoder that sends an integer number of hundredths as a double: 150 becomes 1.5.

    Small values are precomputed, which covers most backoff multipliers and jitters.
    """
    double = VALUE_ENCODERS[protocol][float]
    prebuilt = [double(hundredths / 100) for hundredths in range(PRECOMPUTED_HUNDREDTHS)]

    def encode_hundredths(value: int) -> bytes:
        if 0 <= value < PRECOMPUTED_HUNDREDTHS:
            return prebuilt[value]
        return double(value / 100)

    return encode_hundredths


def _field_encoder(field: Field, protocol: int) -> Encoder | None:
    """Return the encoder of a field's value, or None for an integer, which the template formats itself."""
    values = VALUE_ENCODERS[protocol]
    if field.name == "key":
        return _key
    if field.name == "metadata":
        empty = values[dict]({})
        return lambda pairs: values[dict](dict(pairs)) if pairs else empty
    if field.name == "client_id":
        return lambda client: values[type(None)](None) if client is None else _client(client)
    if field.fields:
        return _maps_encoder(field.fields, protocol)
    if field.nullable:
        nil = NIL[protocol]
        return lambda value: nil if value is None else _bulk(value)
    match field.kind:
        case RespType.INTEGER:
            return None
        case RespType.DOUBLE:
            return _hundredths(protocol)
        case RespType.BULK:
            return _bulk_or_text
        case _:
            raise AssertionError(f"{field.name}: no conversion to {field.kind}")


def _key(name: LockName) -> bytes:
    return _bulk(key_of(name))


def _client(client: ops.ClientId) -> bytes:
    return _text(f"{client.node}:{client.serial}")


def _maps_encoder(fields: tuple[Field, ...], protocol: int) -> Encoder:
    """Return the encoder of an array of maps."""
    encode_map = _map_encoder(fields, protocol)
    if optional := [field for field in fields if field.optional]:
        [one] = optional
        others = tuple([field for field in fields if field is not one])
        encode_map = _omit_if_none_encoder(one, encode_map, _map_encoder(others, protocol))
    return lambda items: b"*%d\r\n%b" % (len(items), b"".join(map(encode_map, items)))


def _omit_if_none_encoder(field: Field, with_field: Encoder, without_field: Encoder) -> Encoder:
    """Return a map encoder that omits `field` if its value is None."""
    read = attrgetter(field.attribute)
    return lambda item: without_field(item) if read(item) is None else with_field(item)


def _map_template(fields: tuple[Field, ...], protocol: int) -> tuple[bytes, list[Field]]:
    """Return the `%` template of a declared map, and the non-constant fields that fill it."""
    value = VALUE_ENCODERS[protocol]
    count = len(fields)
    template = b"%%%d\r\n" % count if protocol == 3 else b"*%d\r\n" % (2 * count)
    template = template.replace(b"%", b"%%")
    varying: list[Field] = []
    for field in fields:
        template += _text(field.name).replace(b"%", b"%%")
        if field.constant is not None:
            template += value[type(field.constant)](field.constant).replace(b"%", b"%%")
            continue
        template += b":%d\r\n" if _field_encoder(field, protocol) is None else b"%b"
        varying.append(field)
    return template, varying


def _map_encoder(fields: tuple[Field, ...], protocol: int) -> Encoder:
    """Return the encoder of a declared map."""
    template, varying = _map_template(fields, protocol)
    conversions = [
        (position, convert)
        for position, field in enumerate(varying)
        if (convert := _field_encoder(field, protocol)) is not None
    ]
    read: Callable[[Any], Any] = attrgetter(*[field.attribute for field in varying])
    # With one attribute, `attrgetter` returns a bare value, which `encode_map` could not convert.
    if len(varying) == 1:
        assert not conversions, varying
        return lambda outcome: template % read(outcome)
    if not conversions:
        return lambda outcome: template % read(outcome)

    def encode_map(outcome: Any) -> bytes:
        values = list(read(outcome))
        for position, convert in conversions:
            values[position] = convert(values[position])
        return template % tuple(values)

    return encode_map


def _optional_map_encoder(reply: Reply, protocol: int) -> Encoder:
    """Return the encoder of a declared map with optional fields.

    The encoder builds a `_MapEncoder` for each combination of present fields on first use.
    """
    assert reply.result_type is not None
    defaults = {each.name: each.default for each in msgspec.structs.fields(reply.result_type)}
    optional = [field for field in reply.fields if field.optional]
    absent = [defaults[field.attribute] for field in optional]
    read: Callable[[Any], tuple[Any, ...]] = attrgetter(*[field.attribute for field in optional])

    encoders: dict[int, Encoder] = {}

    def encode_optional_map(answer: Any) -> bytes:
        present = 0  # one bit for each optional field
        for bit, value in enumerate(read(answer)):
            if value != absent[bit]:
                present |= 1 << bit
        encoder = encoders.get(present)
        if encoder is None:
            omitted = {field for at, field in enumerate(optional) if not present & 1 << at}
            fields = tuple([field for field in reply.fields if field not in omitted])
            encoder = encoders[present] = _map_encoder(fields, protocol)
        return encoder(answer)

    return encode_optional_map


# --- results of operations -----------------------------------------------------------------------


def _not_held(outcome: ops.NotHeld) -> bytes:
    return encode_error_line("NOTHELD", f"the lock {quote(key_of(outcome.name))} is not held")


def _not_owner(outcome: ops.NotOwner) -> bytes:
    key, holder = quote(key_of(outcome.name)), quote(outcome.holder)
    text = f"the lock {key} is held by {holder} with version {outcome.version}"
    return encode_error_line("NOTOWNER", text)


def _stale(outcome: ops.Stale) -> bytes:
    key = quote(key_of(outcome.name))
    text = f"the lock {key} is held with version {outcome.current}, not {outcome.given}"
    return encode_error_line("STALE", text)


def _unblocked(outcome: ops.Unblocked) -> bytes:
    """Encode the error for a wait that was interrupted.

    A client that receives "disconnected" was wrongly presumed gone. It may still have its queue entry, so it
    gets INDOUBT.
    """
    if outcome.reason == "disconnected":
        return _PRESUMED_DISCONNECTED
    return encode_error_line("UNBLOCKED", _UNBLOCKED_MESSAGES[outcome.reason])


def _not_waiting(outcome: ops.NotWaiting) -> bytes:
    text = f"the owner is not waiting for the lock {quote(key_of(outcome.name))}"
    return encode_error_line("NOTWAITING", text)


def _queue_full(outcome: ops.QueueFull) -> bytes:
    key = quote(key_of(outcome.name))
    return encode_error_line("QUEUEFULL", f"the lock {key} already has {outcome.waiters} waiters")


def _deadlock(outcome: ops.Deadlock) -> bytes:
    """Encode the DEADLOCK error with the cycle, starting at the requester. A long cycle is elided."""
    cycle = outcome.cycle
    omitted = max(len(cycle) - DEADLOCK_STEPS_SHOWN_MAX, 0)
    shown = cycle[: DEADLOCK_STEPS_SHOWN_MAX - 1] + cycle[-1:] if omitted else cycle
    steps = [
        f"waits for {quote(owner, _STEP_BYTES_MAX)} (lock {quote(key_of(name), _STEP_BYTES_MAX)})"
        for name, owner in shown
    ]
    if omitted:
        steps.insert(-1, f"... {omitted} more ...")
    text = "waiting would create a cycle: the owner " + ", who ".join(steps)
    return encode_error_line("DEADLOCK", text)


def _rejected(outcome: ops.Rejected) -> bytes:
    return encode_error_line(outcome.code, reword(outcome.text))


def _cancelled(outcome: ops.Cancelled) -> bytes:
    return _integer(outcome.count)


def _in_doubt(_outcome: ops.InDoubt) -> bytes:
    return _IN_DOUBT


def _no_leader(outcome: ops.NoLeader) -> bytes:
    return encode_error_line("CLUSTERDOWN", f"{outcome.reason}; the command was not proposed")


def _busy(outcome: ops.Busy) -> bytes:
    return encode_error_line("BUSY", f"{reword(outcome.reason)}; nothing was done, try again later")


def _moved(outcome: ops.Moved) -> bytes:
    """Encode a MOVED error. As in Redis, an IPv6 host has no brackets: clients split at the last colon."""
    address = outcome.address.replace("[", "").replace("]", "")
    return encode_error_line("MOVED", f"{outcome.slot} {address}")


def _loading(_outcome: ops.Loading) -> bytes:
    return _LOADING


def _bulk_reply(protocol: int) -> Encoder:
    nil = NIL[protocol]
    return lambda outcome: nil if outcome.value is None else _bulk(outcome.value)


def _values_reply(protocol: int) -> Encoder:
    values = VALUE_ENCODERS[protocol][tuple]
    return lambda outcome: values(outcome.values)


def _blocking_pop_encoder(protocol: int) -> Encoder:
    """Return the encoder of `BlockingPopResult`, the result of a blocking pop."""

    def taken(outcome: ops.BlockingPopResult) -> bytes:
        if outcome.popped is not None:
            return ENCODERS[protocol][type(outcome.popped)](outcome.popped)
        return b"*2\r\n%b%b" % (_bulk(key_of(outcome.name)), _bulk(outcome.item))

    return taken


def _number(outcome: ops.Number) -> bytes:
    return _integer(outcome.value)


def _status(outcome: ops.Status) -> bytes:
    return b"+%b\r\n" % outcome.text.encode()


def _scripted_2(outcome: ops.ScriptReply) -> bytes:
    return outcome.resp2


def _scripted_3(outcome: ops.ScriptReply) -> bytes:
    # `resp3` is empty if the reply is the same in both protocols.
    return outcome.resp3 or outcome.resp2


def _wrong_type(_outcome: ops.WrongType) -> bytes:
    return _WRONG_TYPE


def _broken(_outcome: ops.Broken) -> bytes:
    return _INTEGERS[1]


def _done(_outcome: ops.Done) -> bytes:
    return b"+OK\r\n"


def _keepalive(outcome: ops.KeepAliveResult) -> bytes:
    # Without a list of lost locks, the reply is the number of renewed holds.
    if outcome.lost is None:
        return _integer(outcome.renewed)
    keys = b"".join([_bulk(key_of(name)) for name in outcome.lost])
    return b"*%d\r\n%b" % (len(outcome.lost), keys)


_UNBLOCKED_MESSAGES = {
    "unblocked": "client unblocked via CLIENT UNBLOCK",
    "cancelled": "the request was canceled by LOCK.CANCEL",
    "replaced": "a second request from the same owner took over the queue position",
}
_PRESUMED_DISCONNECTED = encode_error_line(
    "INDOUBT",
    "the connection was considered closed: retry with the same REQUEST to keep your queue position",
)
_IN_DOUBT = encode_error_line(
    "INDOUBT",
    "the outcome of the command is unknown: repeat it with the same REQUEST",
)
_WRONG_TYPE = encode_error_line(
    "WRONGTYPE", "Operation against a key holding the wrong kind of value"
)
_LOADING = encode_error_line(
    "LOADING", "the node is still applying its log; nothing was done, try again later"
)


_NOT_APPLIED_ENCODERS: Encoders = {
    ops.InDoubt: _in_doubt,
    ops.NoLeader: _no_leader,
    ops.Busy: _busy,
    ops.Moved: _moved,
    ops.Loading: _loading,
}
"""The encoders of results that do not come from the state machine, shared by operations and queries."""


def _array(encoded: list[bytes]) -> bytes:
    return b"*%d\r\n%b" % (len(encoded), b"".join(encoded))


def _scored_2(answer: ops.ScoredMembers) -> bytes:
    return _array(
        [_bulk(word) for name, score in answer.pairs for word in (name, format_shortest(score))]
    )


def _scored_3(answer: ops.ScoredMembers) -> bytes:
    return _array(
        [b"*2\r\n%b,%b\r\n" % (_bulk(name), format_shortest(score)) for name, score in answer.pairs]
    )


def _pairs_2(answer: ops.Pairs | ops.FieldValues) -> bytes:
    return b"*%d\r\n%b" % (len(answer.items), b"".join(map(_bulk, answer.items)))


def _pairs_3(answer: ops.Pairs) -> bytes:
    return b"%%%d\r\n%b" % (len(answer.items) // 2, b"".join(map(_bulk, answer.items)))


def _field_values_3(answer: ops.FieldValues) -> bytes:
    words = list(map(_bulk, answer.items))
    pairs = [b"*2\r\n%b%b" % pair for pair in zip(words[::2], words[1::2], strict=True)]
    return _array(pairs)


def _element_page(answer: ops.ElementPage) -> bytes:
    return _array([_bulk(b"%d" % answer.cursor), _array([_bulk(word) for word in answer.items])])


def _popped_items(answer: ops.PoppedItems) -> bytes:
    items = [_bulk(item) for item in answer.items]
    return _array([_bulk(key_of(answer.name)), _array(items)])


def _members_2(answer: ops.Members) -> bytes:
    return b"*%d\r\n%b" % (len(answer.members), b"".join(map(_bulk, answer.members)))


def _members_3(answer: ops.Members) -> bytes:
    return b"~%d\r\n%b" % (len(answer.members), b"".join(map(_bulk, answer.members)))


def _redis_encoders(protocol: int) -> Encoders:
    """Return the encoders for the results of Redis string, collection and script commands."""
    array = VALUE_ENCODERS[protocol][tuple]

    def scores(score: float | None) -> bytes:
        if score is None:
            return NIL[protocol]
        return (
            _bulk(format_shortest(score)) if protocol == 2 else b",%b\r\n" % format_shortest(score)
        )

    def popped_scores(answer: ops.PoppedScores) -> bytes:
        pairs = [_array([_bulk(member), scores(score)]) for member, score in answer.pairs]
        return _array([_bulk(key_of(answer.name)), _array(pairs)])

    return {
        ops.Bulk: _bulk_reply(protocol),
        ops.Number: _number,
        ops.Values: _values_reply(protocol),
        ops.Status: _status,
        ops.Numbers: lambda answer: array(answer.values),
        ops.Score: lambda answer: scores(answer.value),
        ops.Scores: lambda answer: _array([scores(each) for each in answer.values]),
        ops.ScoredMembers: _scored_2 if protocol == 2 else _scored_3,
        ops.Pairs: _pairs_2 if protocol == 2 else _pairs_3,
        ops.Members: _members_2 if protocol == 2 else _members_3,
        ops.FieldValues: _pairs_2 if protocol == 2 else _field_values_3,
        ops.ElementPage: _element_page,
        ops.RankAndScore: lambda each: _array([_integer(each.rank), scores(each.score)]),
        ops.ScoredMember: lambda each: _array([_bulk(each.member), scores(each.score)]),
        ops.PoppedItems: _popped_items,
        ops.PoppedScores: popped_scores,
        ops.PoppedMember: lambda each: _array(
            [_bulk(key_of(each.name)), _bulk(each.member), scores(each.score)]
        ),
        ops.WrongType: _wrong_type,
        ops.ScriptReply: _scripted_2 if protocol == 2 else _scripted_3,
    }


def _released_encoder(protocol: int) -> Encoder:
    """Return the encoder of `Released`.

    The usual reply (no reentrant holds left, no waiter promoted) is precomputed.
    """
    encode_map = _map_encoder(reply_schemas.RELEASED.fields, protocol)
    usual = encode_map(ops.Released())

    def released(outcome: ops.Released) -> bytes:
        if outcome.holds or outcome.promoted is not None:
            return encode_map(outcome)
        return usual

    return released


def _operation_encoders(protocol: int) -> Encoders:
    """Return the encoders for the results of operations. `Blocked` has none because it is never sent."""
    return {
        ops.Granted: _map_encoder(reply_schemas.GRANTED.fields, protocol),
        ops.GrantedWithSlot: _map_encoder(reply_schemas.GRANTED_SLOT.fields, protocol),
        ops.Held: _map_encoder(reply_schemas.HELD.fields, protocol),
        ops.TimedOut: _map_encoder(reply_schemas.TIMEOUT.fields, protocol),
        ops.HeldAtHolderLimit: _map_encoder(reply_schemas.HELD_AT_HOLDER_LIMIT.fields, protocol),
        ops.TimedOutAtHolderLimit: _map_encoder(
            reply_schemas.TIMEOUT_AT_HOLDER_LIMIT.fields, protocol
        ),
        ops.Queued: _map_encoder(reply_schemas.QUEUED.fields, protocol),
        ops.Lost: _map_encoder(reply_schemas.LOST.fields, protocol),
        ops.Released: _released_encoder(protocol),
        ops.Renewed: _map_encoder(reply_schemas.RENEWED.fields, protocol),
        ops.KeepAliveResult: _keepalive,
        ops.Broken: _broken,
        ops.NotHeld: _not_held,
        ops.NotOwner: _not_owner,
        ops.Stale: _stale,
        ops.Unblocked: _unblocked,
        ops.NotWaiting: _not_waiting,
        ops.QueueFull: _queue_full,
        ops.Deadlock: _deadlock,
        ops.Cancelled: _cancelled,
        ops.Rejected: _rejected,
        ops.Done: _done,
        ops.Watched: _done,
        ops.ExecResult: _executed_encoder(protocol),
        ops.BlockingPopResult: _blocking_pop_encoder(protocol),
        ops.NullArray: lambda _: NIL_ARRAY[protocol],
        **_redis_encoders(protocol),
        **_NOT_APPLIED_ENCODERS,
    }


def _executed_encoder(protocol: int) -> Encoder:
    """Return the encoder of EXEC's result: an array of the results, or a null array."""
    nil = NIL_ARRAY[protocol]

    def executed(outcome: ops.ExecResult) -> bytes:
        if outcome.results is None:
            return nil
        encoders = ENCODERS[protocol]
        parts = [encoders[type(result)](result) for result in outcome.results]
        return b"*%d\r\n%b" % (len(parts), b"".join(parts))

    return executed


# --- results of queries --------------------------------------------------------------------------


def encode_result(result: ops.Answer | ops.NodeFailure, protocol: int) -> bytes:
    """Encode the result of an operation or a query as a reply."""
    return ENCODERS[protocol][type(result)](result)


def _library(info: ops.LibraryInfo) -> dict[str, Any]:
    functions = [
        {
            "name": each.name,
            "description": each.description,
            "flags": RespSet(tuple([SimpleString(flag) for flag in each.flags])),
        }
        for each in info.functions
    ]
    entry = {"library_name": info.name, "engine": "LUA", "functions": functions}
    return entry if info.code is None else entry | {"library_code": info.code}


def _library_counts(counts: ops.LibraryCounts) -> dict[str, Any]:
    """Return the reply to FUNCTION STATS. No function can be running while a query is evaluated."""
    lua = {"libraries_count": counts.libraries, "functions_count": counts.functions}
    return {"running_script": None, "engines": {"LUA": lua}}


def _query_encoders(protocol: int) -> Encoders:
    """Return the encoders for the results of queries."""
    lock_info = _optional_map_encoder(reply_schemas.LOCK_INFO, protocol)

    def lock_page(page: ops.LockPage) -> bytes:
        locks = b"".join([lock_info(lock) for lock in page.locks])
        return b"*2\r\n%b*%d\r\n%b" % (_bulk(page.cursor), len(page.locks), locks)

    def key_page(page: ops.KeyPage) -> bytes:
        keys = b"".join([_bulk(key_of(name)) for name in page.names])
        cursor = _bulk(b"%d" % page.cursor)
        return b"*2\r\n%b*%d\r\n%b" % (cursor, len(page.names), keys)

    def matches(found: ops.LcsMatches) -> bytes:
        ranges = [
            [[i, last_i], [j, last_j], *([last_i - i + 1] if found.with_lengths else ())]
            for i, last_i, j, last_j in found.ranges
        ]
        return encode({"matches": ranges, "len": found.length}, protocol)

    return {
        ops.LibraryList: lambda page: encode([*map(_library, page.libraries)], protocol),
        ops.LibraryCounts: lambda counts: encode(_library_counts(counts), protocol),
        ops.LockInfo: lock_info,
        ops.LcsMatches: matches,
        ops.KeyPage: key_page,
        type(None): VALUE_ENCODERS[protocol][type(None)],
        ops.LockPage: lock_page,
        int: _integer,
        bool: _boolean_2,  # sent as an integer in RESP3 too
        ops.Stats: _map_encoder(reply_schemas.STATS.fields, protocol),
        ops.BackoffResult: _map_encoder(reply_schemas.BACKOFF_ADVICE.fields, protocol),
        **_redis_encoders(protocol),
        **_NOT_APPLIED_ENCODERS,
    }


ENCODERS: Final[dict[int, Encoders]] = {
    protocol: _operation_encoders(protocol) | _query_encoders(protocol) for protocol in (2, 3)
}
"""The encoders of results, by protocol and type: `ENCODERS[protocol][type(result)](result)`."""
ERROR_RESULT_TYPES: Final[tuple[type[Any], ...]] = (
    ops.NotHeld,
    ops.NotOwner,
    ops.Stale,
    ops.Unblocked,
    ops.NotWaiting,
    ops.QueueFull,
    ops.Deadlock,
    ops.Rejected,
    ops.WrongType,
    ops.ScriptReply,
    *_NOT_APPLIED_ENCODERS,
)
"""The result types that can encode to an error reply."""
