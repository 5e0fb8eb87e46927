"""Derive the cases of the fault matrix from fault-free runs, and run them.

A case is one mishap to the first message of one shape, in one scenario, with a new driver and a new lock.
"""

import itertools
import re
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from resplock.resp.commands import find_by_full_name
from resplock.resp.flags import Flag
from tests.clients.conformance import servers
from tests.clients.conformance.clients import Client, Feature
from tests.clients.conformance.faults.mishaps import MISHAPS, Mishap
from tests.clients.conformance.faults.scenarios import SCENARIOS
from tests.clients.conformance.faults.story import Story
from tests.clients.conformance.harness import Trial, describe
from tests.clients.conformance.servers import Servers, Setup
from tests.framework.beliefs import Rule, Violation

_WORKERS = 8
"""Most of a case's time is spent waiting for the client's timeouts."""
_ATTEMPTS = 3
"""How often in a row a case must fail, if a slow machine could be the cause."""


class Case(NamedTuple):
    scenario: str
    shape: str = ""
    mishap: Mishap | None = None

    def __str__(self) -> str:
        return f"{self.scenario}: {f'{self.mishap.name} of {self.shape}' if self.mishap else 'no fault'}"


class Failure(NamedTuple):
    case: Case
    rule: Rule | None
    """The oracle's rule that was broken, or None if a step failed or the fault never fired."""
    report: str

    @property
    def is_certain(self) -> bool:
        """Whether a slow machine cannot be the cause.

        An orphan may only await a slow cancellation, and a driver may report its start a short TTL late.
        """
        return (
            self.rule not in (None, Rule.NO_ORPHAN)
            and not SCENARIOS[self.case.scenario].has_short_ttl
        )


class Matrix:
    """Runs cases for one client. Use `start`."""

    def __init__(self, client: Client, release: str | None, cleanup: ExitStack) -> None:
        self.client = client
        self.repeated: list[Failure] = []
        """The uncertain failures after which a case was run again."""
        self._release, self._cleanup = release, cleanup
        self._servers: dict[bool, Servers] = {}
        self._numbers = itertools.count(1)
        self._shapes: dict[str, list[str]] = {}
        """For each scenario, the shapes of its fault-free run."""

    def plan(self, names: Iterable[str] = SCENARIOS) -> list[Case]:
        """Return the cases of these scenarios, for the messages that the client exchanges without a fault."""
        names = [name for name in names if not SCENARIOS[name].needs & self.client.lacks]
        if failures := self.run(map(Case, names)):
            raise FaultFreeRunFailed(failures[0])
        cases: list[Case] = []
        # A process that exits after its only lock may or may not send its LOCK.UNWATCH first.
        seen = {"LOCK.UNWATCH ..."} if Feature.MANY_LOCKS in self.client.lacks else set()
        for name in names:
            has_short_ttl = SCENARIOS[name].has_short_ttl
            for shape in self._shapes[name]:
                # Handshakes, watches and pushes are faulted only in the first scenario that has them.
                if _is_write(shape) or shape not in seen:
                    cases += [
                        Case(name, shape, each)
                        for each in MISHAPS
                        if each.applies_to(shape, has_short_ttl)
                    ]
                seen.add(shape)
        return cases

    def run(self, cases: Iterable[Case]) -> list[Failure]:
        cases = list(cases)
        for is_secure in {SCENARIOS[case.scenario].is_secure for case in cases} - set(
            self._servers
        ):
            setup = Setup(release=self._release)
            started = servers.start(setup.secured() if is_secure else setup)
            self._servers[is_secure] = self._cleanup.enter_context(started)
        with ThreadPoolExecutor(_WORKERS) as threads:
            return [*filter(None, threads.map(self._run_until_certain, cases))]

    def _run_until_certain(self, case: Case) -> Failure | None:
        for _ in range(_ATTEMPTS - 1):
            failure = self._run_once(case)
            if failure is None or failure.is_certain:
                return failure
            self.repeated.append(failure)
        return self._run_once(case)

    def _run_once(self, case: Case) -> Failure | None:
        scenario = SCENARIOS[case.scenario]
        with ExitStack() as cleanup:
            trial = Trial(self.client, self._servers[scenario.is_secure], cleanup)
            trial.lock = f"lock-{next(self._numbers)}"
            try:
                story = Story(trial, scenario.ttl_s, case.shape, case.mishap)
                scenario.play(story)
                own_shapes = [*trial.proxy.shapes]
                story.end()
                assert not story.rule or story.rule.fired.is_set(), "the planned fault never fired"
            except Exception as error:  # noqa: BLE001 - reported with the other cases
                sent = [
                    f"  sent | {b' '.join(each).decode()}" for each in trial.proxy.commands()[-30:]
                ]
                report = "\n".join([str(case), describe(error, trial), *sent])
                return Failure(case, error.rule if isinstance(error, Violation) else None, report)
        if case.mishap is None:
            # The writes of `Story.end` are those of the scenario `cycle`. Other messages may just be late.
            self._shapes[case.scenario] = [
                shape for shape in trial.proxy.shapes if shape in own_shapes or not _is_write(shape)
            ]
        return None


def _is_write(shape: str) -> bool:
    command = find_by_full_name(shape.split()[0].encode())
    return command is not None and Flag.WRITE in command.flags


class FaultFreeRunFailed(AssertionError):
    """A scenario has failed without any fault from the matrix."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.report)
        self.failure = failure


@contextmanager
def start(client: Client, release: str | None = None) -> Iterator[Matrix]:
    """Yield a matrix, whose servers run this checkout or a release."""
    with ExitStack() as cleanup:
        yield Matrix(client, release, cleanup)


def expect_no_failure(client: Client, scenario: str, cases: str) -> None:
    """Run those cases of one scenario that match a regex."""
    with start(client) as running:
        selected = select(running.plan([scenario]), cases)
        assert selected, f"no case matches {cases!r}"
        failures = running.run(selected)
    assert not failures, "\n\n".join(each.report for each in failures)


def select(cases: Iterable[Case], regex: str) -> list[Case]:
    return [case for case in cases if re.search(regex, str(case))]
