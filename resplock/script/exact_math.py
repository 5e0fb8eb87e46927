"""The `math` functions that the extended dialect adds or corrects.

Pure. IEEE 754 defines each of these results exactly, so they are the same with every math library. That is
not true of `exp`, `log` and the trigonometric functions, which are therefore missing. No result depends on
the sign of a NaN. Lua 5.1 manual, section 5.6.
"""

import math
from collections.abc import Callable
from typing import Final

from resplock.script.arguments import Arguments, integer_argument, number_argument
from resplock.script.power import power
from resplock.script.run import Run
from resplock.script.values import Function, Value

_RADIANS_PER_DEGREE: Final = math.pi / 180
_FMOD_BITS_PER_STEP: Final = 32
"""Some math libraries compute a remainder bit by bit."""


def _unary(name: str, compute: Callable[[float], float]) -> Function:
    return Function(name, lambda run, arguments: [compute(number_argument(arguments, 0, name))])


def _rounding(name: str, rounding: Callable[[float], int]) -> Function:
    """Return `floor` or `ceil`. As in C, a result of zero keeps the sign of the argument."""

    def body(run: Run, arguments: Arguments) -> list[Value]:
        number = number_argument(arguments, 0, name)
        return [float(rounding(number)) or number * 0.0 if math.isfinite(number) else number]

    return Function(name, body)


def _pow(run: Run, arguments: Arguments) -> list[Value]:
    return [power(run, number_argument(arguments, 0, "pow"), number_argument(arguments, 1, "pow"))]


def _fmod(run: Run, arguments: Arguments) -> list[Value]:
    left, right = number_argument(arguments, 0, "fmod"), number_argument(arguments, 1, "fmod")
    # C returns NaN for these, where Python's `fmod` may raise.
    if right == 0 or math.isnan(right) or not math.isfinite(left):
        return [math.nan]
    run.spend(2 + max(math.frexp(left)[1] - math.frexp(right)[1], 0) // _FMOD_BITS_PER_STEP)
    return [math.fmod(left, right)]


def _modf(run: Run, arguments: Arguments) -> list[Value]:
    fraction, whole = math.modf(number_argument(arguments, 0, "modf"))
    return [whole, fraction]


def _frexp(run: Run, arguments: Arguments) -> list[Value]:
    mantissa, exponent = math.frexp(number_argument(arguments, 0, "frexp"))
    return [mantissa, float(exponent)]


def _ldexp(run: Run, arguments: Arguments) -> list[Value]:
    mantissa = number_argument(arguments, 0, "ldexp")
    try:
        return [math.ldexp(mantissa, integer_argument(arguments, 1, "ldexp"))]
    except OverflowError:
        return [math.copysign(math.inf, mantissa)]


_FMOD: Final = Function("fmod", _fmod)

FIELDS: Final[dict[str, Value]] = {
    "floor": _rounding("floor", math.floor),
    "ceil": _rounding("ceil", math.ceil),
    "pow": Function("pow", _pow),
    "sqrt": _unary("sqrt", lambda number: math.sqrt(number) if number >= 0 else math.nan),
    "fmod": _FMOD,
    "mod": _FMOD,  # its name in Lua 5.0, which Redis keeps
    "modf": Function("modf", _modf),
    "frexp": Function("frexp", _frexp),
    "ldexp": Function("ldexp", _ldexp),
    "deg": _unary("deg", lambda radians: radians / _RADIANS_PER_DEGREE),
    "rad": _unary("rad", lambda degrees: degrees * _RADIANS_PER_DEGREE),
    "pi": math.pi,
}
