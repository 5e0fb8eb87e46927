"""Integer helpers that the compiled (mypyc) build runs without calling into the interpreter.

Pure. There, `isdigit` and `int` take 700 instructions, and a comparison with a 64-bit limit takes 230.
"""

from typing import TYPE_CHECKING, Final

from resplock.limits import INTEGER_MAX

if TYPE_CHECKING:
    from mypy_extensions import i64  # an `int` without overflow checks in the compiled build

_DIGITS_MAX: Final = 19


def parse_integer(text: bytes) -> int | None:
    """Parse a signed 64-bit integer like Redis's string2ll. Return None if it is invalid.

    A plus sign, a leading zero and negative zero are invalid.
    """
    size: i64 = len(text)
    start: i64 = 1 if size > 1 and text[0] == ord("-") else 0
    if size == 0 or (size > 1 and text[start] == ord("0")):
        return None
    if size - start >= _DIGITS_MAX:  # the loop below could overflow
        is_valid = size - start == _DIGITS_MAX and text[start:].isdigit()
        return int(text) if is_valid and fits_int64(int(text)) else None
    value: i64 = 0
    for at in range(start, size):
        digit: i64 = text[at] - ord("0")
        if not 0 <= digit <= 9:
            return None
        value = 10 * value + digit
    return -value if start else value


def fits_int64(number: int) -> bool:
    """Return whether a number is a signed 64-bit integer."""
    return number.bit_length() < 64 or number == -INTEGER_MAX - 1
