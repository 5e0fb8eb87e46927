"""The programs of examples/ for other languages, while the leader is killed and locks are broken."""

import functools
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tests import ROOT
from tests.clients.sdk import go_toolchain, npm_project
from tests.framework.cluster import Cluster
from tests.framework.fetching import CACHE
from tests.framework.process import environment
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

EXAMPLES = ROOT / "examples"
PROGRAMS, ROUNDS = 3, 5

type Command = Callable[[int, Sequence[str]], list[str]]


@functools.cache
def node() -> Command:
    """Copy the Node.js example into a project that has the TypeScript SDK."""
    project = ROOT / "build" / "node-example"
    shutil.rmtree(project, ignore_errors=True)
    project.mkdir(parents=True)
    npm_project.create(project)
    program = shutil.copy(EXAMPLES / "lock.mjs", project)
    return lambda seconds, addresses: [
        *(npm_project.node(), str(program), str(seconds)),
        *(f"redis://{address}" for address in addresses),
    ]


def go() -> Command:
    """Compile the program for Go."""
    program = go_toolchain.build(EXAMPLES / "lock.go", CACHE / "go-example")
    return lambda seconds, addresses: [
        *(str(program), f"{seconds}s"),
        *(f"redis://{address}" for address in addresses),
    ]


def start(command: list[str], file: Path) -> subprocess.Popen[bytes]:
    """Start a program that adds its lines to the file, whose order is that of time."""
    with file.open("ab") as output, errors(file).open("ab") as problems:
        return subprocess.Popen(command, stdout=output, stderr=problems, env=environment())


def errors(file: Path) -> Path:
    """Return the file with the errors of the programs that print into `file`."""
    return file.with_suffix(".errors")


@pytest.mark.parametrize("prepare", [node, go])
def test_example_is_exclusive_in_failover_and_notices_break(
    prepare: Callable[[], Command], nodes: Cluster, tmp_path: Path
) -> None:
    nodes.restore()
    command = prepare()
    addresses = [f"{each.host}:{each.port}" for each in nodes]
    file = tmp_path / "printed"

    # The programs never overlap, although the leader is killed.
    programs = [start(command(1, addresses), file) for _ in range(PROGRAMS)]
    eventually(lambda: file.read_text().count("started") >= 3, "three have worked", deadline_s=60)
    nodes.leader().kill9()
    for program in programs:
        assert program.wait(60) == 0, errors(file).read_text()
    lines = file.read_text().splitlines()
    versions = [int(line.removeprefix("started ")) for line in lines[::2]]
    assert lines == [line for each in versions for line in (f"started {each}", f"finished {each}")]
    assert versions == sorted(set(versions))
    assert len(versions) == PROGRAMS * ROUNDS

    # A program whose lock is broken notices it, and stops.
    nodes.restore()
    file.write_text("")
    program = start(command(60, addresses), file)
    try:
        eventually(lambda: "started" in file.read_text(), "it works", deadline_s=60)
        assert nodes.leader().call("LOCK.BREAK", "example") == 1
        eventually(lambda: re.search(r"lost \d+\n", file.read_text()), "it knows")
        reasons = "NOTHELD|broken|ended"  # from a renewal, a notification, or LOCK.CHECK
        eventually(lambda: re.search(reasons, errors(file).read_text()), "it says why")
    finally:
        program.kill()
        program.wait()


@pytest.mark.parametrize("prepare", [node, go])
def test_disconnected_example_stops_before_next_holder_starts(
    prepare: Callable[[], Command], nodes: Cluster, tmp_path: Path
) -> None:
    """Its only node hangs, so no server reports that the lock is lost."""
    nodes.restore()
    command = prepare()
    file = tmp_path / "printed"
    hangs, *_ = nodes.followers()
    others = [each for each in nodes if each is not hangs]
    programs = [start(command(60, [f"{hangs.host}:{hangs.port}"]), file)]
    try:
        eventually(lambda: "started" in file.read_text(), "it works", deadline_s=60)
        programs.append(start(command(60, [f"{each.host}:{each.port}" for each in others]), file))
        hangs.pause()
        eventually(lambda: file.read_text().count("started") == 2, "the other works", deadline_s=60)
        assert re.fullmatch(r"started (\d+)\nlost \1\nstarted \d+\n", file.read_text())
    finally:
        hangs.resume()
        for program in programs:
            program.kill()
            program.wait()
