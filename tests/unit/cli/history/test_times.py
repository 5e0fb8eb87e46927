"""Typed times and formatted times, in a time zone with daylight saving time."""

import time
from collections.abc import Iterator
from datetime import datetime

import click
import pytest

from resplock.cli.history.times import format_time, parse_time, zone_name


@pytest.fixture(autouse=True)
def central_europe() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def ms(iso: str) -> int:
    return round(datetime.fromisoformat(iso).timestamp() * 1000)


NOW = ms("2026-07-10T15:00+02:00")
MINUTE, DAY = 60_000, 86_400_000


@pytest.mark.parametrize(
    ("text", "first", "width_ms"),
    [
        ("14:02", "2026-07-10T14:02+02:00", MINUTE),
        (" 9:05:30 ", "2026-07-10T09:05:30+02:00", 1000),
        ("14:02:03,5", "2026-07-10T14:02:03.500+02:00", 1),
        ("15:00", "2026-07-10T15:00+02:00", MINUTE),
        ("23:50", "2026-07-09T23:50+02:00", MINUTE),
        ("2:02 PM", "2026-07-10T14:02+02:00", MINUTE),
        ("12am", "2026-07-10T00:00+02:00", MINUTE),
        ("12:02 UTC", "2026-07-10T12:02Z", MINUTE),
        ("14:02Z", "2026-07-09T14:02Z", MINUTE),
        ("14:02 UTC+02:00", "2026-07-10T14:02+02:00", MINUTE),
        ("Yesterday 14:02", "2026-07-09T14:02+02:00", MINUTE),
        ("today", "2026-07-10T00:00+02:00", DAY),
        ("2026-01-05 14:02", "2026-01-05T14:02+01:00", MINUTE),
        ("2026-01-05T14:02:03.123456789Z", "2026-01-05T14:02:03.123Z", 1),
        ("2026-01-05 14:02:03 -0530", "2026-01-05T14:02:03-05:30", 1000),
        ("2026-03-29", "2026-03-29T00:00+01:00", DAY - 60 * MINUTE),
        ("2025-10-26", "2025-10-26T00:00+02:00", DAY + 60 * MINUTE),
        ("2025-10-26 02:30+01", "2025-10-26T01:30Z", MINUTE),
        ("now", "2026-07-10T15:00+02:00", 1),
        ("1h30m", "2026-07-10T13:30+02:00", 1),
        ("2 days ago", "2026-07-08T15:00+02:00", 1),
        ("-5m", "2026-07-10T14:55+02:00", 1),
        ("9999w", "1970-01-01T00:00Z", 1),
        ("@1767225600", "2026-01-01T00:00Z", 1000),
        ("1767225600123", "2026-01-01T00:00:00.123Z", 1),
        ("1767225600.123456", "2026-01-01T00:00:00.123Z", 1),
    ],
)
def test_parsed_time_range_matches_its_precision(text: str, first: str, width_ms: int) -> None:
    assert parse_time(text, NOW) == (ms(first), ms(first) + width_ms - 1)


@pytest.mark.parametrize(
    ("text", "after", "expected"),
    [
        ("16:00", "2026-07-10T14:00+02:00", "2026-07-10T16:00+02:00"),
        ("00:10", "2026-07-01T23:50+02:00", "2026-07-02T00:10+02:00"),
        ("14:02", "2026-07-01T14:02:30+02:00", "2026-07-01T14:02+02:00"),
        ("04:00", "2026-03-28T23:00+01:00", "2026-03-29T04:00+02:00"),
    ],
)
def test_end_time_resolves_to_first_match_after_start(text: str, after: str, expected: str) -> None:
    assert parse_time(text, NOW, after_ms=ms(after)).first_ms == ms(expected)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "expected a time such as"),
        ("14", "expected a time such as"),
        ("03/04/2026", "expected a time such as"),
        ("14:02 EST", "expected a time such as"),
        ("25:00", "hour must be in"),
        ("13pm", "hour must be in"),
        ("2026-02-30", "day"),
        ("9999-12-31", "out of range"),
        ("14:02+25:00", "less than 24 hours"),
        ("2026-03-29 02:30", "local clocks skipped it on 2026-03-29"),
        ("2025-10-26 02:30", "occurred twice on 2025-10-26; append +02:00 or +01:00"),
    ],
)
def test_invalid_or_ambiguous_time_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(click.BadParameter) as caught:
        parse_time(text, NOW)
    assert reason in caught.value.message


@pytest.mark.parametrize(
    ("moment", "now", "text"),
    [
        ("2026-07-10T00:00:00+02:00", "2026-07-10T15:00+02:00", "00:00:00"),
        ("2026-07-09T23:59:59+02:00", "2026-07-10T15:00+02:00", "2026-07-09 23:59:59"),
        ("2026-01-09T12:00:00+01:00", "2026-07-10T15:00+02:00", "2026-01-09 12:00:00+01:00"),
        ("2025-10-26T02:30:00+02:00", "2025-10-26T12:00+01:00", "02:30:00+02:00"),
        ("2025-10-26T02:30:00+01:00", "2025-10-26T12:00+01:00", "02:30:00+01:00"),
    ],
)
def test_formatted_time_parses_back(moment: str, now: str, text: str) -> None:
    assert format_time(ms(moment), ms(now)) == text
    assert parse_time(text, ms(now)).first_ms == ms(moment)


def test_zone_name_and_out_of_range_time_are_formatted() -> None:
    assert zone_name(NOW) == "UTC+02:00"
    assert format_time(2**63 - 1, NOW) == f"@{2**63 - 1}"
