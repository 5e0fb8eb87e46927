"""`resplock backup --keep`."""

from pathlib import Path

import pytest

from tests.framework.process import COMMAND, ServerProcess, run


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {}),
        ({"b": "1"}, {"b.1": "1"}),
        ({"b": "3", "b.1": "2", "b.2": "1", "b.3": "0"}, {"b.1": "3", "b.2": "2", "b.3": "0"}),
        ({"b": "2", "b.2": "1"}, {"b.1": "2", "b.2": "1"}),
        ({"b.1": "2", "b.2": "1"}, {"b.1": "2", "b.2": "1"}),
    ],
    ids=["first", "second", "full", "interrupted", "interrupted at the end"],
)
def test_keep_renames_earlier_backups(
    server: ServerProcess, tmp_path: Path, before: dict[str, str], after: dict[str, str]
) -> None:
    for name, text in before.items():
        (tmp_path / name).write_text(text)
    assert (
        run(*COMMAND, "backup", "--keep=3", f"--port={server.port}", "b", cwd=tmp_path).status == 0
    )
    assert (tmp_path / "b").stat().st_size > 100
    assert {each.name: each.read_text() for each in tmp_path.glob("b.*")} == after


def test_failed_backup_renames_nothing(server: ServerProcess, tmp_path: Path) -> None:
    (tmp_path / "b").write_text("1")
    login = ("--user=nobody", "--password=wrong")
    ended = run(*COMMAND, "backup", "--keep=3", f"--port={server.port}", *login, "b", cwd=tmp_path)
    assert ended.status == 1
    assert [each.name for each in tmp_path.iterdir()] == ["b"]


def test_keep_rejects_standard_output(server: ServerProcess) -> None:
    ended = run(*COMMAND, "backup", "--keep=2", f"--port={server.port}", "-")
    assert (ended.status, ended.output) == (2, "")
    assert "regular file" in ended.errors
