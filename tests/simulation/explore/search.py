"""Breadth-first search of a state space. Pure and deterministic: no bound depends on time."""

import math
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol


class Space[State, Step](Protocol):
    """A system under test. `after` and `check` report a violation by raising AssertionError."""

    def initial(self) -> State: ...

    def steps(self, state: State) -> Iterable[Step]:
        """Return the steps that are possible in a state, in a fixed order."""

    def after(self, state: State, step: Step) -> State:
        """Return the next state, and leave `state` unchanged."""

    def key(self, state: State) -> Hashable:
        """Return a small value that is equal only for states with the same possible futures."""

    def check(self, state: State) -> None:
        """Run the checks that are needed only once for each distinct state."""

    def describe(self, path: Sequence[Step]) -> list[str]:
        """Return a counterexample as lines of text."""


@dataclass(frozen=True)
class Outcome:
    depth: int
    """Every sequence of up to this many steps was checked, and broke no rule."""
    states: int
    transitions: int
    is_exhausted: bool = False
    """Whether longer sequences lead to no new state, so that the result holds at any depth."""
    violation: AssertionError | None = None
    path: tuple[Any, ...] = ()
    """The shortest sequence of steps that ends in `violation`."""


@dataclass(frozen=True)
class Search[State, Step]:
    """A state space and its bounds. The search only stops at the end of a level, or at a violation."""

    name: str
    space: Space[State, Step]
    max_depth: float = math.inf
    max_states: float = math.inf
    """No further level is started once this many states are known."""

    def run(self) -> Outcome:
        space = self.space
        initial = space.initial()
        frontier: list[tuple[State, tuple[Step, ...]]] = [(initial, ())]
        seen = {space.key(initial)}
        depth = transitions = 0
        while frontier and depth < self.max_depth and len(seen) < self.max_states:
            following = []
            while frontier:
                state, path = frontier.pop()  # frees each state as soon as it is expanded
                for step in space.steps(state):
                    transitions += 1
                    try:
                        new = space.after(state, step)
                        if (key := space.key(new)) in seen:
                            continue
                        seen.add(key)
                        space.check(new)
                    except AssertionError as violation:
                        return Outcome(
                            depth, len(seen), transitions, False, violation, (*path, step)
                        )
                    # The last level is the largest, and is never expanded.
                    is_last = depth + 1 >= self.max_depth or len(seen) >= self.max_states
                    following.append((initial, ()) if is_last else (new, (*path, step)))
            frontier, depth = following[::-1], depth + 1
        return Outcome(depth, len(seen), transitions, is_exhausted=not frontier)

    def explain(self, outcome: Outcome) -> str:
        """Return the violation and its counterexample as text; empty if there is no violation."""
        if outcome.violation is None:
            return ""
        lines = [f"{self.name}: {outcome.violation}", *self.space.describe(outcome.path)]
        return "\n    ".join(lines)
