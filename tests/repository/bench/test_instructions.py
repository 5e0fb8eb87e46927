"""bench.instructions counts real nodes, and its check fails on a rise or on counts that it cannot compare."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.instructions import __main__ as program
from bench.instructions import builds
from bench.instructions.lockstep import check_reply, id_like, reply_end
from bench.instructions.report import ARCHITECTURE, Results, Row
from bench.systems.servers import BenchError, Build
from resplock import compiled
from resplock.types import hash_slot
from tests import ROOT
from tests.framework.platforms import needs_linux

pytestmark = needs_linux

ROW = Row("", cycles=1, leader=1000, all_nodes=3000, history=1000)
BASELINE = Results("", "", {ARCHITECTURE: "x86_64", "Python": "3.14.8"}, [], {"plain": ROW})


def run(*arguments: object, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "bench.instructions", *map(str, arguments)]
    return subprocess.run(
        command, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True
    )


@pytest.fixture
def check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """Return a function that checks saved counts against BASELINE, and returns the status and output."""
    monkeypatch.setattr("bench.systems.servers.stop_on_sigterm", lambda: None)
    monkeypatch.setattr(program, "DATA", tmp_path / "published.json")
    program.save(BASELINE, program.DATA)

    def run_check(results: Results, loads: str = "plain", action: str = "--check"):
        program.save(results, tmp_path / "counts.json")
        arguments = ["--load", str(tmp_path / "counts.json"), "--loads", loads, action]
        monkeypatch.setattr(sys, "argv", ["bench.instructions", *arguments])
        return program.main(), " ".join("".join(capsys.readouterr()).split())

    return run_check


@pytest.mark.parametrize(
    ("counts", "failure"),
    [
        ({"leader": 1050, "all_nodes": 3150, "history": 1050}, None),
        ({"leader": 500}, None),
        ({"leader": 1051}, "on the leader, up 5.1%"),
        ({"all_nodes": 3153}, "on all nodes, up 5.1%"),
        ({"history": 1102}, "on the leader with its history, up 5.1%"),
    ],
)
def test_check_fails_if_count_rises_by_over_5_percent(check, counts, failure) -> None:
    status, output = check(replace(BASELINE, rows={"plain": replace(ROW, **counts)}))
    assert status == (1 if failure else 0)
    assert failure in output if failure else "out of bounds" not in output


@pytest.mark.parametrize(
    ("changes", "loads", "reason"),
    [
        ({}, "plain,get", "counts.json has no count for get"),
        ({"rows": {"get": ROW}}, "get", "the baseline has no count for get"),
        ({"variant": [program.PURE_PYTHON]}, "plain", "make compile"),
        ({"variant": [program.RELEASE_BUILD]}, "plain", "the release build"),
        ({"variant": ["TLS"]}, "plain", "TLS"),
        ({"toolchain": {ARCHITECTURE: "aarch64"}}, "plain", "aarch64"),
    ],
)
def test_check_fails_if_counts_are_not_comparable(check, changes, loads, reason) -> None:
    status, output = check(replace(BASELINE, **changes), loads)
    assert status == 2
    assert reason in output


@pytest.mark.parametrize(("leader", "expected"), [(1000, 0), (1100, 1)])
def test_other_toolchain_is_reported_but_excuses_no_rise(check, leader, expected) -> None:
    toolchain = BASELINE.toolchain | {"Python": "3.14.9"}
    rows = {"plain": replace(ROW, leader=leader)}
    status, output = check(replace(BASELINE, toolchain=toolchain, rows=rows))
    assert status == expected
    assert "Python is 3.14.9 instead of 3.14.8" in output


def test_publish_needs_all_loads(check) -> None:
    status, output = check(BASELINE, action="--publish")
    assert status == 2
    assert "all loads" in output


def test_docs_show_published_counts_of_every_load() -> None:
    results = program.load(program.DATA)
    assert list(results.rows) == list(program.LOADS), "run `make bench-instructions ARGS=--publish`"
    assert program.PAGE.read_text() == program.page_with(results)


def test_release_build_is_recognized_until_next_compilation(tmp_path: Path) -> None:
    (tmp_path / "build").mkdir()
    for stamp, time_s, expected in (
        (".compiled", 1, False),
        (".optimized", 1, True),
        (".compiled", 2, False),
    ):
        (tmp_path / "build" / stamp).touch()
        os.utime(tmp_path / "build" / stamp, (time_s, time_s))
        assert builds.is_release_build(Build(tmp_path)) is expected


def test_copy_is_compiled_without_touching_release_build(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(builds, "data_parent", lambda: tmp_path)
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT / "resplock", checkout / "resplock")
    shutil.copy(ROOT / "pyproject.toml", checkout)
    (checkout / "scripts").mkdir()
    # Like the real script, it writes to the directory that the imported package names.
    (checkout / "scripts" / "compile_modules.py").write_text(
        "from resplock.compiled import MADE\nMADE.mkdir(parents=True)\n"
    )
    copy = builds.compile_copy(Build(checkout))
    assert (copy.root / compiled.MADE.relative_to(ROOT)).is_dir()
    assert not (checkout / "build").exists()


@pytest.mark.parametrize(
    "reply",
    [b"+OK\r\n", b"$-1\r\n", b"$4\r\n\r\n\r\n\r\n", b"*0\r\n", b"%1\r\n+a\r\n*2\r\n_\r\n:1\r\n"],
)
def test_reply_ends_only_with_its_last_byte(reply: bytes) -> None:
    assert [reply_end(reply[:length]) for length in range(len(reply))] == [0] * len(reply)
    assert reply_end(reply + b":1\r\n") == len(reply)


def test_replies_are_checked() -> None:
    assert check_reply(b"+granted\r\n+version\r\n:42\r\n", "~granted ~version :") == [b"42"]
    for reply, pattern in ((b":0\r\n", ":1 "), (b"*1\r\n:1\r\n", ":1 "), (b"-no OK\r\n", "~OK ")):
        with pytest.raises(BenchError, match="expected"):
            check_reply(reply, pattern)


def test_new_ids_keep_keys_in_their_hash_slots() -> None:
    ids = ["0123456789ab"]
    for _ in range(200):
        ids.append(id_like(ids[-1]))
    assert len(set(ids)) == len(ids)
    for key in ("bench:%s", "queue:{bench:%s:7}"):
        assert len({hash_slot((key % each).encode()) for each in ids}) == 1


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_check_fails_on_slower_server(tmp_path: Path) -> None:
    assert compiled.is_current(), "no compiled build of these sources: run `make compile`"
    before, profiles = tmp_path / "before.json", tmp_path / "profiles"
    options = ("--loads", "official,low-rate", "--tls", "--user")
    done = run(*options, "--json", before, "--cache-sim", "--keep", profiles)
    assert done.returncode == 0, done.stdout + done.stderr
    rows = program.load(before).rows
    assert all(rows["official"].cache_misses)
    assert rows["low-rate"].history > 20 * rows["official"].history
    assert "CPyDef_resplock" in (profiles / "official.leader").read_text()

    # This allocator checks every block.
    options += ("--json", tmp_path / "after.json", "--check", before)
    done = run(*options, PYTHONMALLOC="debug")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "out of bounds: official" in done.stderr
