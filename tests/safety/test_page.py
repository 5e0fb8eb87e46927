"""The safety docs name tests and rules that exist, and their example history is valid."""

from __future__ import annotations

import re
from pathlib import Path

from tests.framework.histories.history import check
from tests.safety import history_files

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "safety.md").read_text()
TEST_DEFINITIONS = {".py": "def {}(", ".go": "func {}(", ".ts": '("{}",'}


def test_each_documented_safety_bug_links_existing_test() -> None:
    rows = re.findall(r"^\| (?!Bug |---).*", (DOCS / "safety-bugs.md").read_text(), re.MULTILINE)
    assert rows
    for row in rows:
        link = re.search(r"\[`([^`]+)`\]\((\.\./\S+)\) \|$", row)
        assert link, f"no test is named: {row}"
        source = DOCS / link[2]
        assert TEST_DEFINITIONS[source.suffix].format(link[1]) in source.read_text(), link[0]


def test_each_documented_safety_bug_names_known_checks() -> None:
    section = PAGE.partition("### Systematic checks")[2].partition("\n#")[0]
    known = {name.lower() for name in re.findall(r"^\| \[([\w ]+)\]", section, re.MULTILINE)}
    cells = re.findall(
        r"\| ([^|]+) \| \[`.*\) \|$", (DOCS / "safety-bugs.md").read_text(), re.MULTILINE
    )
    assert {name for cell in cells for name in cell.lower().split(", ")} == {*known, "none"}


def test_rules_cited_by_safety_page_exist() -> None:
    rules = (DOCS.parent / "tests" / "README.md").read_text()
    cited = set(re.findall(r"\b[IH]\d+\b", PAGE))
    assert cited
    assert [each for each in cited if f"| {each} |" not in rules] == []


def test_documented_example_history_is_linearizable(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(re.search(r"```json\n(.*?)```", PAGE, re.DOTALL)[1])
    history = history_files.load(tmp_path / "history.jsonl")
    assert len(history.commands) == 2
    check(history)
