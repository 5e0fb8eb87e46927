"""The layout of --help, the meaning of `-h`, and suggestions for typos."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from resplock.cli import main
from resplock.cli.common.usage import check_options
from resplock.cli.history import history
from resplock.cli.run import run
from resplock.cli.serve import serve
from resplock.cli.status import status
from resplock.system import build


def invoke(line: str) -> Result:
    return CliRunner().invoke(main, line.split())


def test_serve_lists_a_few_common_options_first() -> None:
    _, *parts = re.split(r"^(\w[\w ]+):\n", invoke("serve --help").output, flags=re.MULTILINE)
    assert parts[0] == "Common options"
    assert len(parts[::2]) >= 7
    common = re.findall(r"^  (--[\w-]+)", parts[1], re.MULTILINE)
    assert common[:3] == ["--host", "--port", "--data-dir"]
    assert len(common) <= 12


def test_check_is_only_a_flag(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RESPLOCK_IS_CHECK", "1")
    assert serve.make_context("serve", []).params["is_check"] is False
    (tmp_path / "s.toml").write_text("is_check = true\n")
    result = invoke(f"serve --check --config {tmp_path}/s.toml")
    assert result.exit_code == 2
    assert "unknown setting: is_check" in result.output


@pytest.mark.parametrize(
    "line",
    ["-h", "-h status", "status -h", "status -p 1 -h", "backup -h --tls", "serve -h", "run -h"],
)
def test_bare_dash_h_shows_the_help(line: str) -> None:
    result = invoke(line)
    assert result.exit_code == 0
    assert "Show this message and exit" in result.output


@pytest.mark.parametrize("line", ["-h n1 status", "serve -h n1", "console -h n1", "restore -h n1"])
def test_stray_argument_after_dash_h_is_an_error(line: str) -> None:
    result = invoke(line)
    assert result.exit_code == 2
    assert "Unexpected argument 'n1'" in result.output


def test_dash_h_as_a_value_or_in_a_wrapped_command_is_left_alone() -> None:
    for command, line in (
        (status, "--password=-h"),
        (status, "-h n1"),
        (history, "--open -h n1 --open --limit=7"),
        (run, "--lock -x df -h"),
        (run, "--lock a -- df -h"),
    ):
        assert check_options(command, line.split()) == line.split()


@pytest.mark.parametrize(
    "line",
    [
        "serve --requirepass --auto-join",
        "serve --requirepass --port=1",
        "serve --data-dir --no-protected-mode",
        "status --password -h n1",
        "run --lock -- true",
    ],
)
def test_option_is_not_taken_as_value_of_previous_option(line: str) -> None:
    result = invoke(line)
    assert result.exit_code == 2
    assert f"Option '{line.split()[1]}' requires a value, but is followed by" in result.output


@pytest.mark.parametrize("quoted", ['"{}"', "'{}' ", "\u201c{}\u201d", 'a,"{}"'])
def test_no_text_setting_accepts_quotes(quoted: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """`docker run --env-file` passes them on. A password may have quotes, and gets a warning."""
    names = {each.name for each in serve.params if each.type.name == "text"}
    assert {"lock_age_patterns", "retry_safe_prefix", "ignore_cluster", "host"} <= names
    for name in sorted(names - {"requirepass", "cluster_secret", "tls_key_file_pass"}):
        with monkeypatch.context() as patch:
            patch.setenv(f"RESPLOCK_{name.upper()}", quoted.format("jobs/*"))
            result = invoke("serve --check")
        assert result.exit_code == 2
        assert f"(RESPLOCK_{name.upper()})" in result.output
        assert "includes quotes" in result.output


@pytest.mark.parametrize(
    ("typo", "name"), [("server", "serve"), ("STATUS", "status"), ("cert", "certs")]
)
def test_mistyped_command_gets_a_suggestion(typo: str, name: str) -> None:
    result = invoke(typo)
    assert result.exit_code == 2
    assert f"Did you mean '{name}'?" in result.output


@pytest.mark.parametrize(
    ("command", "option", "equivalent"),
    [
        ("serve", "--bind", "--host"),
        ("serve", "--aclfile", "--users-file"),
        ("serve", "--replicaof", "--join"),
        ("serve", "--dir", "--data-dir"),
        ("status", "--pass", "--password"),
    ],
)
def test_redis_option_suggests_its_equivalent(command: str, option: str, equivalent: str) -> None:
    result = invoke(f"{command} {option} x")
    assert result.exit_code == 2
    assert f"Did you mean '{equivalent}'?" in result.output


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--protected-mode no", "Write '--no-protected-mode'."),
        ("--protected-mode=no", "Write '--no-protected-mode'."),
        ("--protected-mode yes", "Write only '--protected-mode'."),
        ("--enable-debug-command no", "Omit it."),
        ("--save 60 1", "Remove this Redis setting: every write is synced"),
        ("--appendonly yes", "Remove this Redis setting: every write is synced"),
        ("--notify-keyspace-events KEA", "always on"),
    ],
)
def test_redis_server_options_get_advice(options: str, advice: str) -> None:
    result = invoke(f"serve --check {options}")
    assert result.exit_code == 2
    assert advice in result.output


def test_needless_redis_setting_in_file_gets_advice(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text('appendonly = "yes"')
    assert (
        "Remove this Redis setting" in invoke(f"serve --check --config {tmp_path}/node.toml").output
    )


def test_only_directory_with_git_is_called_a_checkout(tmp_path: Path) -> None:
    assert build.source_kind(tmp_path) == "source tree"
    (tmp_path / ".git").touch()  # a file, as in a worktree
    assert build.source_kind(tmp_path) == "Git checkout"
