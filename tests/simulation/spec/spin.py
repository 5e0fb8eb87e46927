"""Build and run Spin's verifier for a model in `spec/`, and turn its runs into lists of events.

Fails closed: a search that hits a depth or memory limit, output that is not understood, an unknown switch and
a missing tool all raise `SpinError`. Nothing depends on time, so results are the same on every machine.

A model prints one *event* per line, as `@name argument...`. `spec/common.h` defines `require` and `witness`.
"""

import atexit
import functools
import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from tests import ROOT

SPEC = ROOT / "spec"
IS_THOROUGH = bool(os.environ.get("RESPLOCK_THOROUGH"))
"""Whether to use the full bounds, as `make spec` does."""


def bound[T](ci: T, full: T) -> T:
    """Choose between the small value that CI uses and the value for `make spec`."""
    return full if IS_THOROUGH else ci


class SpinError(AssertionError):
    """A check failed, or did not finish."""


class Event(NamedTuple):
    """One line that the model printed. Decimal arguments are converted to integers."""

    name: str
    args: tuple[int | str, ...]

    def __str__(self) -> str:
        return " ".join(map(str, (self.name, *self.args)))


@dataclass(frozen=True)
class Search:
    """The result of an exhaustive search that found no violation."""

    states: int
    depth: int
    witnesses: frozenset[str]
    """The names of the witnesses that were reached."""


@dataclass(frozen=True)
class Model:
    """A Promela file, with values for its bounds and switches."""

    path: Path
    switches: tuple[tuple[str, int], ...] = ()
    depth_max: int = field(default=1_000_000, compare=False)
    memory_max_mib: int = 4096

    @classmethod
    def named(cls, name: str, **switches: int) -> Model:
        """Return the model `spec/NAME.pml`."""
        return cls(SPEC / f"{name}.pml").where(**switches)

    def where(self, **switches: int) -> Model:
        """Return a copy with more `-D` switches."""
        source = self.path.read_text()
        for name in switches:
            if not re.search(rf"\b{name}\b", source):
                raise SpinError(f"{self.path.name} has no switch {name}")
        merged = dict(self.switches) | {name: int(value) for name, value in switches.items()}
        return replace(self, switches=tuple(sorted(merged.items())))

    def __str__(self) -> str:
        switches = (f"{name}={value}" for name, value in self.switches if value)
        return " ".join([self.path.name, *switches])

    @property
    def witnesses(self) -> frozenset[str]:
        """The names of all witnesses in the source."""
        return frozenset(re.findall(r"\bwitness\((\w+),", self.path.read_text()))

    def verify(self, unreachable: tuple[str, ...] = ()) -> Search:
        """Search all states. Every property must hold, and every witness must be reached.

        unreachable: the witnesses that these bounds or switches rule out.
        """
        output, trail = self._search(breadth_first=False)
        if trail is not None:
            steps = "\n".join(map(str, trail))
            raise SpinError(f"{self}: {_first_error(output)}\n{steps}")
        reached = frozenset(re.findall(r"^witness: (\w+)$", output, re.MULTILINE))
        if missing := self.witnesses - reached - set(unreachable):
            raise SpinError(f"{self}: witnesses not reached: {', '.join(sorted(missing))}")
        states, depth = _number(output, r"(\S+) states, stored"), _number(output, r"reached (\d+)")
        self._report(f"holds in all {states:,} states, {len(reached)} witnesses reached")
        return Search(states, depth, reached)

    def counterexample(self, violated: str) -> list[Event]:
        """Return a shortest run that violates a property. It must be the `require` named `violated`."""
        output, trail = self._search(breadth_first=True)
        if trail is None:
            raise SpinError(f"{self}: expected a violation of {violated}, but found none")
        names = [event.name for event in trail]
        end = names.index("violated") if "violated" in names else None
        if end is None or trail[end].args != (violated,):
            steps = "\n".join(map(str, trail))
            raise SpinError(f"{self}: expected {violated}, but: {_first_error(output)}\n{steps}")
        self._report(f"violates {violated} after {end} events, as expected")
        return trail[:end]

    def run_to(self, witness: str) -> list[Event]:
        """Return a shortest legal run that reaches a witness."""
        output, trail = self._search(breadth_first=True, stop_at=witness)
        if trail is None or "stopped at witness" not in _first_error(output):
            raise SpinError(f"{self}: found no legal run to the witness {witness}\n{output}")
        return trail

    def random_run(self, seed: int, steps: int = 2000) -> list[Event]:
        """Return a random legal run. `steps` counts statements, so the last action may be cut short."""
        command = ["spin", *self._defines(), "-T", "-B", f"-n{seed}", f"-u{steps}", self.path.name]
        output = _run(command, _copy(self.path))
        if re.search(r"Error|@violated", output):
            raise SpinError(f"{self}, seed {seed}:\n{output}")
        # The step limit can interrupt a line, which Spin then ends with a row of dashes.
        return _events(re.sub(r"^\s*@.*-{5,}$", "", output, flags=re.MULTILINE))

    def _report(self, result: str) -> None:
        print(f"\n{self}: {result}")  # noqa: T201 (the report of `make spec`)

    def _defines(self) -> list[str]:
        return [f"-D{name}={value}" for name, value in self.switches]

    def _search(self, breadth_first: bool, stop_at: str = "") -> tuple[str, list[Event] | None]:
        """Return the verifier's output, and the events up to its first error, if any."""
        directory = _build(self, breadth_first)
        output = _run(["./pan", "-n", "-b", f"-m{self.depth_max}"], directory, stop_at)
        if re.search(r"too small|depth limit|out of memory|MEMLIM bound", output):
            raise SpinError(f"{self}: the search hit a limit\n{output}")
        if _number(output, r"errors: (\d+)"):
            return output, _events(_run(["./pan", "-r", "-S"], directory))
        if "Search not completed" in output:
            raise SpinError(f"{self}: the search is incomplete\n{output}")
        return output, None


def _copy(path: Path) -> Path:
    """Copy a model to a new temporary directory, because Spin writes files beside it."""
    directory = Path(tempfile.mkdtemp(dir=_scratch()))
    for source in (path, SPEC / "common.h", Path(__file__).with_name("witness.c")):
        shutil.copy(source, directory)
    return directory


@functools.cache
def _scratch() -> str:
    directory = tempfile.mkdtemp(prefix="resplock-spin-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory


@functools.cache
def _build(model: Model, breadth_first: bool) -> Path:
    """Compile the verifier, and return its directory."""
    directory = _copy(model.path)
    # -o2 keeps variables that are only printed in the state, where a replay needs them.
    command = ["spin", "-DRECORD_WITNESSES", *model._defines(), "-o2", "-a", model.path.name]
    if "rror" in (output := _run(command, directory)):
        raise SpinError(f"{model}:\n{output}")
    # For small bounds, optimizing takes longer than it saves.
    flags = [bound("-O0", "-O2"), "-w", "-DSAFETY", "-DNOFAIR", f"-DMEMLIM={model.memory_max_mib}"]
    flags += ["-DBFS"] if breadth_first else []
    _run(["gcc", "-std=gnu23", *flags, "-o", "pan", "pan.c", "witness.c"], directory)
    return directory


def _run(command: list[str], directory: Path, stop_at: str = "") -> str:
    if missing := [tool for tool in ("spin", "gcc") if shutil.which(tool) is None]:
        raise SpinError(f"install the Debian packages {' and '.join(missing)}, or run `make spec`")
    result = subprocess.run(
        command,
        cwd=directory,
        env=os.environ | {"STOP_AT_WITNESS": stop_at},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise SpinError(f"{' '.join(command)} exited with {result.returncode}:\n{result.stdout}")
    return result.stdout


def _events(output: str) -> list[Event]:
    lines = (line.split() for line in re.findall(r"^\s*@(.+)\n", output, re.MULTILINE))
    return [
        Event(name, tuple(int(arg) if re.fullmatch(r"-?\d+", arg) else arg for arg in args))
        for name, *args in lines
    ]


def _number(output: str, pattern: str) -> int:
    if (match := re.search(pattern, output)) is None:
        raise SpinError(f"no match for {pattern!r} in the verifier's output:\n{output}")
    return int(float(match[1]))  # large counts have an exponent


def _first_error(output: str) -> str:
    match = re.search(r"^pan:1: (.*)", output, re.MULTILINE)
    return match[1] if match else output
