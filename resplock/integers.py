"""Integer helpers that the compiled (mypyc) build runs without calling into the interpreter.

Pure. There, `isdigit` and `int` take 700 instructions, and a comparison with a 64-bit limit takes 230.
"""

from typing import Final

from resplock.limits import INTEGER_MAX

_SMALL_BYTES_MAX: Final = 9
"""The compiled build multiplies integers with this many digits without allocating."""


def parse_small_integer(raw: bytes) -> int | None:
    """Parse a short decimal integer without a plus sign or leading zeros. Return None for anything else."""
    if not 0 < len(raw) <= _SMALL_BYTES_MAX:
        return None
    start = 1 if raw[0] == ord("-") and len(raw) > 1 else 0
    if raw[start] == ord("0") and len(raw) > 1:
        return None
    number = 0
    for at in range(start, len(raw)):
        digit = raw[at] - ord("0")
        if not 0 <= digit <= 9:
            return None
        number = number * 10 + digit
    return -number if start else number


def fits_int64(number: int) -> bool:
    """Return whether a number is a signed 64-bit integer."""
    return number.bit_length() < 64 or number == -INTEGER_MAX - 1
