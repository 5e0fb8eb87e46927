"""Readers, which validate the words of a command and store their values. `binder` builds them.

Pure. Each kind of argument has a reader, and a command's readers form a tree like its syntax line. A reader
copies what it needs from its `Argument`, whose fields are slow to read in the compiled build.

Each value has a *slot*: its index in `Call.values`. Every `read` and `parse` raises CommandError.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, final, override

from resplock.compiled import mypyc_attr
from resplock.errors import CommandError
from resplock.integers import parse_integer
from resplock.resp.arguments import Argument, Conflict, Integer, OneOf, Text
from resplock.resp.local_call import LocalCall
from resplock.resp.validation import BindErrors
from resplock.types import DB_PREFIXES

if TYPE_CHECKING:
    from resplock.resp.command import Command, NestedOptions

_PRINTABLE_NON_SPACE: Final = bytes(range(0x21, 0x7F))


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class Call:
    """A command while it is read."""

    __slots__ = ("argv", "at", "db", "seen", "values")

    def __init__(self, argv: list[bytes], db: int, at: int, values: list[Any]) -> None:
        self.argv: Final = argv
        self.db: Final = db
        self.at = at
        """The index of the next word."""
        self.values: Final = values
        self.seen = 0
        """The `Option.bit` of each option so far."""

    @property
    def words_left(self) -> int:
        """The number of unread words."""
        return len(self.argv) - self.at

    def take(self) -> bytes:
        """Consume the next word."""
        self.at += 1
        return self.argv[self.at - 1]


class Reader(ABC):
    """Reads one argument."""

    @abstractmethod
    def read(self, call: Call) -> None:
        """Consume the argument's words, after any token, and store its values."""


# --- single words --------------------------------------------------------------------------------


class Scalar(Reader):
    """Reads an argument of one word."""

    def __init__(self, slot: int, errors: BindErrors) -> None:
        self._slot: Final = slot
        self._errors: Final = errors

    @abstractmethod
    def parse(self, word: bytes, call: Call) -> object:
        """Return the value of a word."""

    @override
    def read(self, call: Call) -> None:
        call.values[self._slot] = self.parse(call.take(), call)


@final
class TextReader(Scalar):
    """is_lock_name: whether the value is a key with its database prefix."""

    def __init__(
        self, slot: int, errors: BindErrors, argument: Text, *, is_lock_name: bool
    ) -> None:
        super().__init__(slot, errors)
        self._argument = argument
        self._minimum, self._maximum = argument.minimum, argument.maximum
        self._must_be_printable = bool(argument.unprintable_error)
        self._is_lock_name = is_lock_name

    @override
    def parse(self, word: bytes, call: Call) -> object:
        if not self._minimum <= len(word) <= self._maximum:
            raise self._errors.bad_length(self._argument, word)
        if self._must_be_printable and word.translate(None, _PRINTABLE_NON_SPACE):
            raise CommandError(self._argument.unprintable_error)
        return DB_PREFIXES[call.db] + word if self._is_lock_name else word


@final
class IntegerReader(Scalar):
    """bound: the earlier argument that this one must not exceed, and its slot."""

    def __init__(
        self,
        slot: int,
        errors: BindErrors,
        argument: Integer,
        bound: tuple[Argument, int] | None = None,
    ) -> None:
        super().__init__(slot, errors)
        self._argument, self._bound = argument, bound
        self._minimum, self._maximum = argument.minimum, argument.maximum

    @override
    def parse(self, word: bytes, call: Call) -> int:
        number = parse_integer(word)
        if number is None or not self._minimum <= number <= self._maximum:
            raise self._errors.bad_integer(self._argument, word, number)
        if self._bound is not None:
            other, slot = self._bound
            if number > call.values[slot]:
                raise self._errors.exceeds_argument(
                    self._argument, number, other, call.values[slot]
                )
        return number


@final
class KeywordChoice(Scalar):
    """Reads one of several keywords, such as `<RELEASE | KEEP>`."""

    def __init__(self, slot: int, errors: BindErrors, argument: OneOf) -> None:
        super().__init__(slot, errors)
        self._argument = argument
        self._values: dict[bytes, object] = {
            part.token.encode(): part.token == argument.flag if argument.flag else part.token
            for part in argument.arguments
        }

    @override
    def parse(self, word: bytes, call: Call) -> object:
        value = self._values.get(word.upper())
        if value is None:
            raise self._errors.bad_choice(self._argument, word)
        return value


@final
class Flag(Reader):
    """Records an option that has no value."""

    def __init__(self, slot: int) -> None:
        self._slot = slot

    @override
    def read(self, call: Call) -> None:
        call.values[self._slot] = True


# --- lists ---------------------------------------------------------------------------------------


class Items(Reader):
    """Reads a list into a tuple. An item is a value, or a tuple if `parts` has several readers."""

    def __init__(
        self, slot: int, errors: BindErrors, argument: Argument, parts: list[Scalar]
    ) -> None:
        self._slot: Final = slot
        self._errors: Final = errors
        self._argument: Final = argument
        self._parts: Final = parts

    def _read_items(self, call: Call, count: int) -> list[Any]:
        parts = self._parts
        items: list[Any] = []
        for _ in range(count):
            if len(parts) == 1:
                items.append(parts[0].parse(call.take(), call))
            else:
                items.append(tuple([part.parse(call.take(), call) for part in parts]))
        call.values[self._slot] = tuple(items)
        return items


@final
class RemainingItems(Items):
    """Reads items up to the end of the command, or up to one of the `keywords` of other options."""

    def __init__(
        self, slot: int, errors: BindErrors, argument: Argument, parts: list[Scalar]
    ) -> None:
        super().__init__(slot, errors, argument, parts)
        self.keywords: frozenset[bytes] = frozenset()

    @override
    def read(self, call: Call) -> None:
        argv, end = call.argv, call.at
        while end < len(argv) and not (self.keywords and argv[end].upper() in self.keywords):
            end += 1
        if end == call.at:
            raise self._errors.missing_value(self._argument, self._argument.label, argv[end - 1])
        if (end - call.at) % len(self._parts):
            raise self._errors.too_many_arguments(argv)
        self._read_items(call, (end - call.at) // len(self._parts))


@final
class CountedItems(Items):
    """Reads a count and that many items. At least `words_after` words must follow them."""

    def __init__(
        self,
        slot: int,
        errors: BindErrors,
        argument: Argument,
        parts: list[Scalar],
        words_after: int,
    ) -> None:
        super().__init__(slot, errors, argument, parts)
        length = argument.counted
        assert length is not None
        name = f"{argument.token} {length.name}".strip()
        self._count = IntegerReader(
            slot, errors, Integer(name=name, minimum=length.minimum, maximum=length.maximum)
        )
        self._words_after = words_after

    @override
    def read(self, call: Call) -> None:
        count, width = self._count.parse(call.take(), call), len(self._parts)
        available = max(call.words_left - self._words_after, 0)
        if count * width > available:
            raise self._errors.too_few_items(self._argument, count, count * width, available)
        items = self._read_items(call, count)
        if (
            self._argument.unique
            and len({item[0] if width > 1 else item for item in items}) < count
        ):
            raise self._errors.duplicate_item(self._argument)


# --- combinations --------------------------------------------------------------------------------


@final
class InOrder(Reader):
    """Reads several arguments."""

    def __init__(self, readers: list[Reader]) -> None:
        self._readers: Final = readers

    @override
    def read(self, call: Call) -> None:
        for reader in self._readers:
            reader.read(call)


@final
class ByWordsLeft(Reader):
    """Uses the reader `more` if over `count` words are left, and otherwise `fewer`."""

    def __init__(self, count: int, more: Reader, fewer: Reader) -> None:
        self._count, self._more, self._fewer = count, more, fewer

    @override
    def read(self, call: Call) -> None:
        (self._more if call.words_left > self._count else self._fewer).read(call)


@final
class Misplaced(Reader):
    """Rejects a keyword that is valid only inside another option."""

    def __init__(self, errors: BindErrors, part: Argument, whole: Argument) -> None:
        self._errors, self._part, self._whole = errors, part, whole

    @override
    def read(self, call: Call) -> None:
        raise self._errors.misplaced_option(self._part, self._whole)


@final
class Option(Reader):
    """An argument that starts with a keyword.

    words_min: the number of words that must follow the keyword; -1 if the keyword is also the value.
    bit: identifies the option in `Call.seen`; 0 if it may be repeated.
    label, labels: the names of this option and of all in its place, for errors.
    """

    def __init__(
        self,
        errors: BindErrors,
        argument: Argument,
        keyword: str,
        value: Reader,
        words_min: int = 0,
        bit: int = 0,
        label: str = "",
        labels: Sequence[str] = (),
    ) -> None:
        self.keyword: Final = keyword.encode()
        self._errors, self._argument, self._label, self._labels = errors, argument, label, [*labels]
        self._bit, self._words_min = bit, words_min
        self._value: Final = value

    @override
    def read(self, call: Call) -> None:
        if call.seen & self._bit:
            raise self._errors.duplicate_option(self._label, self._labels, call.argv[call.at - 1])
        call.seen |= self._bit
        if call.words_left < self._words_min:
            raise self._errors.missing_value(self._argument, self._label, call.argv[call.at - 1])
        if self._words_min < 0:
            call.at -= 1
        self._value.read(call)


def _find(options: list[Option], word: bytes) -> Option | None:
    """Return the option for a word in any case. A few comparisons cost less than hashing the word."""
    for option in options:
        if option.keyword == word:
            return option
    upper = word.upper()
    return None if upper == word else _find(options, upper)


@final
class Options(Reader):
    """Reads options in any order. is_last: whether another word is an error, and not the next argument."""

    def __init__(
        self, errors: BindErrors, options: list[Option], labels: list[str], *, is_last: bool
    ) -> None:
        self._errors, self._labels, self._is_last = errors, labels, is_last
        self._options: Final = options

    @override
    def read(self, call: Call) -> None:
        while call.words_left > 0:
            option = _find(self._options, call.argv[call.at])
            if option is None:
                if self._is_last:
                    raise self._errors.unknown_option(self._labels, call.argv[call.at])
                return
            call.at += 1
            option.read(call)


@final
class Alternatives(Reader):
    """Reads exactly one of several options, such as `<BEFORE time | AFTER time>`."""

    def __init__(self, errors: BindErrors, argument: OneOf, options: list[Option]) -> None:
        self._errors, self._argument, self._options = errors, argument, options

    @override
    def read(self, call: Call) -> None:
        word = call.take()
        option = _find(self._options, word)
        if option is None:
            raise self._errors.bad_choice(self._argument, word)
        option.read(call)


# --- whole commands ------------------------------------------------------------------------------


@final
class NestedStruct:
    """Builds the struct of a command's `NestedOptions`, whose slots follow those of the operation.

    These slots are added by the first nested option, so they cost nothing if none is given.

    start: the first of them. field: the slot that receives the struct.
    defaults: their values if no option is given.
    """

    def __init__(
        self,
        errors: BindErrors,
        declaration: NestedOptions,
        start: int,
        field: int,
        defaults: list[Any],
    ) -> None:
        self.conflicts: Final[list[tuple[int, Conflict]]] = []
        """The mutually exclusive options, after their bits."""
        self._errors, self._start, self._field, self._defaults = errors, start, field, defaults
        self._type, self._extended = declaration.struct_type, declaration.extended
        self._size = len(self._type.__struct_fields__)
        self._is_optional = not declaration.always

    def add_slots(self, values: list[Any]) -> None:
        """Add the struct's slots, unless `values` has them."""
        if len(values) == self._start:
            values.extend(self._defaults)

    def build(self, call: Call, operation: Callable[..., Any]) -> Any:
        """Return the operation with its nested struct. Raises CommandError."""
        values = call.values
        if self._is_optional and len(values) == self._start:
            return operation(*values)
        for bits, conflict in self.conflicts:
            if call.seen & bits == bits:
                raise self._errors.conflicting_options(conflict)
        self.add_slots(values)
        fields, size = values[self._start :], self._size
        if self._extended is not None and fields[size:] != self._defaults[size:]:
            struct_type, operation = self._extended
            values[self._field] = struct_type(*fields)
        # Options that only repeat their defaults bind as if they were absent.
        elif not self._is_optional or fields != self._defaults:
            values[self._field] = self._type(*fields[:size])
        return operation(*values[: self._start])


@final
class NestedValue(Reader):
    """Reads an option that belongs to a nested struct."""

    def __init__(self, struct: NestedStruct, value: Reader) -> None:
        self._struct, self._value = struct, value

    @override
    def read(self, call: Call) -> None:
        self._struct.add_slots(call.values)
        self._value.read(call)


@final
class CommandReader:
    """Binds a command. defaults: the field name and initial value of each slot."""

    def __init__(
        self,
        command: Command,
        arguments: Reader,
        defaults: dict[str, Any],
        nested: NestedStruct | None,
    ) -> None:
        self._command, self._arguments, self._nested = command, arguments, nested
        self._argc_min, self._is_exact = command.min_argc, command.arity > 0
        self._start = len(command.words)
        self._fields, self._defaults = list(defaults), list(defaults.values())
        self._operation: Callable[..., Any] | None = command.binds_to
        self._db_slot = self._fields.index("db") if command.binds_to and "db" in defaults else -1

    def bind(self, argv: list[bytes], db: int) -> Any:
        """Return an Operation, a Query or a LocalCall. Raises CommandError."""
        if len(argv) < self._argc_min or (self._is_exact and len(argv) > self._argc_min):
            raise self._command.wrong_arity()
        call = Call(argv, db, self._start, self._defaults.copy())
        self._arguments.read(call)
        if call.words_left:
            raise self._command.too_many_arguments(argv)
        operation = self._operation
        if operation is None:
            return LocalCall(self._command, dict(zip(self._fields, call.values, strict=True)), argv)
        if self._db_slot >= 0:
            call.values[self._db_slot] = db
        return (
            operation(*call.values) if self._nested is None else self._nested.build(call, operation)
        )
