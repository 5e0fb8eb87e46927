"""Parse the test reports of the compatibility suites."""

import json
import re
from pathlib import Path
from xml.etree import ElementTree

from tests.clients.compat.suite import FAILED, PASSED, SKIPPED, Case

REASON_CHARS_MAX = 240


def one_line(text: str) -> str:
    """Collapse text into one line of bounded length."""
    line = " ".join(text.split())
    return line if len(line) <= REASON_CHARS_MAX else line[: REASON_CHARS_MAX - 3] + "..."


def junit(report: Path, printed: str) -> list[Case]:
    """Parse the XML report of JUnit or `pytest --junit-xml`."""
    if not report.exists():
        return []
    return [_junit_case(element) for element in ElementTree.parse(report).iter("testcase")]


def _junit_case(element: ElementTree.Element) -> Case:
    # Include the class, to distinguish synchronous and asynchronous tests of the same name.
    name = f"{element.get('classname')}.{element.get('name')}"
    for child in element:
        # JUnit reports a stack trace for a skipped test.
        reason = one_line(child.get("message") or (child.text or "").partition("\n")[0])
        if child.tag in ("failure", "error"):
            # A Java assertion's message does not identify the assertion.
            location = re.search(r"\(\w+Test\.java:\d+\)", child.text or "")
            return Case(name, FAILED, f"{reason} {location[0]}" if location else reason)
        if child.tag == "skipped":
            return Case(name, SKIPPED, reason)
    return Case(name, PASSED)


def mocha(report: Path, printed: str) -> list[Case]:
    """Parse the output of `mocha --reporter json`."""
    if not report.exists():
        return []
    told = json.loads(report.read_text())
    cases = [Case(test["fullTitle"], PASSED) for test in told["passes"]]
    cases += [Case(test["fullTitle"], SKIPPED, "pending") for test in told["pending"]]
    cases += [
        Case(test["fullTitle"], FAILED, one_line(test["err"].get("message", "")))
        for test in told["failures"]
    ]
    return cases


def json_lines(report: Path, printed: str) -> list[Case]:
    """Parse the output of our programs: a line `{"case": name, "outcome": ..., "reason": ...}` for each case,
    and then `{"end": true}`.
    """
    cases = []
    lines = printed.splitlines()
    for line in lines:
        if line.startswith('{"case"'):
            told = json.loads(line)
            cases.append(Case(told["case"], told["outcome"], one_line(told["reason"])))
    if '{"end": true}' not in lines:
        cases.append(Case("the program comes to its end", FAILED, one_line(" ".join(lines[-8:]))))
    return cases


_VERDICT = re.compile(
    r"test: (?P<name>.*?) "
    r"(?P<verdict>passed|failed|(?:(?:tags|version) )?skipped|run test error (?P<error>.*))$",
    re.MULTILINE,
)
_FAILURE = re.compile(r"FailedTest\(name='(?P<name>.*?)', reason=(?P<reason>.*)\)")


def resp_compatibility(report: Path, printed: str) -> list[Case]:
    """Parse the output of `resp-compatibility --show-failed`: verdicts, and then reasons."""
    reasons = {match["name"]: match["reason"] for match in _FAILURE.finditer(printed)}
    cases = []
    for match in _VERDICT.finditer(printed):
        name, verdict = match["name"], match["verdict"]
        if verdict.endswith(SKIPPED):
            cases.append(Case(name, SKIPPED, verdict))
        elif match["error"] is not None:
            cases.append(Case(name, FAILED, one_line(match["error"])))
        else:
            cases.append(Case(name, verdict, one_line(reasons.get(name, ""))))
    return cases
