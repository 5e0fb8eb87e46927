"""The types that describe a suite: how it runs, and its outcome."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from tests.framework.origins import Fetched, Origin

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"

HERE = Path(__file__).parent
PROGRAMS = HERE / "programs"


class Case(NamedTuple):
    """One test of a suite."""

    name: str
    outcome: str
    """PASSED, FAILED or SKIPPED."""
    reason: str = ""
    """Why the case failed or was skipped, in one line."""


class Mode(NamedTuple):
    """How the library connects to the server."""

    name: str
    server: str
    """ONE_NODE, THREE_NODES or REDIS: see servers.py."""
    protocol: int | None = None
    """The RESP version to use, or None for the library's default."""
    way: str = "standalone"
    """The client type for our programs: standalone, cluster or sentinel."""


class Run(NamedTuple):
    """The parameters for running one suite in one mode."""

    suite: Suite
    mode: Mode
    fetched: Fetched
    host: str
    port: int
    addresses: tuple[tuple[str, int], ...]
    """The addresses of all nodes."""
    scratch: Path
    """An empty directory for the suite's report."""

    @property
    def seeds(self) -> tuple[tuple[str, int], ...]:
        """The addresses to give the client: all of them for cluster or Sentinel, and otherwise one."""
        return ((self.host, self.port),) if self.mode.way == "standalone" else self.addresses

    @property
    def url(self) -> str:
        """The server's URL."""
        return f"redis://{self.host}:{self.port}/0"

    @property
    def report(self) -> Path:
        """The path to which the command may write a report for its parser."""
        return self.scratch / "report"


Parser = Callable[[Path, str], list[Case]]
"""Parses the cases from the report file, which may be missing, and from the output."""


@dataclass(frozen=True)
class Suite:
    """The tests to run with one library."""

    library: str
    """The library's name in the table."""
    origin: Origin
    what: str
    """A description of the tests, for the table."""
    modes: Sequence[Mode]
    command: Callable[[Run], list[str]]
    parse: Parser
    prepare: Callable[[Run], None] | None = None
    """Called before the command runs."""
    environment: Mapping[str, str] = field(default_factory=dict)
    at_6379: bool = False
    """Whether the suite hard-codes localhost:6379, which must then be redirected to the server."""
    known: Mapping[str, str] = field(default_factory=dict)
    """Explanations of known failures, keyed by a substring of the case's name or message."""
    deadline_s: float = 300.0


class Outcome(NamedTuple):
    """The outcome of one suite in one mode."""

    suite: Suite
    mode: Mode
    cases: list[Case]
    seconds: float
    not_run: str = ""
    """The reason why there are no cases."""
    also_on_redis: frozenset[str] = frozenset()
    """The names of the cases that also fail on Redis."""

    def those(self, outcome: str) -> list[Case]:
        """Return the cases with this outcome."""
        return [case for case in self.cases if case.outcome == outcome]

    @property
    def unexpected(self) -> list[Case]:
        """The cases that pass on Redis but fail here, without a known reason."""
        return [
            case
            for case in self.those(FAILED)
            if case.name not in self.also_on_redis and not self.explain(case)
        ]

    def explain(self, case: Case) -> str:
        """Return the explanation of a failure, or "" if there is none."""
        said = f"{case.name} {case.reason}"
        return next((why for part, why in self.suite.known.items() if part in said), "")
