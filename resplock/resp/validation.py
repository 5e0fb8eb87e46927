"""The errors for a command's invalid arguments.

Pure. Errors of resplock's own commands name the argument, the allowed values and the given value (quoted and
truncated). Redis commands use Redis's exact messages. `word` is the word of argv that was rejected.
"""

from typing import TYPE_CHECKING, override

from resplock.errors import CommandError
from resplock.resp.arguments import Argument, Conflict, Integer, OneOf, Text, join_alternatives
from resplock.resp.quoting import quote, verbatim

if TYPE_CHECKING:
    from resplock.resp.command import Command


class BindErrors:
    """Builds the errors of one command."""

    def __init__(self, command: Command) -> None:
        self._command = command

    def _error(self, text: str) -> CommandError:
        return CommandError(f"{self._command.name}: {text}")

    def too_many_arguments(self, argv: list[bytes]) -> CommandError:
        return self._command.too_many_arguments(argv)

    def bad_integer(self, argument: Integer, word: bytes, number: int | None) -> CommandError:
        return self._error(f"{argument.label} must be {argument.allowed_values}, got {quote(word)}")

    def bad_length(self, argument: Text, word: bytes) -> CommandError:
        return self._error(f"{argument.label} must be {argument.allowed_values}, got {len(word)}")

    def bad_choice(self, argument: OneOf, word: bytes) -> CommandError:
        name = argument.token or argument.name
        return self._error(f"{name} must be {argument.allowed_values}, got {quote(word)}")

    def missing_value(self, argument: Argument, label: str, word: bytes) -> CommandError:
        return self._error(f"{label} must be followed by {argument.allowed_values}")

    def too_few_items(self, argument: Argument, count: int, needed: int, got: int) -> CommandError:
        return self._error(
            f"{argument.label} {count} must be followed by {needed} arguments, got {got}"
        )

    def duplicate_item(self, argument: Argument) -> CommandError:
        if argument.parts:
            return self._error(f"{argument.label} has the same {argument.parts[0].name} twice")
        return self._error(f"the same {argument.name} is given twice")

    def exceeds_argument(
        self, argument: Integer, number: int, other: Argument, bound: int
    ) -> CommandError:
        return self._error(
            f"{argument.label} must be at most {other.label}, which is {bound}, got {number}"
        )

    def unknown_option(self, labels: list[str], word: bytes) -> CommandError:
        return self._error(f"unknown argument {quote(word)}, allowed: {join_alternatives(*labels)}")

    def duplicate_option(self, label: str, labels: list[str], word: bytes) -> CommandError:
        text = f"{label} is given twice"
        if len(labels) > 1:
            text += f"; {join_alternatives(*labels, conjunction='and')} are allowed once each"
        return self._error(text)

    def misplaced_option(self, part: Argument, whole: Argument) -> CommandError:
        return self._error(
            f"{part.label} is allowed only after {whole.token} {whole.parts[0].name}"
        )

    def conflicting_options(self, conflict: Conflict) -> CommandError:
        options = f"{conflict.first} and {conflict.second}"
        return self._error(f"{options} are mutually exclusive: {conflict.reason}")


class RedisBindErrors(BindErrors):
    """The `BindErrors` of a Redis command, with Redis's messages where they exist."""

    def _syntax_error(self, word: bytes, text: str = "") -> CommandError:
        return CommandError((text or self._command.syntax_error).format(verbatim(word)))

    @override
    def bad_integer(self, argument: Integer, word: bytes, number: int | None) -> CommandError:
        wording = argument.errors
        if number is None:
            return CommandError(wording.not_integer)
        text = wording.out_of_range or wording.not_integer
        if number < argument.minimum and wording.too_small:
            text = wording.too_small
        return CommandError(text, wording.out_of_range_code)

    @override
    def bad_choice(self, argument: OneOf, word: bytes) -> CommandError:
        return self._syntax_error(word, argument.unknown_word_error)

    @override
    def missing_value(self, argument: Argument, label: str, word: bytes) -> CommandError:
        return self._syntax_error(word)

    @override
    def unknown_option(self, labels: list[str], word: bytes) -> CommandError:
        return self._syntax_error(word)

    @override
    def duplicate_option(self, label: str, labels: list[str], word: bytes) -> CommandError:
        return self._syntax_error(word)
