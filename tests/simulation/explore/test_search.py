"""The breadth-first search and its report, on a counter that can be incremented and doubled."""

from collections.abc import Sequence
from dataclasses import dataclass

import pytest

from tests.simulation.explore import campaign
from tests.simulation.explore.search import Outcome, Search


@dataclass(frozen=True)
class Counter:
    modulus: int = 1000
    forbidden: int = -1

    def initial(self) -> int:
        return 1

    def steps(self, state: int) -> list[str]:
        return ["increment", "double"]

    def after(self, state: int, step: str) -> int:
        return (state + 1 if step == "increment" else state * 2) % self.modulus

    def key(self, state: int) -> int:
        return state

    def check(self, state: int) -> None:
        if state == self.forbidden:
            raise AssertionError(f"reached {state}")

    def describe(self, path: Sequence[str]) -> list[str]:
        return list(path)


def test_counterexample_is_shortest() -> None:
    outcome = Search("counter", Counter(forbidden=10)).run()
    assert (outcome.depth, outcome.path) == (3, ("increment", "double", "increment", "double"))


def test_bounds_end_search_after_a_whole_level() -> None:
    expected = Outcome(depth=3, states=7, transitions=8)
    assert Search("counter", Counter(), max_depth=3).run() == expected
    assert Search("counter", Counter(), max_states=5).run() == expected


def test_finite_space_is_exhausted() -> None:
    outcome = Search("counter", Counter(modulus=8)).run()
    assert (outcome.is_exhausted, outcome.states) == (True, 8)


# Other tests may have left threads in this process, but the workers use none of their locks.
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_report_has_depths_and_counterexample(monkeypatch, capsys) -> None:
    searches = [Search("safe", Counter()), Search("unsafe", Counter(forbidden=3))]
    monkeypatch.setattr(campaign, "all_searches", lambda: searches)
    assert campaign.main(["--only", "safe", "--depth", "3", "--jobs", "1"]) == 0
    assert capsys.readouterr().out.splitlines()[2].split()[:4] == ["safe", "3", "7", "8"]
    assert campaign.main(["--depth", "3", "--jobs", "1"]) == 1
    assert "unsafe: reached 3\n    increment\n    increment\n" in capsys.readouterr().out
