"""The safety docs name tests and rules that exist, and their example history is valid."""

import re
from pathlib import Path

from tests import ROOT
from tests.campaigns.safety import history_files
from tests.framework.histories.history import check

DOCS = ROOT / "docs"
PAGE = (DOCS / "safety.md").read_text()
BUGS_PAGE = (DOCS / "safety-bugs.md").read_text()
TRIGGERS = ("Default use", "Optional features", "Several faults")
README = Path(__file__).with_name("README.md")
CHECKS, _, BUG_TESTS = README.read_text().partition("\n## Tests of past safety bugs\n")
TEST_DEFINITIONS = {".py": "def {}(", ".go": "func {}(", ".ts": '("{}",', ".java": "void {}("}


def rows_of(text: str) -> list[list[str]]:
    rows = re.findall(r"^\| (?!Area |Bug |---)(.*) \|$", text, re.MULTILINE)
    assert rows
    return [row.split(" | ") for row in rows]


def test_each_documented_safety_bug_has_row_with_its_test() -> None:
    rows = rows_of(BUGS_PAGE.partition("\n## Fixed in ")[2])
    bugs = {re.split(r"(?<=\.) ", bug)[0] for _, bug, _, _ in rows}
    assert bugs - {bug for bug, _, _ in rows_of(BUG_TESTS)} == set()


def test_summary_counts_safety_bugs_by_release_and_trigger() -> None:
    summary, *releases = BUGS_PAGE.split("\n## Fixed in ")
    expected = [["Fixed in", *TRIGGERS]]
    for release in releases:
        version = release.splitlines()[0]
        groups = {each.splitlines()[0]: len(rows_of(each)) for each in release.split("\n### ")[1:]}
        counts = [groups.get(trigger, 0) for trigger in TRIGGERS]
        assert sum(counts) == len(rows_of(release)), f"{version} has a bug outside {TRIGGERS}"
        expected.append([f"[{version}](#fixed-in-{version.replace('.', '')})", *map(str, counts)])
    assert rows_of(summary) == expected


def test_each_documented_safety_bug_links_existing_test() -> None:
    for bug, _, test in rows_of(BUG_TESTS):
        link = re.fullmatch(r"\[`([^`]+)`\]\((\S+)\)", test)
        assert link, f"no test is named: {bug}"
        source = README.parent / link[2]
        assert TEST_DEFINITIONS[source.suffix].format(link[1]) in source.read_text(), link[0]


def test_each_documented_safety_bug_names_known_checks() -> None:
    section = CHECKS.partition("\n## Systematic checks\n")[2]
    known = {name.lower() for name in re.findall(r"^\| \[([\w ]+)\]", section, re.MULTILINE)}
    cells = [checks for _, checks, _ in rows_of(BUG_TESTS)]
    assert {name for cell in cells for name in cell.lower().split(", ")} == {*known, "none"}


def test_rules_cited_by_safety_page_exist() -> None:
    rules = (ROOT / "spec" / "rules.md").read_text()
    cited = set(re.findall(r"\b[IH]\d+\b", PAGE))
    assert cited
    assert [each for each in cited if f"| {each} |" not in rules] == []


def test_documented_example_history_is_linearizable(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(re.search(r"```json\n(.*?)```", CHECKS, re.DOTALL)[1])
    history = history_files.load(tmp_path / "history.jsonl")
    assert len(history.commands) == 2
    check(history)
