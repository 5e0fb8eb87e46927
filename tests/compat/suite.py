"""The types that describe a suite: its library's origin, how it runs, and its outcome."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"

HERE = Path(__file__).parent
ROOT = HERE.parent.parent
PROGRAMS = HERE / "programs"


class Case(NamedTuple):
    """One test of a suite."""

    name: str
    outcome: str
    """PASSED, FAILED or SKIPPED."""
    reason: str = ""
    """Why the case failed or was skipped, in one line."""


class Pip(NamedTuple):
    """PyPI packages, installed into a separate directory."""

    packages: tuple[str, ...]
    """The requirements. The first is the library, pinned with ==."""
    source: bool = False
    """Whether to fetch the source distribution too, for its tests."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].partition("==")
        return name, version


class Npm(NamedTuple):
    """npm packages, installed into a separate directory."""

    packages: tuple[str, ...]
    """The first is the library, pinned as name@version."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].rpartition("@")
        return name, version


class Maven(NamedTuple):
    """Maven Central artifacts, copied with their dependencies into a separate directory."""

    packages: tuple[str, ...]
    """group:name:version; the first is the library."""
    source: Git | None = None
    """The library's repository, for the tests, which are not on Maven Central."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        _, name, version = self.packages[0].split(":")
        return name, version


class Go(NamedTuple):
    """Go modules from the module proxy, required by a generated module."""

    packages: tuple[str, ...]
    """The first is the library, pinned as path@version."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's path and version."""
        path, _, version = self.packages[0].partition("@v")
        return path, version


class Debian(NamedTuple):
    """Debian packages, unpacked into a separate directory."""

    packages: tuple[str, ...]
    """The first is the library, pinned as name=version.*"""

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        name, _, version = self.packages[0].partition("=")
        return name, version.removesuffix(".*")


class Conda(NamedTuple):
    """A conda-forge program with its dependencies, in a separate directory."""

    package: str
    """Pinned as name=version."""

    @property
    def pinned(self) -> tuple[str, str]:
        """The package's name and version."""
        name, _, version = self.package.partition("=")
        return name, version


class Git(NamedTuple):
    """A Git repository, for a library that is in no package registry, with its PyPI dependencies."""

    url: str
    commit: str
    packages: tuple[str, ...] = ()

    @property
    def pinned(self) -> tuple[str, str]:
        """The library's name and version."""
        return self.url.rpartition("/")[2], self.commit[:7]


class Replayed(NamedTuple):
    """A library that is not fetched, because none of the supported registries has it."""

    pinned: tuple[str, str]
    """The library's name, and the version whose commands are replayed."""


class Installed(NamedTuple):
    """A library that is already installed as a test dependency."""

    pinned: tuple[str, str]
    """The library's name and version."""


Origin = Pip | Npm | Maven | Go | Debian | Conda | Git | Replayed | Installed


class Fetched(NamedTuple):
    """The location of a fetched library."""

    packages: Path
    """The directory for PYTHONPATH, NODE_PATH or the class path."""
    source: Path
    """The unpacked source distribution, the package's directory, or the clone."""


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
