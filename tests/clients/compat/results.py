"""Store the result of each suite and mode in docs/compatibility.json, one per line.

The page is generated from this file, so that suites can run separately.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from tests import ROOT
from tests.clients.compat.servers import REDIS
from tests.clients.compat.suite import FAILED, PASSED, SKIPPED, Case, Mode, Outcome, Suite

FILE = ROOT / "docs" / "compatibility.json"
ON_REDIS_TOO = "fails on Redis too"
"""The reason given for a failure that also occurs on Redis."""
KILLED = ("the leader is killed: ", "the node is killed and comes back: ")
"""The name prefixes of the cases that report what they observed during a failover."""


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of one suite in one mode.

    tested   the versions of resplock and the other software, and the date
    failed   the known reason for each failed case
    unknown  the suite's own message for each unexplained failure
    skipped  the number of skipped cases, by reason
    seen     what each case observed while the leader was killed
    not_run  the reason why there are no cases
    """

    library: str
    version: str
    what: str
    mode: str
    tested: str = ""
    passed: int = 0
    failed: dict[str, str] = {}
    unknown: dict[str, str] = {}
    skipped: dict[str, int] = {}
    seen: dict[str, str] = {}
    not_run: str = ""


def result_of(outcome: Outcome, tested: str) -> Result:
    """Summarize an outcome."""
    suite, passed = outcome.suite, outcome.those(PASSED)
    failed = {case.name: _reason(outcome, case) for case in outcome.those(FAILED)}
    return Result(
        *_key(suite, outcome.mode),
        tested=tested,
        passed=len(passed),
        failed={name: reason for name, reason in failed.items() if reason},
        unknown={case.name: case.reason for case in outcome.those(FAILED) if not failed[case.name]},
        skipped=dict(Counter(case.reason for case in outcome.those(SKIPPED))),
        seen={
            case.name.partition(": ")[2]: case.reason
            for case in passed
            if case.name.startswith(KILLED) and case.reason
        },
        not_run=outcome.not_run,
    )


def _reason(outcome: Outcome, case: Case) -> str:
    """Return the known reason for a failure, if any. Failing on Redis too counts as a reason."""
    if outcome.mode.server == REDIS:
        return case.reason or "it says no reason"
    also = ON_REDIS_TOO if case.name in outcome.also_on_redis else ""
    return outcome.explain(case) or also


def _key(suite: Suite, mode: Mode) -> tuple[str, str, str, str]:
    return suite.library, suite.origin.pinned[1], suite.what, mode.name


def kept(suites: Sequence[Suite], file: Path = FILE) -> list[Result]:
    """Return the stored results for all modes of these suites, in order, with placeholders for missing
    ones."""
    lines = file.read_text().splitlines() if file.exists() else []
    results = [msgspec.json.decode(line, type=Result) for line in lines]
    known = {(each.library, each.version, each.what, each.mode): each for each in results}
    keys = [_key(suite, mode) for suite in suites for mode in suite.modes]
    return [known.get(key) or Result(*key, not_run="it has not been run yet") for key in keys]


def keep(results: Iterable[Result], suites: Sequence[Suite], file: Path = FILE) -> None:
    """Store these results, replacing earlier ones for the same suite and mode."""
    new = {(each.library, each.version, each.what, each.mode): each for each in results}
    every = [
        new.get((each.library, each.version, each.what, each.mode), each)
        for each in kept(suites, file)
    ]
    lines = [msgspec.json.encode(each).decode() for each in every if each.tested]
    file.write_text("\n".join([*lines, ""]))
