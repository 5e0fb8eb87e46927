"""Lua's `^` and `math.pow`, computed with integers.

Pure. The last digit of C's `pow` differs between math libraries, which would make replicas diverge. This
result is the exact one, rounded to the nearest double; glibc's differs from it only in rare cases. Special
values follow C99, annex F.9.4.4.

Not compiled with mypyc, whose division of integers is not correctly rounded.
"""

import math
from typing import Final

from resplock.script.run import Run

_EXACT_STEPS: Final = 16
_SERIES_STEPS: Final = 160
_EXACT_BITS_MAX: Final = 1200
"""The longest power that is computed exactly, which is faster than the series."""
_BITS: Final = 160
"""The fractional bits of fixed-point numbers. An exponent can multiply the error of a logarithm by 2^63."""
_ONE: Final = 1 << _BITS
_BINARY_EXPONENT_MAX: Final = 1100
"""Beyond this power of two, a double overflows or underflows."""


def power(run: Run, base: float, exponent: float) -> float:
    """Return `base` raised to `exponent`. Raises BudgetExceeded."""
    run.spend(_EXACT_STEPS)
    if exponent == 0 or base == 1:
        return 1.0
    if math.isnan(base) or math.isnan(exponent):
        return math.nan
    size = abs(base)
    if size == 0 or math.isinf(size) or math.isinf(exponent):
        result = 1.0 if size == 1 else math.inf if (size > 1) == (exponent > 0) else 0.0
    elif base < 0 and not exponent.is_integer():
        return math.nan
    else:
        result = _finite_power(run, size, exponent)
    is_odd = exponent.is_integer() and int(exponent) % 2 == 1
    return math.copysign(result, base) if is_odd else result


def _finite_power(run: Run, base: float, exponent: float) -> float:
    """Return the power of a positive base."""
    numerator, denominator = base.as_integer_ratio()
    bits = max(numerator, denominator).bit_length() - 1
    if exponent.is_integer() and max(bits, 1) * abs(exponent) <= _EXACT_BITS_MAX:
        count = abs(int(exponent))
        run.spend(bits * count // 64)
        if exponent < 0:
            numerator, denominator = denominator, numerator
        return _nearest_double(numerator**count, denominator**count)
    run.spend(_SERIES_STEPS)
    times, divisor = exponent.as_integer_ratio()
    # base^exponent = e^(exponent * ln(base)) = 2^twos * e^rest, with `rest` below ln(2).
    twos, rest = divmod(_logarithm(numerator, denominator) * times // divisor, _LN_2)
    if abs(twos) > _BINARY_EXPONENT_MAX:
        return math.inf if twos > 0 else 0.0
    return _nearest_double(_exponential(rest) << max(twos, 0), _ONE << max(-twos, 0))


def _nearest_double(numerator: int, denominator: int) -> float:
    try:
        return numerator / denominator
    except OverflowError:
        return math.inf


def _logarithm(numerator: int, denominator: int) -> int:
    """Return the natural logarithm of a fraction whose denominator is a power of two, in fixed point."""
    shift = numerator.bit_length() - 1
    mantissa = (numerator << _BITS) >> shift
    twos = shift - (denominator.bit_length() - 1)
    # Use the nearer power of two, so that the ratio is close to 1 and the series converges quickly.
    if 2 * mantissa < 3 * _ONE:
        return twos * _LN_2 + _log_of_ratio(mantissa, _ONE)
    return (twos + 1) * _LN_2 - _log_of_ratio(2 * _ONE, mantissa)


def _log_of_ratio(larger: int, smaller: int) -> int:
    """Return ln(larger / smaller) in fixed point, as 2 artanh((larger - smaller) / (larger + smaller))."""
    term = ((larger - smaller) << _BITS) // (larger + smaller)
    square = term * term >> _BITS
    total, divisor = 0, 1
    while term:
        total += term // divisor
        term = term * square >> _BITS
        divisor += 2
    return 2 * total


_LN_2: Final = _log_of_ratio(2, 1)


def _exponential(number: int) -> int:
    """Return e to the power of a fixed-point number between 0 and 1, by its Taylor series."""
    total, term, index = 0, _ONE, 0
    while term:
        total += term
        index += 1
        term = (term * number >> _BITS) // index
    return total
