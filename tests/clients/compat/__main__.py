"""Run the suites of Redis clients and lock libraries, and write docs/compatibility.md."""

import argparse
import sys
from collections.abc import Iterator

from tests.clients.compat import page, results
from tests.clients.compat.catalogue import SUITES
from tests.clients.compat.running import Runner
from tests.clients.compat.servers import Servers
from tests.clients.compat.suite import FAILED, PASSED, SKIPPED, Mode, Outcome, Suite


def main() -> int:
    """Return 1 if a suite did not run, or a case that passes on Redis fails without a known reason."""
    arguments = _arguments()
    filters = arguments.only, arguments.excluded, arguments.suite, arguments.mode
    chosen = list(_chosen(*filters))
    if not chosen:
        _say(
            "no suite matches --only, --except, --suite and --mode, which are case-sensitive; see --list"
        )
        return 1
    if arguments.list:
        for suite, mode in chosen:
            _say(f"{suite.library}: {suite.what} ({mode.name})")
        return 0
    outcomes = []
    with Servers() as servers:
        runner = Runner(servers)
        for suite, mode in chosen:
            outcomes.append(runner.run(suite, mode))
            _tell(outcomes[-1])
        servers.has_failed = any(outcome.unexpected for outcome in outcomes)
    if arguments.page or not any(filters):
        tested = page.setting()
        results.keep([results.result_of(each, tested) for each in outcomes], SUITES)
        page.write()
    return int(any(outcome.not_run or outcome.unexpected for outcome in outcomes))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.clients.compat", description=__doc__)
    parser.add_argument("--only", metavar="LIBRARY", help="only libraries with this in their name")
    parser.add_argument(
        "--except",
        dest="excluded",
        metavar="LIBRARY",
        help="all libraries but those with this in their name",
    )
    parser.add_argument(
        "--suite", metavar="TEXT", help="only suites with this in their description"
    )
    parser.add_argument("--mode", metavar="TEXT", help="only modes with this in their name")
    parser.add_argument(
        "--page", action="store_true", help="store the results and write the page also after a part"
    )
    parser.add_argument("--list", action="store_true", help="show what would be run")
    return parser.parse_args()


def _chosen(
    library: str | None, excluded: str | None, what: str | None, name: str | None
) -> Iterator[tuple[Suite, Mode]]:
    for suite in SUITES:
        if (excluded and excluded in suite.library) or (what or "") not in suite.what:
            continue
        for mode in suite.modes:
            if (library or "") in suite.library and (name or "") in mode.name:
                yield suite, mode


def _tell(outcome: Outcome) -> None:
    suite, mode = outcome.suite, outcome.mode
    head = f"{suite.library} {suite.origin.pinned[1]} ({mode.name}; {suite.what})"
    if outcome.not_run:
        _say(f"{head}: NOT RUN, {outcome.not_run}")
        return
    counts = ", ".join(f"{len(outcome.those(kind))} {kind}" for kind in (PASSED, FAILED, SKIPPED))
    _say(f"{head}: {counts}; {outcome.seconds:.0f} s")
    for case in outcome.those(FAILED):
        also = " [on Redis too]" if case.name in outcome.also_on_redis else ""
        why = outcome.explain(case)
        _say(f"    {case.name}{also}: {case.reason}" + (f" ({why})" if why else ""))


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
