"""Generate docs/compatibility.md from docs/compatibility.json and page.txt.

usage: python -m tests.clients.compat.page
"""

import platform
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import resplock
from tests import ROOT
from tests.clients.compat import results
from tests.clients.compat.catalogue import SUITES
from tests.clients.compat.modes import WAYS
from tests.clients.compat.results import Result
from tests.clients.compat.servers import REDIS
from tests.framework.tools import find_tool

PAGE = ROOT / "docs" / "compatibility.md"

_SUITES = "## Redis's own tests\n"
_TEXT = Path(__file__).with_name("page.txt")
"""The page's template."""


def write() -> None:
    """Write the page from the stored results."""
    PAGE.write_text(render(results.kept(SUITES)))


def render(every: Sequence[Result]) -> str:
    """Return the page. The last section is preserved, because `make redis-suites` writes it."""
    text = _TEXT.read_text()
    for place, part in (
        ("table", _table(every)),
        ("tested", _tested(every)),
        ("failures", _failures(every)),
    ):
        text = text.replace(f"{{{place}}}", part)
    return f"{text.rstrip()}\n\n{_SUITES}{PAGE.read_text().partition(_SUITES)[2]}"


def write_suites(section: str) -> None:
    """Replace the page's section on Redis's own test suites."""
    before = PAGE.read_text().partition(_SUITES)[0]
    PAGE.write_text(f"{before}{_SUITES}{section}")


def setting() -> str:
    """Describe the software versions and the date of this run."""
    node = _said("node", "--version") if shutil.which("node") else "no Node"
    redis = _said(find_tool("redis-server"), "--version").split()[2].removeprefix("v=")
    java = _said("java", "--version").split()[1] if shutil.which("java") else "no Java"
    day = time.strftime("%d %B %Y", time.gmtime()).lstrip("0")
    return (
        f"resplock {resplock.__version__}, Python {platform.python_version()}, "
        f"Node {node.lstrip('v')}, Java {java}, redis-server {redis}, {day}"
    )


def _said(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def _tested(every: Sequence[Result]) -> str:
    """Describe the run that most libraries' results come from, and name the libraries of other runs."""
    runs: dict[str, dict[str, None]] = {}
    for each in every:
        if each.tested:
            runs.setdefault(each.tested, {})[each.library] = None
    by_size = sorted(runs, key=lambda run: -len(runs[run]))
    others = [f"Tested separately ({', '.join(runs[run])}): {run}" for run in by_size[1:]]
    return ".\n\n".join([*by_size[:1], *others])


def _table(every: Sequence[Result]) -> str:
    """Return a table with a row for each library and a column for each client type."""
    rows: dict[tuple[str, str], dict[str, list[Result]]] = {}
    for each in every:
        column = REDIS if each.mode == REDIS else _way(each)
        rows.setdefault((each.library, each.version), {}).setdefault(column, []).append(each)
    lines = [
        f"| Library | Version | {' | '.join(WAYS)} | On redis-server | Tested with |",
        "| --- " * (len(WAYS) + 4) + "|",
    ]
    for (library, version), groups in rows.items():
        ours = [each for column, group in groups.items() if column != REDIS for each in group]
        what = "; ".join(dict.fromkeys(each.what for each in ours))
        verdicts = [_verdict(groups[way]) if way in groups else "" for way in WAYS]
        cells = (library, version, *verdicts, _beside(groups.get(REDIS, [])), what)
        lines.append(f"| {' | '.join(cells)} |".replace("|  |", "| |").replace("|  |", "| |"))
    return "\n".join([*lines, ""])


def _beside(results: Sequence[Result]) -> str:
    """Summarize the results of the same suites on a standalone redis-server."""
    if any(each.not_run for each in results) or not results:
        return "not run"
    return "; ".join(_failed_count(each) for each in results if each.failed) or "works"


def _failed_count(result: Result) -> str:
    return f"{len(result.failed)} of {len(result.failed) + result.passed} fail"


def _way(result: Result) -> str:
    """Return the client type. Cluster size and protocol version are omitted, because all are tested."""
    return next((way for way in WAYS if way in result.mode), WAYS[0])


def _verdict(group: Sequence[Result]) -> str:
    if all(each.not_run for each in group):
        return f"not run: {group[0].not_run}"
    ours = dict.fromkeys(why for each in group for why in each.failed.values())
    reasons = ", ".join(why for why in ours if why != results.ON_REDIS_TOO)
    if any(len(each.failed) > each.passed for each in group):
        return f"**does not work**: {reasons}"
    if any(each.unknown for each in group):
        return "works in part, see [Failures](#failures)"
    counts = "; ".join(f"{each.mode}: {_failed_count(each)}" for each in group if each.failed)
    return f"works, except: {reasons} ({counts})" if reasons else "works"


def _failures(every: Sequence[Result]) -> str:
    """List the unexplained failures, with their messages."""
    lines = [
        f"- {each.library}, {case} ({each.mode}): `{reason.replace('`', chr(39))}`"
        for each in every
        for case, reason in each.unknown.items()
    ]
    return "\n".join(["## Failures", "", *lines, "", ""]) if lines else ""


if __name__ == "__main__":
    write()
