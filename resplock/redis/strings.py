"""Argument parsers for the string and generic key commands, and helpers for the other parsers.

Pure. Shared by clients and scripts. Error messages match Redis exactly, because clients compare them.

Sources: https://redis.io/docs/latest/commands; `DELIFEQ` is from Valkey, `DELEX` from Redis 8.4.
"""

import re
from collections.abc import Callable
from decimal import ROUND_HALF_EVEN, Context, Decimal, DecimalException
from typing import Final, final

from resplock import operations as ops
from resplock.compiled import mypyc_attr
from resplock.errors import CommandError, LimitExceeded
from resplock.integers import parse_integer
from resplock.limits import DATABASES, EXPIRY_MS_MAX, INTEGER_MAX, KEY_BYTES_MAX
from resplock.operations import Del, SetString
from resplock.redis.rdb_values import decode_value
from resplock.types import DB_PREFIXES, LockName

type Parse = Callable[[list[bytes], int], ops.Operation | ops.Query]


@final
class Grammar:
    """A command's arity and argument parser. As in Redis, arity counts the name, and -N means at least N."""

    __slots__ = ("_parse", "arity", "name", "word")

    def __init__(self, name: str, arity: int, parse: Parse) -> None:
        self.name = name
        self.word = name.encode()
        """The name as the first word of a command."""
        self.arity = arity
        self._parse = parse

    def bind(self, argv: list[bytes], db: int) -> ops.Operation | ops.Query:
        """Parse a command into an operation or query. `db` is 0 to 15. Raises CommandError."""
        count, arity = len(argv), self.arity
        if count != arity if arity > 0 else count < -arity:
            raise wrong_arity(self.name)
        return self._parse(argv, db)


# --- arguments -----------------------------------------------------------------------------------


def parse_int64(raw: bytes) -> int:
    """Parse a 64-bit integer like Redis's string2ll: no plus sign, whitespace or leading zeros."""
    if (number := parse_integer(raw)) is not None:
        return number
    raise CommandError("value is not an integer or out of range")


def parse_int64_at_least(raw: bytes, minimum: int, error: str = "") -> int:
    """Parse an integer of at least `minimum`. A nonempty `error` replaces the default error messages."""
    try:
        number = parse_int64(raw)
    except CommandError as cause:
        raise CommandError(error or cause.text) from None
    if number >= minimum:
        return number
    # "must between" is Redis's wording.
    range_error = f"value is out of range, value must between {minimum} and {INTEGER_MAX}"
    raise CommandError(error or range_error)


def parse_decimal(raw: bytes) -> Decimal:
    """Parse a decimal number, rounded to 34 digits. Raises CommandError, also for infinity or 1e401 and up.

    Redis uses the platform's floating point, whereas decimal arithmetic gives the same sums on every replica.
    The results differ only where a float is inexact, which may change the 17th digit.
    """
    if len(raw) < _DECIMAL_BYTES_MAX and _DECIMAL.fullmatch(raw):
        try:
            return DECIMAL_CONTEXT.create_decimal(raw.decode())
        except DecimalException:
            pass  # too large
    if _INFINITY.fullmatch(raw):
        raise CommandError(NOT_FINITE_ERROR)
    raise CommandError("value is not a valid float")


DECIMAL_CONTEXT: Final = Context(prec=34, rounding=ROUND_HALF_EVEN, Emin=-400, Emax=400)
"""The platform-independent arithmetic context for INCRBYFLOAT. The exponent range covers every double, and
keeps a result shorter than the maximum owner length, so these replies need no size limit of their own.
"""
_DECIMAL: Final = re.compile(rb"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?")
_DECIMAL_BYTES_MAX = 512
"""Bounds the parsing time, because one script may add a thousand numbers."""
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
NOT_FINITE_ERROR: Final = "increment would produce NaN or Infinity"
"""Redis's error message for a result that is not finite."""


def parse_key(key: bytes, db: int) -> LockName:
    """Return the `LockName` of a key in a database. Raises LimitExceeded if the key is empty or too long."""
    if not 1 <= len(key) <= KEY_BYTES_MAX:
        raise LimitExceeded(f"key must be 1 to {KEY_BYTES_MAX} bytes, got {len(key)}")
    return LockName(DB_PREFIXES[db] + key)


def _parse_keys(argv: list[bytes], db: int) -> tuple[LockName, ...]:
    return tuple(parse_key(key, db) for key in argv[1:])


def _printable(word: bytes) -> str:
    text = word[:_PRINTED_BYTES_MAX].decode("ascii", "replace")
    return "".join([letter if letter.isprintable() else "?" for letter in text])


_PRINTED_BYTES_MAX = 128


def wrong_arity(command: str) -> CommandError:
    return CommandError(f"wrong number of arguments for '{command.lower()}' command")


def syntax_error() -> CommandError:
    return CommandError("syntax error")


def _invalid_expiry(command: bytes) -> CommandError:
    return CommandError(f"invalid expire time in '{command.decode('latin-1').lower()}' command")


# --- SET and its variants ------------------------------------------------------------------------


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class _SetOptions:
    """The parsed options of SET or GETEX. Options may come in any order and may be repeated."""

    __slots__ = ("amount", "condition", "expiry_option", "gives_old")

    def __init__(self, words: list[bytes], start: int, *, is_set: bool) -> None:
        """Parse the words from `start` on, or raise a syntax error. `expiry` validates the amount later."""
        self.expiry_option = b""  # EX, PX, EXAT, PXAT, KEEPTTL or PERSIST
        self.amount = b""
        self.condition = ""  # NX or XX
        self.gives_old = False
        at = start
        while at < len(words):
            word = words[at]
            option = word if word in (b"NX", b"PX", b"EX") else word.upper()  # `upper` allocates
            at += 1
            if is_set and option == b"NX" and self.condition != "XX":
                self.condition = "NX"
            elif option in (b"PX", b"EX", b"PXAT", b"EXAT") and at < len(words):
                self._choose_expiry(option)
                self.amount = words[at]
                at += 1
            elif option == (b"KEEPTTL" if is_set else b"PERSIST"):
                self._choose_expiry(option)
            elif is_set and option == b"XX" and self.condition != "NX":
                self.condition = "XX"
            elif is_set and option == b"GET":
                self.gives_old = True
            else:
                raise syntax_error()

    def _choose_expiry(self, option: bytes) -> None:
        if self.expiry_option not in (b"", option):
            raise syntax_error()
        self.expiry_option = option

    def expiry(self, command: bytes) -> tuple[int, int]:
        """Return the operation's (`ttl_ms`, `at_ms`), or (0, 0) for no expiry."""
        option = self.expiry_option
        if option in (b"", b"KEEPTTL", b"PERSIST"):
            return (ops.KEEP_TTL if option == b"KEEPTTL" else 0), 0
        ms = parse_expiry_ms(command, self.amount, 1 if option.startswith(b"PX") else 1000)
        return (0, ms) if option.endswith(b"AT") else (ms, 0)


def parse_expiry_ms(command: bytes, amount: bytes, unit_ms: int) -> int:
    """Parse the expiry of SET, or of a similar command, which must be positive. Raises CommandError."""
    ms = parse_int64(amount) * unit_ms
    if ms <= 0 or (ms.bit_length() > _VALID_MS_BITS and ms > EXPIRY_MS_MAX):
        raise _invalid_expiry(command)
    return ms


_VALID_MS_BITS: Final = 62
"""A time with this many bits is within every limit, and needs no slow comparison of large integers."""


def _set(argv: list[bytes], db: int) -> SetString | ops.SetIf:
    name, value = parse_key(argv[1], db), argv[2]
    if len(argv) == 3:
        return SetString(name, value)
    try:
        options = _SetOptions(argv, 3, is_set=True)
        ttl_ms, at_ms = options.expiry(b"set")
    except CommandError as error:
        return _set_if(name, value, argv[3:], error)
    return SetString(name, value, ttl_ms, options.condition, at_ms, options.gives_old)


def _set_if(name: LockName, value: bytes, words: list[bytes], error: CommandError) -> ops.SetIf:
    """Parse a SET with IFEQ or IFNE. If it has neither, raise `error`, the failure to parse a plain SET."""
    for position, word in enumerate(words[:-1]):
        if (comparison := word.upper()) in (b"IFEQ", b"IFNE"):
            options = _SetOptions(words[:position] + words[position + 2 :], 0, is_set=True)
            ttl_ms, at_ms = options.expiry(b"set")
            if options.condition:
                raise syntax_error()
            expected, is_equal = words[position + 1], comparison == b"IFEQ"
            return ops.SetIf(name, value, expected, is_equal, ttl_ms, at_ms, options.gives_old)
    raise error


def _setnx(argv: list[bytes], db: int) -> SetString:
    return SetString(parse_key(argv[1], db), argv[2], condition="NX", returns_count=True)


def _setex(argv: list[bytes], db: int) -> SetString:
    return SetString(parse_key(argv[1], db), argv[3], parse_expiry_ms(argv[0], argv[2], 1000))


def _psetex(argv: list[bytes], db: int) -> SetString:
    return SetString(parse_key(argv[1], db), argv[3], parse_expiry_ms(argv[0], argv[2], 1))


def _getset(argv: list[bytes], db: int) -> SetString:
    return SetString(parse_key(argv[1], db), argv[2], returns_old_value=True)


def _getdel(argv: list[bytes], db: int) -> ops.GetDel:
    return ops.GetDel(parse_key(argv[1], db))


def _getex(argv: list[bytes], db: int) -> ops.GetEx:
    """Parse GETEX. As in Redis, an invalid expiry is an error only if the key exists."""
    name, options = parse_key(argv[1], db), _SetOptions(argv, 2, is_set=False)
    if not options.expiry_option:
        return ops.GetEx(name)
    try:
        return ops.GetEx(name, *options.expiry(argv[0]))
    except CommandError as error:
        return ops.GetEx(name, error=error.text)


def _mset(if_absent: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.MSet:
        # The command name and the key-value pairs make an odd number of words.
        if len(argv) % 2 == 0:
            raise wrong_arity(argv[0].decode())
        names = tuple([parse_key(key, db) for key in argv[1::2]])
        return ops.MSet(names, tuple(argv[2::2]), if_absent)

    return parse


# --- changing values -----------------------------------------------------------------------------


def _incr(by: int) -> Parse:
    return lambda argv, db: ops.IncrBy(parse_key(argv[1], db), by)


def _incrby(argv: list[bytes], db: int) -> ops.IncrBy:
    return ops.IncrBy(parse_key(argv[1], db), parse_int64(argv[2]))


def _decrby(argv: list[bytes], db: int) -> ops.IncrBy:
    by = -parse_int64(argv[2])
    # Only -2^63 has no 64-bit negation.
    if by > INTEGER_MAX:
        raise CommandError("decrement would overflow")
    return ops.IncrBy(parse_key(argv[1], db), by)


def _incrbyfloat(argv: list[bytes], db: int) -> ops.IncrByFloat:
    name = parse_key(argv[1], db)
    # Only validate: the operation carries the number as text.
    parse_decimal(argv[2])
    return ops.IncrByFloat(name, argv[2])


def _append(argv: list[bytes], db: int) -> ops.Append:
    return ops.Append(parse_key(argv[1], db), argv[2])


def _setrange(argv: list[bytes], db: int) -> ops.SetRange:
    name, offset = parse_key(argv[1], db), parse_int64(argv[2])
    if offset < 0:
        raise CommandError("offset is out of range")
    return ops.SetRange(name, offset, argv[3])


# --- deleting ------------------------------------------------------------------------------------


def _delete(argv: list[bytes], db: int) -> Del | ops.DelMany:
    return Del(parse_key(argv[1], db)) if len(argv) == 2 else ops.DelMany(_parse_keys(argv, db))


def _delifeq(argv: list[bytes], db: int) -> ops.DelEx:
    return ops.DelEx(parse_key(argv[1], db), argv[2])


def _delex(argv: list[bytes], db: int) -> Del | ops.DelEx:
    name = parse_key(argv[1], db)
    if len(argv) == 2:
        return Del(name)
    condition = argv[2].upper()
    if len(argv) != 4 or condition not in (b"IFEQ", b"IFNE"):
        raise syntax_error()
    return ops.DelEx(name, argv[3], condition == b"IFEQ")


# --- RENAME, COPY and MOVE -----------------------------------------------------------------------


def _rename(if_absent: bool) -> Parse:
    return lambda argv, db: ops.Rename((parse_key(argv[1], db), parse_key(argv[2], db)), if_absent)


def _copy(argv: list[bytes], db: int) -> ops.Copy:
    to_db, replaces = db, False
    options = iter(argv[3:])
    for word in options:
        match word.upper():
            case b"REPLACE":
                replaces = True
            case b"DB" if (number := next(options, None)) is not None:
                to_db = _parse_db(number)
            case _:
                raise syntax_error()
    return ops.Copy(_distinct_keys(parse_key(argv[1], db), parse_key(argv[2], to_db)), replaces)


def _move(argv: list[bytes], db: int) -> ops.Copy:
    name = parse_key(argv[1], db)
    return ops.Copy(_distinct_keys(name, parse_key(argv[1], _parse_db(argv[2]))), moves=True)


def _parse_db(raw: bytes) -> int:
    number = parse_int64(raw)
    if not 0 <= number < DATABASES:
        raise CommandError("DB index is out of range")
    return number


def _distinct_keys(name: LockName, other: LockName) -> tuple[LockName, LockName]:
    if name == other:
        raise CommandError("source and destination objects are the same")
    return name, other


# --- DUMP and RESTORE ----------------------------------------------------------------------------


def _dump(argv: list[bytes], db: int) -> ops.Dump:
    return ops.Dump(parse_key(argv[1], db))


def _restore(argv: list[bytes], db: int) -> ops.Restore | ops.RestoreCollection:
    name, options = parse_key(argv[1], db), iter(argv[4:])
    seen: set[bytes] = set()
    for word in options:
        option = word.upper()
        if (
            # Only one of IDLETIME and FREQ is allowed; a second one is a syntax error below.
            option in _EVICTION_OPTIONS
            and not seen & _EVICTION_OPTIONS.keys()
            and (amount := next(options, None))
        ):
            if not 0 <= parse_int64(amount) <= _EVICTION_OPTIONS[option]:
                upper_bound = " and <= 255" if option == b"FREQ" else ""
                raise CommandError(f"Invalid {option.decode()} value, must be >= 0{upper_bound}")
        elif option not in (b"REPLACE", b"ABSTTL"):
            raise syntax_error()
        seen.add(option)
    ms = parse_int64(argv[2])
    if not 0 <= ms <= EXPIRY_MS_MAX:
        raise CommandError("Invalid TTL value, must be >= 0")
    kind, words, scores = decode_value(argv[3])
    times = (0, ms) if b"ABSTTL" in seen else (ms, 0)
    if kind == "string":
        return ops.Restore(name, words[0], *times, b"REPLACE" in seen)
    return ops.RestoreCollection(name, kind, words, scores, *times, b"REPLACE" in seen)


_EVICTION_OPTIONS: Final = {b"IDLETIME": INTEGER_MAX, b"FREQ": 255}
"""The eviction options of RESTORE, with their maximum values. They are validated and then ignored."""


# --- expiry --------------------------------------------------------------------------------------

_CONDITIONS: Final = {b"NX": "NX", b"XX": "XX", b"GT": "GT", b"LT": "LT"}


def _expire(unit_ms: int, is_unix: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.Expire:
        name = parse_key(argv[1], db)
        conditions = _parse_conditions(argv[3:]) if len(argv) > 3 else ()
        ms = parse_int64(argv[2]) * unit_ms
        if ms.bit_length() > _VALID_MS_BITS:
            if not -INTEGER_MAX - 1 <= ms <= (INTEGER_MAX if is_unix else EXPIRY_MS_MAX):
                raise _invalid_expiry(argv[0])
            ms = max(ms, -INTEGER_MAX)
        return ops.Expire(name, ms, is_unix, conditions)

    return parse


def _parse_conditions(words: list[bytes]) -> tuple[str, ...]:
    given = []
    for word in words:
        condition = _CONDITIONS.get(word.upper())
        if condition is None:
            raise CommandError(f"Unsupported option {_printable(word)}")
        given.append(condition)
    conditions = tuple(sorted(set(given)))
    if "NX" in conditions and len(conditions) > 1:
        raise CommandError("NX and XX, GT or LT options at the same time are not compatible")
    if "GT" in conditions and "LT" in conditions:
        raise CommandError("GT and LT options at the same time are not compatible")
    return conditions


def _persist(argv: list[bytes], db: int) -> ops.Persist:
    return ops.Persist(parse_key(argv[1], db))


def _ttl(unit_ms: int, is_unix: bool) -> Parse:
    return lambda argv, db: ops.GetTtl(parse_key(argv[1], db), unit_ms, is_unix)


# --- reading -------------------------------------------------------------------------------------


def _get(argv: list[bytes], db: int) -> ops.GetString:
    return ops.GetString(parse_key(argv[1], db))


def _strlen(argv: list[bytes], db: int) -> ops.StrLen:
    return ops.StrLen(parse_key(argv[1], db))


def _mget(argv: list[bytes], db: int) -> ops.MGet:
    return ops.MGet(_parse_keys(argv, db))


def _getrange(argv: list[bytes], db: int) -> ops.GetRange:
    return ops.GetRange(parse_key(argv[1], db), parse_int64(argv[2]), parse_int64(argv[3]))


def _lcs(argv: list[bytes], db: int) -> ops.Lcs:
    names = (parse_key(argv[1], db), parse_key(argv[2], db))
    shows, length_min = set[str](), 0
    words = iter(argv[3:])
    for word in words:
        match word.upper():
            case b"LEN" | b"IDX" | b"WITHMATCHLEN" as option:
                shows.add(option.decode())
            case b"MINMATCHLEN" if (least := next(words, None)) is not None:
                length_min = max(parse_int64(least), 0)
            case _:
                raise syntax_error()
    if shows >= {"LEN", "IDX"}:
        raise CommandError("If you want both the length and indexes, please just use IDX.")
    what = "LEN" if "LEN" in shows else "IDX" if "IDX" in shows else ""
    return ops.Lcs(names, what, length_min, "WITHMATCHLEN" in shows)


def _type(argv: list[bytes], db: int) -> ops.GetType:
    return ops.GetType(parse_key(argv[1], db))


def _exists(argv: list[bytes], db: int) -> ops.Exists:
    return ops.Exists(_parse_keys(argv, db))


GRAMMARS: Final[dict[bytes, Grammar]] = {
    grammar.name.encode(): grammar
    for grammar in (
        Grammar("SET", -3, _set),
        Grammar("SETNX", 3, _setnx),
        Grammar("SETEX", 4, _setex),
        Grammar("PSETEX", 4, _psetex),
        Grammar("GETSET", 3, _getset),
        Grammar("MSET", -3, _mset(if_absent=False)),
        Grammar("MSETNX", -3, _mset(if_absent=True)),
        Grammar("INCR", 2, _incr(1)),
        Grammar("DECR", 2, _incr(-1)),
        Grammar("INCRBY", 3, _incrby),
        Grammar("DECRBY", 3, _decrby),
        Grammar("INCRBYFLOAT", 3, _incrbyfloat),
        Grammar("APPEND", 3, _append),
        Grammar("SETRANGE", 4, _setrange),
        Grammar("GET", 2, _get),
        Grammar("MGET", -2, _mget),
        Grammar("GETRANGE", 4, _getrange),
        Grammar("SUBSTR", 4, _getrange),
        Grammar("LCS", -3, _lcs),
        Grammar("GETDEL", 2, _getdel),
        Grammar("GETEX", -2, _getex),
        Grammar("STRLEN", 2, _strlen),
        Grammar("DEL", -2, _delete),
        Grammar("UNLINK", -2, _delete),
        Grammar("DELIFEQ", 3, _delifeq),
        Grammar("DELEX", -2, _delex),
        Grammar("RENAME", 3, _rename(if_absent=False)),
        Grammar("RENAMENX", 3, _rename(if_absent=True)),
        Grammar("COPY", -3, _copy),
        Grammar("MOVE", 3, _move),
        Grammar("DUMP", 2, _dump),
        Grammar("RESTORE", -4, _restore),
        Grammar("EXISTS", -2, _exists),
        Grammar("TOUCH", -2, _exists),
        Grammar("TYPE", 2, _type),
        Grammar("EXPIRE", -3, _expire(1000, is_unix=False)),
        Grammar("PEXPIRE", -3, _expire(1, is_unix=False)),
        Grammar("EXPIREAT", -3, _expire(1000, is_unix=True)),
        Grammar("PEXPIREAT", -3, _expire(1, is_unix=True)),
        Grammar("PERSIST", 2, _persist),
        Grammar("TTL", 2, _ttl(1000, is_unix=False)),
        Grammar("PTTL", 2, _ttl(1, is_unix=False)),
        Grammar("EXPIRETIME", 2, _ttl(1000, is_unix=True)),
        Grammar("PEXPIRETIME", 2, _ttl(1, is_unix=True)),
    )
}
"""Grammars by upper-case command name."""
