"""`string.format`, which follows C's `printf`.

Pure. Where C leaves a result open, such as for a number that does not fit into an integer, it is that of
Redis on x86-64 with glibc. A NaN is always written without a sign. Lua 5.1 manual, section 5.4.
"""

import math
import re
from typing import Final, NamedTuple

from resplock import limits
from resplock.script.arguments import Arguments, argument_error, number_argument, string_argument
from resplock.script.errors import BuiltinError
from resplock.script.run import Run
from resplock.script.values import Function, Value, to_integer

_SPECIFICATION: Final = re.compile(rb"([-+ #0]{0,6})([0-9]{0,2})(?:\.([0-9]{0,2}))?(.?)", re.DOTALL)
_FLAGS_MAX: Final = 5
_UNFORMATTED_BYTES_MIN: Final = 100
"""Without a precision, `%s` copies a string this long as it is, including its zero bytes."""
_INTEGER_FORMATS: Final = {
    b"d": b"%d",
    b"i": b"%d",
    b"u": b"%d",
    b"o": b"%o",
    b"x": b"%x",
    b"X": b"%X",
}
_FLOAT_CONVERSIONS: Final = (b"e", b"E", b"f", b"g", b"G")

_PERCENT_STEPS: Final = 3
_ITEM_STEPS: Final = 14
_DIGITS_PER_STEP: Final = 2
_QUOTED_BYTES_PER_STEP: Final = 8


class _Item(NamedTuple):
    """A conversion specification, such as `%-8.3f`."""

    flags: bytes
    width: int
    precision: int | None
    conversion: bytes


def _format(run: Run, arguments: Arguments) -> list[Value]:
    template = string_argument(arguments, 0, "format")
    run.spend(_PERCENT_STEPS + len(template) // limits.SCRIPT_BYTES_PER_STEP)
    pieces: list[bytes] = []
    size = position = index = 0
    while (percent := template.find(b"%", position)) >= 0:
        run.spend(_PERCENT_STEPS)
        literal = template[position:percent]
        if template.startswith(b"%", percent + 1):
            piece, position = b"%", percent + 2
        else:
            index += 1
            if index >= len(arguments):
                raise argument_error(index, "format", "no value")
            item, position = _parse_item(template, percent + 1)
            piece = _convert(run, item, arguments, index)
        pieces += literal, piece
        size += len(literal) + len(piece)
        run.check_string(size)
    pieces.append(template[position:])
    run.charge_string(size + len(pieces[-1]))
    return [b"".join(pieces)]


def _parse_item(template: bytes, start: int) -> tuple[_Item, int]:
    """Parse the specification at `start`, just after the `%`. Return it and its end."""
    found = _SPECIFICATION.match(template, start)
    assert found is not None
    flags, width, precision, conversion = found.groups()
    # The pattern reads one flag more than Lua allows, so that the excess is detected here.
    if len(flags) > _FLAGS_MAX:
        raise BuiltinError(b"invalid format (repeated flags)")
    if conversion.isdigit():
        raise BuiltinError(b"invalid format (width or precision too long)")
    digits = None if precision is None else int(precision or 0)
    return _Item(flags, int(width or 0), digits, conversion), found.end()


def _convert(run: Run, item: _Item, arguments: Arguments, index: int) -> bytes:
    run.spend(_ITEM_STEPS)
    conversion = item.conversion
    if conversion == b"s":
        text = string_argument(arguments, index, "format")
        if item.precision is None and len(text) >= _UNFORMATTED_BYTES_MIN:
            return text
        # Lua passes the text to C's `sprintf`, and a C string ends at its first NUL.
        return _pad(item, text[: item.precision].partition(b"\0")[0])
    if conversion in _INTEGER_FORMATS:
        return _integer(item, number_argument(arguments, index, "format"))
    if conversion in _FLOAT_CONVERSIONS:
        return _float(run, item, number_argument(arguments, index, "format"))
    if conversion == b"q":
        return _quote(run, string_argument(arguments, index, "format"))
    if conversion == b"c":
        code = to_integer(number_argument(arguments, index, "format"))
        # C casts to int, then to a byte. A number outside the int range becomes -2^31, whose low byte is 0.
        character = bytes([code % 256 if -(2**31) <= code < 2**31 else 0])
        # Lua measures the formatted item with `strlen`, so it ends at the first NUL.
        return _pad(item, character).partition(b"\0")[0]
    # Lua's message omits a NUL conversion character, because it is built from C strings.
    raise BuiltinError(b"invalid option '%%%b' to 'format'" % conversion.strip(b"\0"))


def _pad(item: _Item, text: bytes) -> bytes:
    return text.ljust(item.width) if b"-" in item.flags else text.rjust(item.width)


def _pad_number(item: _Item, prefix: bytes, digits: bytes, *, allows_zeros: bool) -> bytes:
    if allows_zeros and b"0" in item.flags and b"-" not in item.flags:
        return prefix + digits.rjust(item.width - len(prefix), b"0")
    return _pad(item, prefix + digits)


def _sign(item: _Item, *, is_negative: bool) -> bytes:
    if is_negative:
        return b"-"
    return b"+" if b"+" in item.flags else b" " if b" " in item.flags else b""


def _integer(item: _Item, number: float) -> bytes:
    if item.conversion in b"di":
        value = to_integer(number)
        prefix = _sign(item, is_negative=value < 0)
    else:
        # As in C's cast to uint64, a number that is too large becomes 0, and a negative one wraps.
        value = (
            int(number) if 0 <= number < 2**64 else 0 if number > 0 else to_integer(number) % 2**64
        )
        prefix = (
            b"0" + item.conversion
            if value and b"#" in item.flags and item.conversion in b"xX"
            else b""
        )
    digits = _INTEGER_FORMATS[item.conversion] % abs(value)
    if item.precision is not None:
        digits = digits.lstrip(b"0").rjust(item.precision, b"0")
    if item.conversion == b"o" and b"#" in item.flags and not digits.startswith(b"0"):
        digits = b"0" + digits
    return _pad_number(item, prefix, digits, allows_zeros=item.precision is None)


def _float(run: Run, item: _Item, number: float) -> bytes:
    precision = 6 if item.precision is None else item.precision
    template = (b"%#.*" if b"#" in item.flags else b"%.*") + item.conversion
    digits = template % (precision, abs(number))
    run.spend(max(len(digits), precision) // _DIGITS_PER_STEP)
    is_negative = not math.isnan(number) and math.copysign(1.0, number) < 0
    sign = _sign(item, is_negative=is_negative)
    return _pad_number(item, sign, digits, allows_zeros=math.isfinite(number))


def _quote(run: Run, text: bytes) -> bytes:
    """Return a string literal that Lua can read back."""
    run.spend(len(text) // _QUOTED_BYTES_PER_STEP)
    for special in (b"\\", b'"', b"\n"):
        text = text.replace(special, b"\\" + special)
    return b'"%b"' % text.replace(b"\r", b"\\r").replace(b"\0", b"\\000")


FORMAT: Final = Function("format", _format)
