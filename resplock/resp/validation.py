"""Runtime support for generated binders: integer parsers and error factories.

Pure, except for a cache of parsed integers that does not affect results. Errors of resplock's own commands
name the argument, the allowed values and the given value (quoted and truncated). Redis commands use Redis's
exact messages.
"""

from collections.abc import Callable
from typing import override

from resplock import limits
from resplock.errors import CommandError
from resplock.resp.arguments import Argument, Conflict, Integer, OneOf, Text, join_alternatives
from resplock.resp.quoting import quote, verbatim

INTEGERS_CACHED_MAX = 1024
"""The maximum size of one range's integer cache. A full cache is cleared."""
INTEGER_DIGITS_MAX = 19
"""The number of digits in 2^63 - 1."""
ZERO = ord("0")


def parse_integer(raw: bytes) -> int | None:
    """Parse a decimal integer of up to 19 digits like Redis's string2ll. Return None if it is invalid."""
    digits = raw[1:] if raw.startswith(b"-") else raw
    if not digits.isdigit() or len(digits) > INTEGER_DIGITS_MAX:
        return None
    # Reject leading zeros and `-0`.
    if digits.startswith(b"0") and len(raw) > 1:
        return None
    return int(raw)


integer_caches: dict[tuple[int, int], dict[bytes, int]] = {}


def integer_cache(argument: Integer) -> dict[bytes, int]:
    """Return the cache that maps raw bytes to parsed integers for the argument's range.

    All arguments with the same range share a cache. A lookup is faster than parsing, and a million holds with
    the same TTL share one int object.
    """
    return integer_caches.setdefault((argument.minimum, argument.maximum), {})


def integer_parser(argument: Integer, errors: BindErrors) -> Callable[[bytes], int]:
    """Return a parser for an integer argument. The parser raises CommandError."""
    least, most = argument.minimum, argument.maximum
    cache = integer_cache(argument) if argument.cached else None

    def parse(raw: bytes) -> int:
        if raw.isdigit() and len(raw) < INTEGER_DIGITS_MAX and raw[0] != ZERO:
            number: int | None = int(raw)  # fast path: saves a call
        else:
            number = parse_integer(raw)
        if number is None or not least <= number <= most:
            raise errors.bad_integer(argument, raw, number)
        if cache is not None:
            if len(cache) >= INTEGERS_CACHED_MAX:
                cache.clear()
            cache[raw] = number
        return number

    return parse


def count_parser(argument: Argument, errors: BindErrors) -> Callable[[bytes], int]:
    """Return a parser for the length of a counted list."""
    count = argument.counted
    assert count is not None
    label = f"{argument.token} {count.name}".strip()
    as_integer = Integer(name=label, minimum=count.minimum, maximum=count.maximum)
    return integer_parser(as_integer, errors)


# --- errors --------------------------------------------------------------------------------------

PRINTABLE_NON_SPACE = bytes(range(0x21, 0x7F))
"""The bytes allowed in a client name: printable ASCII without the space."""

type ErrorFactory = Callable[..., CommandError]


def fixed_error(text: str) -> ErrorFactory:
    """Return a factory for an error with a fixed message."""
    return lambda: CommandError(text)


class BindErrors:
    """Builds the error factories (`ErrorFactory`) for one command. Most factories take the invalid word."""

    def __init__(self, command: str) -> None:
        self.command = command

    def make(self, text: str) -> CommandError:
        return CommandError(f"{self.command}: {text}")

    def bad_integer(self, argument: Integer, raw: bytes, number: int | None) -> CommandError:
        return self.make(f"{argument.label} must be {argument.allowed_values}, got {quote(raw)}")

    def bad_length(self, argument: Text) -> ErrorFactory:
        must = f"{argument.label} must be {argument.allowed_values}"
        return lambda raw: self.make(f"{must}, got {len(raw)}")

    def bad_choice(self, argument: OneOf) -> ErrorFactory:
        must = f"{argument.token or argument.name} must be {argument.allowed_values}"
        return lambda raw: self.make(f"{must}, got {quote(raw)}")

    def missing_value(self, argument: Argument, label: str = "") -> ErrorFactory:
        text = f"{label or argument.label} must be followed by {argument.allowed_values}"
        return lambda _: self.make(text)

    def too_few_items(self, argument: Argument, width: int) -> ErrorFactory:
        def error(number: int, remaining: int) -> CommandError:
            needs = f"{argument.label} {number} must be followed by {number * width} arguments"
            return self.make(f"{needs}, got {max(remaining, 0)}")

        return error

    def duplicate_item(self, argument: Argument) -> ErrorFactory:
        if argument.parts:
            text = f"{argument.label} has the same {argument.parts[0].name} twice"
        else:
            text = f"the same {argument.name} is given twice"
        return lambda: self.make(text)

    def exceeds_argument(self, argument: Integer, limit_argument: Argument) -> ErrorFactory:
        must = f"{argument.label} must be at most {limit_argument.label}, which is"
        return lambda number, bound: self.make(f"{must} {bound}, got {number}")

    def unknown_option(self, labels: list[str]) -> ErrorFactory:
        if not labels:
            return lambda raw: self.make(f"unknown argument {quote(raw)}")
        allowed = join_alternatives(*labels)
        return lambda raw: self.make(f"unknown argument {quote(raw)}, allowed: {allowed}")

    def duplicate_option(self, label: str, labels: list[str]) -> ErrorFactory:
        text = f"{label} is given twice"
        if len(labels) > 1:
            text += f"; {join_alternatives(*labels, conjunction='and')} are allowed once each"
        return lambda _: self.make(text)

    def misplaced_option(self, part: Argument, whole: Argument) -> ErrorFactory:
        text = f"{part.label} is allowed only after {whole.token} {whole.parts[0].name}"
        return lambda: self.make(text)

    def conflicting_options(self, conflict: Conflict) -> ErrorFactory:
        text = f"{conflict.first} and {conflict.second} are mutually exclusive: {conflict.reason}"
        return lambda: self.make(text)


class RedisBindErrors(BindErrors):
    """The `BindErrors` of a Redis command, with Redis's messages where they exist.

    syntax_error: the message for an unexpected word, with `{}` for that word.
    """

    def __init__(self, command: str, syntax_error: str) -> None:
        super().__init__(command)
        self._syntax_error = _word_error(syntax_error)

    @override
    def bad_integer(self, argument: Integer, raw: bytes, number: int | None) -> CommandError:
        wording = argument.errors
        if number is None or not -limits.INTEGER_MAX - 1 <= number <= limits.INTEGER_MAX:
            return CommandError(wording.not_integer)
        text = wording.out_of_range or wording.not_integer
        if number < argument.minimum and wording.too_small:
            text = wording.too_small
        return CommandError(text, wording.out_of_range_code)

    @override
    def bad_choice(self, argument: OneOf) -> ErrorFactory:
        return (
            _word_error(argument.unknown_word_error)
            if argument.unknown_word_error
            else self._syntax_error
        )

    @override
    def missing_value(self, argument: Argument, label: str = "") -> ErrorFactory:
        return self._syntax_error

    @override
    def unknown_option(self, labels: list[str]) -> ErrorFactory:
        return self._syntax_error

    @override
    def duplicate_option(self, label: str, labels: list[str]) -> ErrorFactory:
        return self._syntax_error


def _word_error(text: str) -> ErrorFactory:
    return lambda raw: CommandError(text.format(verbatim(raw)))
