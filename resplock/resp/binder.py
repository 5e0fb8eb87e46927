"""Build binders: functions that validate a command's argv and return an Operation, a Query or a LocalCall.

Pure. On first use, a declaration is translated into a tree of `readers`, which the compiled build runs
without interpreting anything. The tree of `LOCK.RELEASE key owner [VERSION version]` is:

    InOrder
        TextReader             key
        TextReader             owner
        Options
            Option             VERSION
                IntegerReader  version

An operation's slots are its fields, followed by those of any nested struct. A LocalCall has a slot for each
argument.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from resplock.operations import Operation, Query
from resplock.resp import readers
from resplock.resp.arguments import (
    Argument,
    Block,
    Integer,
    Key,
    OneOf,
    PureToken,
    Text,
    is_option,
    join_alternatives,
    min_words,
    min_words_if_present,
)
from resplock.resp.local_call import LocalCall
from resplock.resp.readers import Option, Reader, Scalar
from resplock.resp.validation import BindErrors, RedisBindErrors

if TYPE_CHECKING:
    from resplock.resp.command import Command

type BoundCommand = Operation | Query | LocalCall
type Binder = Callable[[list[bytes], int], BoundCommand]


def field_default(struct_type: type[Any], argument: Argument) -> object:
    """Return the value of an omitted argument, which is the default of its field in `struct_type`."""
    default = _defaults(struct_type)[argument.field_name]
    assert default is not msgspec.NODEFAULT, (
        f"{struct_type.__name__}.{argument.field_name} has no default"
    )
    return default


def build_binder(command: Command) -> Binder:
    """Return a command's binder."""
    return _Builder(command).build().bind


class _Builder:
    """Builds the readers of one command."""

    def __init__(self, command: Command) -> None:
        self._command = command
        self._errors = BindErrors(command) if command.is_native else RedisBindErrors(command)
        self._arguments = {each.field_name: each for each in _valued_arguments(command.arguments)}
        self._bits: dict[str, int] = {}
        """The bit of each option, by label."""
        self._defaults = self._initial_values()
        self._slots = list(self._defaults)
        """The field name of each slot."""
        self._nested: readers.NestedStruct | None = None
        if (nested := command.nested) is not None:
            defaults = _defaults(nested.fullest_type) | nested.always
            start, field = len(self._slots), self._slots.index(nested.field)
            self._nested = readers.NestedStruct(
                self._errors, nested, start, field, [*defaults.values()]
            )
            self._slots += defaults

    def _initial_values(self) -> dict[str, Any]:
        if self._command.binds_to is not None:
            return _defaults(self._command.binds_to)
        return {
            name: ()
            if each.multiple or each.counted
            else False
            if isinstance(each, PureToken)
            else None
            for name, each in self._arguments.items()
        }

    def build(self) -> readers.CommandReader:
        arguments = self._sequence(self._command.arguments, is_last=True)
        for conflict in self._command.conflicts:
            assert self._nested is not None, "only options of a nested struct can conflict"
            bits = self._bits[conflict.first] | self._bits[conflict.second]
            self._nested.conflicts.append((bits, conflict))
        return readers.CommandReader(self._command, arguments, self._defaults, self._nested)

    def _sequence(self, arguments: tuple[Argument, ...], *, is_last: bool) -> Reader:
        """Return the reader of the positional arguments and then the options. is_last: nothing may follow."""
        positional = [each for each in arguments if not is_option(each)]
        options = [each for each in arguments if is_option(each)]
        steps = []
        for number, argument in enumerate(positional, 1):
            words_after = sum(map(min_words, positional[number:]))
            ends_command = is_last and not options and number == len(positional)
            step = self._value(argument, words_after, is_last=ends_command)
            if argument.optional:
                step = readers.ByWordsLeft(words_after, step, readers.InOrder([]))
            steps.append(step)
        if options:
            steps.append(self._options(options, is_last=is_last))
        return readers.InOrder(steps)

    def _options(self, arguments: list[Argument], *, is_last: bool) -> Reader:
        labels = [label for each in arguments for label in _labels(each)]
        # A keyword that is valid only inside another option gets an error that names that option.
        blocks = [each for each in arguments if isinstance(each, Block) and each.token]
        misplaced = [(part, each) for each in blocks for part in each.parts if part.token]
        keywords = frozenset(map(str.encode, labels + [part.token for part, _ in misplaced]))
        options = [
            each for argument in arguments for each in self._option(argument, labels, keywords)
        ]
        options += [
            Option(self._errors, part, part.token, readers.Misplaced(self._errors, part, whole))
            for part, whole in misplaced
        ]
        assert len(options) == len(keywords), "each keyword has one meaning"
        return readers.Options(self._errors, options, labels, is_last=is_last)

    def _option(
        self, argument: Argument, labels: list[str], keywords: frozenset[bytes]
    ) -> Iterator[Option]:
        """Yield an `Option` for each keyword that can start the argument. keywords: those of all options."""
        value = self._value(argument, 0, is_last=False)
        if isinstance(value, readers.RemainingItems):
            value.keywords = keywords
        if self._nested is not None and self._is_nested(argument):
            value = readers.NestedValue(self._nested, value)
        if not argument.token:
            words_min = -1  # as in SHUTDOWN [NOSAVE | SAVE]
        elif isinstance(argument, OneOf) or argument.counted:
            words_min = 1  # these report their other missing words themselves
        else:
            words_min = min_words_if_present(argument) - 1
        # A repeatable choice allows each of its alternatives once.
        bit = (
            0
            if argument.multiple and isinstance(argument, OneOf)
            else self._new_bit(argument.label)
        )
        label = join_alternatives(*_labels(argument))
        for keyword in _labels(argument):
            yield Option(self._errors, argument, keyword, value, words_min, bit, label, labels)

    def _alternatives(self, argument: OneOf) -> Reader:
        labels = [f"{argument.token} {part.token}".strip() for part in argument.arguments]
        options = []
        for part, label in zip(argument.arguments, labels, strict=True):
            bit = self._new_bit(label) if argument.multiple else 0
            value = self._scalar(part, self._slot(part))
            options.append(Option(self._errors, part, part.token, value, 1, bit, label, labels))
        return readers.Alternatives(self._errors, argument, options)

    def _value(self, argument: Argument, words_after: int, *, is_last: bool) -> Reader:
        """Return the reader of an argument's words after any token. At least `words_after` words follow."""
        if isinstance(argument, OneOf) and not argument.is_keyword_choice:
            if all(each.token for each in argument.arguments):
                return self._alternatives(argument)
            # CLIENT KILL: one word is the first alternative, and more are the second.
            single, options = argument.arguments
            more = self._sequence(options.parts, is_last=True)
            return readers.ByWordsLeft(1, more, self._scalar(single, self._slot(single)))
        if not _has_value(argument):
            return self._sequence(argument.parts, is_last=is_last)
        slot = self._slot(argument)
        if isinstance(argument, PureToken):
            return readers.Flag(slot)
        if not argument.counted and not argument.multiple:
            return self._scalar(argument, slot)
        parts = [self._scalar(each, slot) for each in argument.parts or (argument,)]
        if argument.counted:
            return readers.CountedItems(slot, self._errors, argument, parts, words_after)
        return readers.RemainingItems(slot, self._errors, argument, parts)

    def _scalar(self, argument: Argument, slot: int) -> Scalar:
        if isinstance(argument, Integer):
            other = self._arguments[argument.bounded_by] if argument.bounded_by else None
            bound = None if other is None else (other, self._slot(other))
            return readers.IntegerReader(slot, self._errors, argument, bound)
        if isinstance(argument, OneOf):
            return readers.KeywordChoice(slot, self._errors, argument)
        assert isinstance(argument, Text), argument
        is_lock_name = isinstance(argument, Key) and self._command.binds_to is not None
        return readers.TextReader(slot, self._errors, argument, is_lock_name=is_lock_name)

    def _slot(self, argument: Argument) -> int:
        is_one_key = isinstance(argument, Key) and not (argument.counted or argument.multiple)
        is_name = is_one_key and self._command.binds_to is not None
        return self._slots.index("name" if is_name else argument.field_name)

    def _is_nested(self, argument: Argument) -> bool:
        slots = map(self._slot, _valued_arguments((argument,)))
        return any(slot >= len(self._defaults) for slot in slots)

    def _new_bit(self, label: str) -> int:
        assert label not in self._bits, label
        return self._bits.setdefault(label, 1 << len(self._bits))


def _defaults(struct_type: type[Any]) -> dict[str, Any]:
    """Return the default of each field of a struct, in order; `msgspec.NODEFAULT` if it has none."""
    return {each.name: each.default for each in msgspec.structs.fields(struct_type)}


def _has_value(argument: Argument) -> bool:
    """Return whether the argument binds to a single value, rather than to one value per part."""
    if isinstance(argument, OneOf):
        return argument.is_keyword_choice
    return not isinstance(argument, Block) or argument.multiple or argument.counted is not None


def _valued_arguments(arguments: tuple[Argument, ...]) -> Iterator[Argument]:
    """Yield the arguments that bind to a value, in order."""
    for argument in arguments:
        if _has_value(argument):
            yield argument
        else:
            yield from _valued_arguments(argument.parts)


def _labels(argument: Argument) -> list[str]:
    """Return the keywords that can introduce an option."""
    return [argument.token] if argument.token else [part.token for part in argument.parts]
