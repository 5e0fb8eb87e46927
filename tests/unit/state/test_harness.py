"""The state and node tests run today's rules, unless they name another level."""

import re

from resplock import levels
from tests import ROOT
from tests.unit.node.servers import Server
from tests.unit.state.harness import State

UNIT_TESTS = ROOT / "tests" / "unit"


def test_harnesses_default_to_newest_level() -> None:
    assert State().table.feature_level == Server().node.table.feature_level == levels.NEWEST


def test_only_harness_creates_state_machines() -> None:
    paths = []
    for pattern in ("state/**/*.py", "node/**/*.py"):
        found = list(UNIT_TESTS.glob(pattern))
        assert found, f"no file in {UNIT_TESTS} matches {pattern}"
        paths += found
    creators = [path.name for path in paths if re.search(r"LockTable\(\)", path.read_text())]
    assert creators == ["harness.py"], "use `new_table`: a bare LockTable has the rules of 0.1.0"
