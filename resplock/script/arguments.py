"""Argument checks for the built-in functions, with the error messages of Lua 5.1.

Pure. Indexes start at 0. A failed check raises BuiltinError.
"""

from typing import Final

from resplock.script.errors import BuiltinError
from resplock.script.run import Run
from resplock.script.values import Table, Value, to_integer, to_number, to_text, type_name

type Arguments = list[Value]
"""The arguments of a call. The list belongs to the callee, which may modify or return it."""


def optional_argument(arguments: Arguments, index: int) -> Value:
    """Return an argument, or nil if the call has too few."""
    return arguments[index] if index < len(arguments) else None


def type_error(arguments: Arguments, index: int, name: str, expected: str) -> BuiltinError:
    """Return the error for an argument that does not have the `expected` type."""
    got = type_name(arguments[index]) if index < len(arguments) else "no value"
    return argument_error(index, name, f"{expected} expected, got {got}")


def argument_error(index: int, name: str, text: str) -> BuiltinError:
    """Return the error for an invalid argument of the function `name`."""
    return BuiltinError(f"bad argument #{index + 1} to '{name}' ({text})".encode())


def table_argument(arguments: Arguments, name: str) -> Table:
    """Return the first argument, which must be a table."""
    table = optional_argument(arguments, 0)
    if type(table) is not Table:
        raise type_error(arguments, 0, name, "table")
    return table


def number_argument(
    arguments: Arguments, index: int, name: str, default: float | None = None
) -> float:
    """Return a number or numeric string as a number. With a `default`, the argument may be nil."""
    given = optional_argument(arguments, index)
    if given is None and default is not None:
        return default
    number = to_number(given)
    if number is None:
        raise type_error(arguments, index, name, "number")
    return number


def integer_argument(
    arguments: Arguments, index: int, name: str, default: float | None = None
) -> int:
    """Return a numeric argument, truncated toward zero as in C and clamped to +/- `_INTEGER_CLAMP`."""
    return max(
        -_INTEGER_CLAMP,
        min(_INTEGER_CLAMP, to_integer(number_argument(arguments, index, name, default))),
    )


_INTEGER_CLAMP: Final = 2**31


def string_argument(arguments: Arguments, index: int, name: str) -> bytes:
    """Return a string or number as a string."""
    text = to_text(optional_argument(arguments, index))
    if text is None:
        raise type_error(arguments, index, name, "string")
    return text


def required_argument(arguments: Arguments, name: str) -> Value:
    """Return the first argument, which may be nil but not missing."""
    if not arguments:
        raise argument_error(0, name, "value expected")
    return arguments[0]


def string_result(run: Run, text: bytes) -> list[Value]:
    """Charge for a new string, and return it as the only result."""
    run.charge_string(len(text))
    return [text]
