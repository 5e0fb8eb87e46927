"""The file of differing keys that a node saves before a resync replaces its state."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from resplock import levels, limits
from resplock.resp.commands import find
from resplock.server.recovery import differences
from resplock.state.table import LockTable


def table_of(*lines: str) -> LockTable:
    table = LockTable()
    table.raise_level(levels.NEWEST)
    for index, line in enumerate(lines, 1):
        words = line.encode().split()
        table.apply(index, 1_000, [find(words).bind(words, 0)])
    return table


def saved(directory: Path, before: LockTable, after: LockTable, unix_ms: int = 7) -> list[Any]:
    lines = differences.save(directory, before, after, unix_ms).read_bytes().splitlines()
    return [msgspec.json.decode(line) for line in lines]


def test_differing_keys_are_saved_before_and_after_as_json(tmp_path: Path) -> None:
    same = "SET same value"
    before = table_of(same, "SADD größe ü", "HSET h f 1", "SET k \x01")
    after = table_of(same, "SADD größe ü x", "ZADD h 1.5 m", "RPUSH l i")
    found = {
        each["key"]: (each["before"], each["after"]) for each in saved(tmp_path, before, after)
    }
    assert found.pop("k")[0]["holds"][0]["owner"] == "\\x01"
    assert found == {
        "größe": ({"type": "set", "members": ["ü"]}, {"type": "set", "members": ["ü", "x"]}),
        "h": (
            {"type": "hash", "elements": {"f": "1"}},
            {"type": "sorted_set", "elements": {"m": 1.5}},
        ),
        "l": (None, {"type": "list", "items": ["i"]}),
    }


def test_file_is_limited_in_keys_and_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    many = table_of(*[f"SET k{number} v" for number in range(20)])
    monkeypatch.setattr(limits, "DIFF_KEYS_MAX", 5)
    lines = saved(tmp_path, many, table_of())
    assert len(lines) == 6
    assert lines[-1] == {"has_more": True}
    monkeypatch.setattr(limits, "DIFF_BYTES_MAX", 300)
    assert 0 < len(saved(tmp_path, many, table_of())) < 5


def test_only_newest_files_are_kept_with_their_time(tmp_path: Path) -> None:
    assert differences.last_unix_ms(tmp_path) == 0
    for number in range(9, 20):
        saved(tmp_path, table_of("SET a b"), table_of(), number)
    assert differences.last_unix_ms(tmp_path) == 19
    assert len(list((tmp_path / "differences").iterdir())) == limits.DIFF_FILES_MAX
