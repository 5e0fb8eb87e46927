"""Parsing the output of Redis's own test suites, and the reasons for skipped tests."""

from tests.clients.redis_suites.runner import (
    Outcome,
    outcomes_in,
    reason_of,
    section,
    skipped_page,
)

PRINTED = """
[ready]: 4711
\x1b[1;37;49mTesting unit/type/list\x1b[0m
[\x1b[0;32;49mok\x1b[0m]: LPOS basic usage - listpack (2 ms)
[\x1b[0;31;49merr\x1b[0m]: LPOS RANK in tests/unit/type/list.tcl
Expected '1' to be equal to '2'
[skip]: SWAPDB awakes blocked client
[ignore]: Test LTRIM on plain nodes: Tag: needs:debug denied
*** [err]: LPOS RANK in tests/unit/type/list.tcl
Expected '1' to be equal to '2'
"""


def test_outcomes_are_parsed_from_suite_output() -> None:
    assert list(outcomes_in(PRINTED.splitlines())) == [
        Outcome("LPOS basic usage - listpack", "ok"),
        Outcome("LPOS RANK in tests/unit/type/list.tcl", "err", "Expected '1' to be equal to '2'"),
        Outcome("SWAPDB awakes blocked client", "skip"),
        Outcome("Test LTRIM on plain nodes: Tag: needs:debug denied", "ignore"),
    ]


def test_each_skipped_test_has_a_reason() -> None:
    assert reason_of("SWAPDB awakes blocked client").startswith("SWAPDB is not supported")
    assert reason_of("x: Tag: needs:debug denied") == "DEBUG exposes Redis internals"


def test_page_shows_counts_and_skip_reasons() -> None:
    outcomes = [
        *(Outcome("LPOS basic usage", "ok"), Outcome("LPOS RANK", "err", "2")),
        Outcome("SWAPDB awakes blocked client", "skip"),
        Outcome("Tag: external:skip denied", "ignore"),
    ]
    shown = section({"list": outcomes, "acl": outcomes[:1]})
    assert "\n| `unit/type/list` | 1 | 1 | 2 |\n| `unit/acl` | 1 | 0 | 0 |\n" in shown
    shown = skipped_page({"list": outcomes})
    assert "\n| SWAPDB is not supported | SWAPDB awakes blocked client |\n" in shown
    assert "\n| the test needs a dedicated server | a group of tests |\n" in shown
