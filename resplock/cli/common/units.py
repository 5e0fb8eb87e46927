"""Parameter types for durations and sizes, which accept a unit in flags, variables and the settings file.

A number without a unit is in the option's own unit, such as milliseconds for --election-timeout-ms.
"""

import math
import re
from fractions import Fraction
from typing import Any, override

import click

_DURATION_UNITS = {
    "milliseconds": (1, "ms msec millisecond"),
    "seconds": (1000, "s sec secs second"),
    "minutes": (60_000, "m min mins minute"),
    "hours": (3_600_000, "h hr hrs hour"),
    "days": (86_400_000, "d day"),
    "weeks": (604_800_000, "w week"),
}
"""Each unit's length in milliseconds, and its other spellings."""
_MILLISECONDS = {
    spelling: length_ms
    for unit, (length_ms, spellings) in _DURATION_UNITS.items()
    for spelling in (unit, *spellings.split())
}
_BYTES = {"b": 1} | {
    prefix + suffix: base**power
    for power, prefix in enumerate("kmgt", 1)
    for suffix, base in (("", 1000), ("b", 1024), ("i", 1024), ("ib", 1024))
}
"""As in redis.conf, 1k is 1000 bytes and 1kb is 1024 bytes. Kubernetes's 1Ki is 1024 bytes too."""
_TERM = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?|\.[0-9]{1,20})\s*([a-z]+)\s*")


def _total(text: str, factors: dict[str, int]) -> Fraction | None:
    """Return the sum of terms such as `1h30m`, or None if the text is anything else."""
    text = text.strip().lower()
    terms = _TERM.findall(text)
    if not terms or _TERM.sub("", text) or any(unit not in factors for _, unit in terms):
        return None
    return sum((Fraction(number) * factors[unit] for number, unit in terms), Fraction())


def duration_ms(text: str) -> int | None:
    """Return a duration such as `1h30m` in milliseconds, or None if it is malformed or has no unit."""
    total_ms = _total(text, _MILLISECONDS)
    return None if total_ms is None else int(total_ms)


def _duration(text: str, unit: str) -> Fraction | float:
    """Return a duration as a number of `unit`. Raises BadParameter."""
    total_ms = _total(text, _MILLISECONDS)
    if total_ms is not None:
        return total_ms / _MILLISECONDS[unit]
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if math.isnan(number):  # NaN would pass all of click's range checks
        raise click.BadParameter(
            f"{text!r} is not a duration: expected a number of {unit}, or a number with one of the "
            "units ms, s, m, h, d and w, such as 30s or 1h30m."
        )
    return number


class Seconds(click.FloatRange):
    """A duration, converted to seconds as a float."""

    name = "duration"

    @override
    def convert(
        self, value: Any, parameter: click.Parameter | None, context: click.Context | None
    ) -> float:
        """Return the number of seconds. Raises BadParameter."""
        seconds: float = super().convert(
            float(_duration(str(value), "seconds")), parameter, context
        )
        return seconds


class Duration(click.IntRange):
    """A duration, converted to a whole number of `unit`, such as "seconds". The range is in that unit."""

    name = "duration"

    def __init__(self, unit: str, min: int | None = None, max: int | None = None) -> None:
        super().__init__(min, max)
        self._unit = unit

    @override
    def convert(
        self, value: Any, parameter: click.Parameter | None, context: click.Context | None
    ) -> int:
        """Return the number of units. Raises BadParameter."""
        number = _duration(str(value), self._unit)
        if number % 1:  # also true for infinity
            self.fail(f"{value!r} is not a whole number of {self._unit}.", parameter, context)
        count: int = super().convert(int(number), parameter, context)
        return count


class Size(click.IntRange):
    """A size with the units of redis.conf, converted to bytes and rounded down. The range is in bytes."""

    name = "size"

    @override
    def convert(
        self, value: Any, parameter: click.Parameter | None, context: click.Context | None
    ) -> int:
        """Return the number of bytes. Raises BadParameter."""
        total = _total(str(value), _BYTES)
        try:
            number = int(value if total is None else total)
        except ValueError:
            self.fail(
                f"{value!r} is not a size: expected a number of bytes, or a number with one of the units "
                "k, kb, m, mb, g and gb, such as 512mb.",
                parameter,
                context,
            )
        size: int = super().convert(number, parameter, context)
        return size
