"""Golden files for intricate scenarios: commands, each followed by its effects (see `script`).

After an intended change, run `python -m pytest tests/unit/raft/test_golden.py --rewrite` and review the
diff.
"""

from pathlib import Path

import pytest

from tests.unit.raft.script import rewrite

SCRIPTS = sorted((Path(__file__).parent / "golden").glob("*.txt"))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_script_output_matches_golden_file(path: Path, request: pytest.FixtureRequest) -> None:
    before = path.read_text()
    after = rewrite(before).rstrip("\n") + "\n"
    if request.config.getoption("--rewrite"):
        path.write_text(after)
    else:
        assert after.splitlines() == before.splitlines()


def test_golden_files_are_found() -> None:
    """With a wrong path, the parametrized test would have no cases."""
    assert len(SCRIPTS) >= 15


def test_invalid_script_command_raises_error() -> None:
    with pytest.raises(ValueError, match="no such command: deliberate n1"):
        rewrite("deliberate n1\n")
    with pytest.raises(ValueError, match="no append is in flight from n1 to n2"):
        rewrite("cluster 3\n\ndeliver n1 n2 append\n")
    with pytest.raises(ValueError, match="no such change: dismiss"):
        rewrite("cluster 3\n\nchange n1 dismiss n2\n")
