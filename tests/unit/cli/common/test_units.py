"""Durations and sizes accept units, and plain numbers keep their meaning."""

import math
import re
from pathlib import Path

import click
import pytest

from resplock.cli import main
from resplock.cli.common.units import Duration, Seconds, Size
from resplock.cli.serve import serve


@pytest.mark.parametrize(
    ("kind", "text", "expected"),
    [
        (Seconds(0), "30", 30.0),
        (Seconds(0), "1e3", 1000.0),
        (Seconds(0), "inf", math.inf),
        (Seconds(0), "30s", 30.0),
        (Seconds(0), " 250 MS\r", 0.25),
        (Seconds(0), ".5m", 30.0),
        (Seconds(0), "1h 30min", 5400.0),
        (Seconds(0), "7 days", 604_800.0),
        (Duration("milliseconds"), "500", 500),
        (Duration("milliseconds"), "500ms", 500),
        (Duration("milliseconds"), "1.001s", 1001),
        (Duration("seconds", -1), "-1", -1),
        (Duration("seconds"), "1_000", 1000),
        (Duration("days"), "2w", 14),
        (Size(), "1024", 1024),
        (Size(), "1k", 1000),
        (Size(), "1kb", 1024),
        (Size(), "512 MB", 512 << 20),
        (Size(), "1.5Gi", 3 << 29),
    ],
)
def test_value_with_unit_is_converted(kind: click.ParamType, text: str, expected: float) -> None:
    value = kind.convert(text, None, None)
    assert (value, type(value)) == (expected, type(expected))


@pytest.mark.parametrize(
    ("kind", "text", "reason"),
    [
        (Seconds(0), "nan", "is not a duration"),
        (Seconds(0), "", "is not a duration"),
        (Seconds(0), "1y", "units ms, s, m, h, d and w"),
        (Seconds(0), "1h30", "is not a duration"),
        (Seconds(0), "-5s", "is not a duration"),
        (Seconds(0), "1,5s", "is not a duration"),
        (Seconds(0, 60), "2m", "120.0 is not in the range"),
        (Duration("seconds"), "1500ms", "not a whole number of seconds"),
        (Duration("seconds"), "inf", "not a whole number of seconds"),
        (Duration("milliseconds", 50, 60_000), "2m", "50<=x<=60000"),
        (Size(), "1s", "is not a size"),
        (Size(0, 1000), "1kb", "1024 is not in the range"),
    ],
)
def test_invalid_value_is_rejected(kind: click.ParamType, text: str, reason: str) -> None:
    with pytest.raises(click.BadParameter, match=re.escape(reason)):
        kind.convert(text, None, None)


def test_units_work_in_flags_variables_and_settings_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "s.toml"
    file.write_text('election-timeout-ms = "1.5s"\n')
    monkeypatch.setenv("RESPLOCK_UPGRADE_AFTER", "2d")
    values = serve.make_context("serve", [f"--config={file}", "--timeout=5m"]).params
    names = ("election_timeout_ms", "upgrade_after", "timeout")
    assert [values[name] for name in names] == [1500, 172_800, 300]


def test_every_duration_option_accepts_units() -> None:
    context = click.Context(main)
    commands = [main.get_command(context, name) for name in main.list_commands(context)]
    durations = [
        option
        for command in commands
        if command is not None
        for option in command.params
        if option.metavar in ("SECONDS", "MS", "DAYS")
        or re.search("timeout|interval|-ms$|days$", option.opts[0])
    ]
    assert len(durations) >= 12
    assert [each.opts for each in durations if not isinstance(each.type, Duration | Seconds)] == []
