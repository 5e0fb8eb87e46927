"""Parse times as people type them, and format them in the local time zone. Results are Unix milliseconds.

A typed time is a span as wide as its precision: `14:02` is that whole minute. A formatted past time can be
typed back in. A time without a day is the latest such time, or for --until, the first one after --since.
"""

import re
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import NamedTuple

import click

from resplock.cli.common.units import duration_ms

_DAY = timedelta(days=1)
_TIME = re.compile(
    r"""
    (?P<day>\d{4}-\d\d?-\d\d?|today|yesterday)?
    (?:
        (?(day)(?:t|\s+))
        (?P<hour>\d\d?)(?=:|\s*[ap]m)
        (?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?
        \s*(?P<meridiem>[ap]m)?
        \s*(?P<zone>z|utc|gmt)?
        (?:(?P<sign>[+-])(?P<zone_hours>\d\d?)(?::?(?P<zone_minutes>[0-5]\d))?)?
    )?
    """,
    re.VERBOSE | re.ASCII,
)
_UNIX_TIME = re.compile(r"@?(\d{10})(?:(\d{3})|\.(\d+))?", re.ASCII)
_EXPECTED = (
    "expected a time such as 14:02, 'yesterday 14:02:30', 2026-03-01 or 2026-03-01T14:02+01:00, a Unix "
    "timestamp, or a duration before now such as 90s or 1h30m"
)


class Span(NamedTuple):
    """The first and the last millisecond of a typed time."""

    first_ms: int
    last_ms: int


def parse_time(text: str, now_ms: int, *, after_ms: int | None = None) -> Span:
    """Return the span that `text` denotes. Raises BadParameter.

    A time without a date is its latest occurrence, or its first occurrence after `after_ms` if that is given.
    """
    try:
        span = _parse(text.strip().lower(), now_ms, after_ms)
    except (ValueError, OverflowError) as error:
        raise click.BadParameter(f"{text!r} is not a valid time: {error}.") from error
    return Span(max(span.first_ms, 0), max(span.last_ms, 0))


def _parse(text: str, now_ms: int, after_ms: int | None) -> Span:
    ago_ms = 0 if text == "now" else duration_ms(text.removeprefix("-").removesuffix("ago"))
    if ago_ms is not None:
        return Span(now_ms - ago_ms, now_ms - ago_ms)
    if match := _UNIX_TIME.fullmatch(text):
        fraction = match[2] or match[3]
        first_ms = int(match[1]) * 1000 + _milliseconds(fraction)
        return Span(first_ms, first_ms if fraction else first_ms + 999)
    if not text or not (match := _TIME.fullmatch(text)):
        raise ValueError(_EXPECTED)
    zone = _zone(match)
    today = datetime.fromtimestamp(now_ms // 1000, zone).date()
    if not match["hour"]:
        day = _day(match["day"], today)
        start, end = (_unix_ms(datetime.combine(each, time())) for each in (day, day + _DAY))
        return Span(start, end - 1)
    clock, width_ms = _time_of_day(match, zone)
    if match["day"]:
        moment = datetime.combine(_day(match["day"], today), clock)
    elif after_ms is None:
        moment = datetime.combine(today, clock)
        if _unix_ms(moment) > now_ms:
            moment -= _DAY
    else:
        moment = datetime.combine(datetime.fromtimestamp(after_ms // 1000, zone).date(), clock)
        if _unix_ms(moment.replace(fold=1)) + width_ms <= after_ms:
            moment += _DAY
    _check_unique(moment)
    return Span(_unix_ms(moment), _unix_ms(moment) + width_ms - 1)


def _zone(match: re.Match[str]) -> tzinfo | None:
    """Return the time zone, or None for the local one."""
    if not match["sign"]:
        return UTC if match["zone"] else None
    offset = timedelta(hours=int(match["zone_hours"]), minutes=int(match["zone_minutes"] or 0))
    if offset >= _DAY:
        raise ValueError("the UTC offset must be less than 24 hours")
    return timezone(offset if match["sign"] == "+" else -offset)


def _day(text: str, today: date) -> date:
    if text in ("today", "yesterday"):
        return today if text == "today" else today - _DAY
    return date(*map(int, text.split("-")))


def _time_of_day(match: re.Match[str], zone: tzinfo | None) -> tuple[time, int]:
    """Return the time of day, and its precision in milliseconds."""
    hour = int(match["hour"])
    if match["meridiem"]:
        if not 1 <= hour <= 12:
            raise ValueError("the hour must be in 1..12 with am or pm")
        hour = hour % 12 + (12 if match["meridiem"] == "pm" else 0)
    minute, second = int(match["minute"] or 0), int(match["second"] or 0)
    width_ms = 1 if match["fraction"] else 1000 if match["second"] else 60_000
    return time(hour, minute, second, _milliseconds(match["fraction"]) * 1000, zone), width_ms


def _milliseconds(fraction: str | None) -> int:
    return int((fraction or "").ljust(3, "0")[:3])


def _check_unique(moment: datetime) -> None:
    """Reject a local time that a change of the UTC offset skips or repeats (PEP 495)."""
    first, second = (moment.replace(fold=fold) for fold in (0, 1))
    if _unix_ms(first) > _unix_ms(second):
        raise ValueError(f"local clocks skipped it on {moment.date()}")
    if _unix_ms(first) < _unix_ms(second):
        offsets = " or ".join(_offset(each.astimezone()) for each in (first, second))
        raise ValueError(f"it occurred twice on {moment.date()}; append {offsets}")


def _unix_ms(moment: datetime) -> int:
    return round(moment.timestamp() * 1000)


def _local(unix_ms: int) -> datetime:
    return datetime.fromtimestamp(unix_ms // 1000, UTC).astimezone()


def _offset(moment: datetime) -> str:
    offset = moment.strftime("%z")
    return f"{offset[:3]}:{offset[3:5]}"


def zone_name(now_ms: int) -> str:
    """Return the local time zone's current offset, such as `UTC+01:00`."""
    return f"UTC{_offset(_local(now_ms))}"


def format_time(unix_ms: int, now_ms: int) -> str:
    """Return a local time, with its date unless it is today, and its offset if that is not implied."""
    try:
        moment, now = _local(unix_ms), _local(now_ms)
    except ValueError, OverflowError, OSError:  # PEXPIREAT accepts times beyond the year 9999
        return f"@{unix_ms}"
    text = moment.strftime("%H:%M:%S" if moment.date() == now.date() else "%Y-%m-%d %H:%M:%S")
    first, second = (moment.replace(tzinfo=None, fold=fold).timestamp() for fold in (0, 1))
    is_implied = first == second and moment.utcoffset() == now.utcoffset()
    return text if is_implied else text + _offset(moment)
