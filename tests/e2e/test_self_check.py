"""resplock serve --check: what it says of a node, and that it leaves everything as it is."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.e2e.conftest import MakeCluster
from tests.e2e.process import COMMAND, environment


def check(*flags: object, node_id: str = "n1") -> tuple[int, dict[str, str]]:
    """The exit status, and what is said of each thing."""
    done = subprocess.run(
        [*COMMAND, "serve", "--check", "--node-id", node_id, *map(str, flags)],
        capture_output=True,
        text=True,
        env=environment({}),
    )
    assert not done.stderr, done.stderr
    lines = [line.split("  ", 1) for line in done.stdout.splitlines()]
    return done.returncode, {subject: text.strip() for subject, text in lines}


def test_a_new_node(tmp_path: Path) -> None:
    directory = tmp_path / "data"
    status, said = check("--data-dir", directory, "--port", 0)
    assert (status, said) == (
        0,
        {"settings": "valid", "data directory": f"{directory}: new", "ports": "free"},
    )
    assert not directory.exists()


def test_a_member_of_a_cluster_that_runs_and_that_does_not(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3).start()
    node, *others = cluster
    flags = ("--data-dir", node.data_dir, "--port", node.port)
    status, said = check(*flags)
    assert (status, said["data directory"]) == (0, f"{node.data_dir}: used by a running node")
    assert [text for subject, text in said.items() if " at " in subject] == ["reachable"] * 2
    node.terminate()
    others[0].terminate()
    status, said = check(*flags)
    assert status == 0
    assert said["data directory"].startswith(f"{node.data_dir}: has the data of n1 of cluster ")
    texts = sorted(text for subject, text in said.items() if " at " in subject)
    assert texts[0] == "reachable"
    assert texts[1].startswith("unreachable: ")
    node.start()


def test_problems_are_named(tmp_path: Path, make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1).start()
    node = cluster["n1"]
    status, said = check("--data-dir", tmp_path / "x", "--port", node.port)
    assert status == 1
    assert "already in use" in said["ports"].lower()
    (tmp_path / "identity").write_text("nonsense")
    status, said = check("--data-dir", tmp_path, "--port", 0)
    assert status == 1
    assert str(tmp_path / "identity") in said["data directory"]
