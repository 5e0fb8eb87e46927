"""The argument types that command declarations use.

Pure data. Arity, syntax, validation, key positions, COMMAND DOCS and the command reference are all derived
from these types (see `command.py`, `binder.py`, `introspection.py` and `reference.py`).

An argument without a token (a leading keyword) is positional. An optional argument with a token, such as
`[TTL ms]`, is an option, and can appear anywhere after the positional arguments. A word is one element of
argv.
"""

from typing import override

import msgspec

from resplock import limits


class ListLength(msgspec.Struct, frozen=True):
    """The allowed length of a counted list: a list preceded by its number of items, as with `numkeys`.

    name: the name of the count in the syntax line.
    """

    minimum: int
    maximum: int
    name: str = "n"


class Argument(msgspec.Struct, frozen=True):
    """The base class of all argument types.

    A declaration sets only the fields that its page does not supply; `syntax_parser.py` fills in the rest.

        summary      a one-sentence description
        name         the name in the syntax line: `key`, or `ms` in `TTL ms`
        field        the name of the value in the Operation or in `LocalCall.values` (default: derived from
                     `name`)
        token        the keyword that introduces the argument
        multiple     whether the argument can be repeated, as in `section [section ...]`, along with any token
        counted      the allowed length, if the argument is a list preceded by its length: `META n k v ...`
        unique       whether duplicate items (for pairs, duplicate first elements) are rejected
        absent       the documented default, if the field's default value does not explain it
        error_label  the name in error messages, if it is neither the token nor the name
    """

    summary: str = ""
    name: str = ""
    token: str = ""
    field: str = ""
    optional: bool = False
    multiple: bool = False
    counted: ListLength | None = None
    unique: bool = False
    absent: str = ""
    error_label: str = ""

    @property
    def label(self) -> str:
        """The argument's name in error messages."""
        return self.error_label or self.token or self.name

    @property
    def field_name(self) -> str:
        """The field name under which the argument's value is stored."""
        return self.field or self.name.replace("-", "_")

    @property
    def allowed_values(self) -> str:
        """A description of the allowed values for error messages, such as "an integer from 0 to 15"."""
        raise NotImplementedError

    @property
    def parts(self) -> tuple[Argument, ...]:
        """The nested arguments of a `OneOf` or a `Block`."""
        return ()


class Text(Argument, frozen=True, kw_only=True):
    """A byte string of `minimum` to `maximum` bytes.

    If `unprintable_error` is set, bytes outside `!` to `~` are rejected with that error message.
    """

    minimum: int = 0
    maximum: int = limits.ARGUMENT_BYTES_MAX
    unprintable_error: str = ""

    @property
    @override
    def allowed_values(self) -> str:
        return f"{self.minimum} to {self.maximum} bytes"


class Key(Text, frozen=True, kw_only=True):
    """A key. In an Operation, it becomes a lock name: the database prefix plus the key.

    key_flags: the Redis key flags (such as "RO access"), which override the command's `key_flags`.
    """

    minimum: int = 1
    maximum: int = limits.KEY_BYTES_MAX
    key_flags: str = ""


class Pattern(Text, frozen=True, kw_only=True):
    """A glob pattern. See `resplock.keys.glob`."""

    minimum: int = 1
    maximum: int = limits.PATTERN_BYTES_MAX


class IntegerErrors(msgspec.Struct, frozen=True):
    """Redis's error messages for an invalid integer, which clients may match on.

    Most Redis commands use `not_integer` for every error. `out_of_range` and `too_small` override it for a
    well-formed integer outside the range.
    """

    not_integer: str = "value is not an integer or out of range"
    out_of_range: str = ""
    too_small: str = ""
    out_of_range_code: str = "ERR"


class Integer(Argument, frozen=True, kw_only=True):
    """A decimal integer from `minimum` to `maximum`, without a plus sign, spaces or leading zeros.

    bounded_by: the field name of an earlier argument that this one must not exceed.
    errors: the error messages for Redis commands. resplock's own commands report the range instead.
    """

    minimum: int = 0
    maximum: int = limits.INTEGER_MAX
    unit: str = ""
    note: str = ""
    unix_time: bool = False
    bounded_by: str = ""
    errors: IntegerErrors = IntegerErrors()

    @property
    @override
    def allowed_values(self) -> str:
        text = f"an integer from {self.minimum} to {self.maximum}"
        if self.unit:
            text += f" {self.unit}"
        return f"{text} ({self.note})" if self.note else text


ANY_INTEGER = Integer(minimum=-limits.INTEGER_MAX - 1)
"""Any signed 64-bit integer."""


class Decimal(Argument, frozen=True, kw_only=True):
    """A decimal number. Only for commands that have a hand-written `Grammar`; binders cannot parse it."""

    @property
    @override
    def allowed_values(self) -> str:
        return "a decimal number"


class PureToken(Argument, frozen=True, kw_only=True):
    """A keyword without a value, such as WAITERS. It binds to True if present, under the keyword's name."""

    @property
    @override
    def allowed_values(self) -> str:
        return self.token


class OneOf(Argument, frozen=True, kw_only=True):
    """Exactly one of several alternatives.

    If all alternatives are keywords (`RELEASE | KEEP`), the value is the chosen keyword as an upper-case str
    or, if `flag` is set, whether the keyword equals `flag`. Otherwise, the chosen alternative binds its value
    under its own name.

    `unknown_word_error` is Redis's error for any other word, with `{}` for that word. The default is a syntax
    error.
    """

    arguments: tuple[Argument, ...] = ()
    flag: str = ""
    unknown_word_error: str = ""

    @property
    @override
    def parts(self) -> tuple[Argument, ...]:
        return self.arguments

    @property
    @override
    def allowed_values(self) -> str:
        return join_alternatives(*(part.label for part in self.arguments))

    @property
    def is_keyword_choice(self) -> bool:
        """Whether all alternatives are plain keywords."""
        return all(isinstance(part, PureToken) for part in self.arguments)


class Block(Argument, frozen=True, kw_only=True):
    """A sequence of arguments that belong together.

    If the block is counted or repeated, its value is a tuple of tuples.
    """

    arguments: tuple[Argument, ...] = ()

    @property
    @override
    def parts(self) -> tuple[Argument, ...]:
        return self.arguments

    @property
    @override
    def allowed_values(self) -> str:
        inner = " ".join(format_syntax(part) for part in self.arguments)
        if self.counted is None:
            return inner
        count = self.counted
        return f"a count from {count.minimum} to {count.maximum}, then {inner} repeated that many times"


class Conflict(msgspec.Struct, frozen=True):
    """Two mutually exclusive options, identified by their labels, and the reason for the conflict."""

    first: str
    second: str
    reason: str


def join_alternatives(*alternatives: str, conjunction: str = "or") -> str:
    """Join the alternatives into a phrase: `A`, `A or B`, or `A, B or C`."""
    if len(alternatives) < 2:
        return "".join(alternatives)
    return f"{', '.join(alternatives[:-1])} {conjunction} {alternatives[-1]}"


def is_option(argument: Argument) -> bool:
    """Return whether the argument is an option: optional, and identified by a token, not by position."""
    return argument.optional and starts_with_token(argument)


def starts_with_token(argument: Argument) -> bool:
    """Return whether the argument always starts with a keyword."""
    if argument.token:
        return True
    return isinstance(argument, OneOf) and all(map(starts_with_token, argument.arguments))


def min_words(argument: Argument) -> int:
    """Return the minimum number of words that the argument consumes; 0 if it is optional."""
    if argument.optional:
        return 0
    return min_words_if_present(argument)


def min_words_if_present(argument: Argument) -> int:
    """Return the minimum number of words that the argument consumes when it is present."""
    token = 1 if argument.token else 0
    if isinstance(argument, PureToken):
        return 1
    if isinstance(argument, OneOf):
        return token + min(map(min_words_if_present, argument.arguments))
    inner = max(sum(map(min_words, argument.parts)), 1)
    if argument.counted:
        return token + 1 + argument.counted.minimum * inner
    return token + inner


def has_fixed_size(argument: Argument) -> bool:
    """Return whether the argument always consumes the same number of words."""
    if argument.optional or argument.multiple or argument.counted:
        return False
    sizes = set(map(min_words_if_present, argument.parts))
    return all(map(has_fixed_size, argument.parts)) and (
        isinstance(argument, Block) or len(sizes) < 2
    )


def format_syntax(argument: Argument) -> str:
    """Format the argument as in the Redis manual, such as `[TTL ms]` or `<RELEASE | KEEP>`."""
    parts = list(map(format_syntax, argument.parts))
    if isinstance(argument, PureToken):
        text = argument.token
    elif isinstance(argument, OneOf):
        text = " | ".join(parts)
        if argument.token or not argument.optional:
            text = f"<{text}>"
    else:
        text = " ".join(parts) or argument.name
    if argument.counted:
        text = f"{argument.counted.name} {text} [{text} ...]"
    elif argument.multiple and not argument.token:
        text = f"{text} [{text} ...]"
    if argument.token and not isinstance(argument, PureToken):
        text = f"{argument.token} {text}"
        if argument.multiple:
            text = f"{text} [{repeated_part(argument, text)} ...]"
    return f"[{text}]" if argument.optional else text


def repeated_part(argument: Argument, text: str) -> str:
    """Return the part of `text` that repeats: all of it for a `OneOf`, otherwise without the token."""
    return text if isinstance(argument, OneOf) else text.removeprefix(argument.token + " ")
