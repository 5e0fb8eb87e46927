"""Read the JUnit reports that tests/framework/reporting.py makes each pytest run write."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from scripts.gates.catalog import EXPECTED_SKIPS


def _cases(directory: Path) -> Iterator[tuple[str, ElementTree.Element]]:
    for report in sorted(directory.glob("*.xml")):
        for case in ElementTree.parse(report).iter("testcase"):
            yield f"{case.get('classname')}::{case.get('name')}", case


def unexpected_skips(directory: Path) -> list[str]:
    """Return each test or module that was skipped for an unexpected reason, with that reason."""
    return [
        f"{name}: {skip.text}"
        for name, case in _cases(directory)
        for skip in case.iter("skipped")
        if skip.get("type") != "pytest.xfail"
        and not any(reason in (skip.text or "") for reason in EXPECTED_SKIPS)
    ]


def write_durations(directory: Path) -> None:
    """Write durations.txt, with the total time of each test function, longest first."""
    times: dict[str, list[float]] = defaultdict(list)
    for name, case in _cases(directory):
        times[name.partition("[")[0]].append(float(case.get("time", 0)))
    rows = sorted(((sum(each), len(each), name) for name, each in times.items()), reverse=True)
    if rows:
        lines = [f"{total_s:8.2f} {count:6} {name}\n" for total_s, count, name in rows]
        (directory / "durations.txt").write_text("".join([" seconds  cases test\n", *lines]))
