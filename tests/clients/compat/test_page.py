from tests.clients.compat import results
from tests.clients.compat.catalogue import SUITES
from tests.clients.compat.page import PAGE, render
from tests.clients.compat.results import Result

KEY = ("lockery", "2.1", "its tests")


def row_of(*every: Result) -> str:
    return next(line for line in render(every).splitlines() if line.startswith("| lockery"))


def test_table_has_row_per_library_and_column_per_client_mode():
    others = ("lockery", "2.1", "a program")
    every = [
        Result(*KEY, "one node, RESP2", passed=3, tested="today"),
        Result(*others, "standalone, three nodes, RESP3", passed=3, tested="today"),
        Result(*others, "cluster, three nodes, RESP3", passed=3, tested="today"),
    ]
    assert row_of(*every) == "| lockery | 2.1 | works | works | | not run | its tests; a program |"
    assert "\nTested: today.\n" in render(every)
    assert "## Failures" not in render(every)


def test_results_of_another_run_name_their_libraries():
    every = [
        Result("latchery", "1.0", "its tests", "one node", passed=3, tested="june"),
        Result("boltery", "1.0", "its tests", "one node", passed=3, tested="may"),
        Result(*KEY, "one node", passed=3, tested="may"),
    ]
    assert "\nTested: may.\n\nTested separately (latchery): june.\n" in render(every)


def test_redis_result_is_shown_beside_ours():
    ours = Result(*KEY, "one node", passed=3)
    there = Result(*KEY, "redis-server", passed=3)
    assert row_of(there, ours) == "| lockery | 2.1 | works | | | works | its tests |"
    there = Result(*KEY, "redis-server", passed=2, failed={"waits": "late"})
    assert "| works | | | 1 of 3 fail |" in row_of(there, ours)


def test_known_failures_show_their_reason():
    result = Result(*KEY, "one node", passed=1, failed={"waits": "it needs lists"})
    assert "| works, except: it needs lists (one node: 1 of 2 fail) |" in row_of(result)
    failed = {"waits": "it needs lists", "polls": "it needs lists"}
    result = Result(*KEY, "one node", passed=1, failed=failed)
    assert "| **does not work**: it needs lists |" in row_of(result)


def test_unknown_failures_are_listed_with_suite_output():
    result = Result(*KEY, "one node", passed=1, unknown={"stops": "`late`"})
    assert "| works in part, see [Failures](#failures) |" in row_of(result)
    assert "- lockery, stops (one node): `'late'`\n" in render([result])


def test_suite_that_was_not_run_shows_reason():
    result = Result(*KEY, "one node", not_run="npm is not installed")
    assert "| not run: npm is not installed |" in row_of(result)


def test_compatibility_page_matches_stored_results():
    every = results.kept(SUITES)
    assert [each for each in every if each.not_run] == [], "`make compat` has not run these"
    assert PAGE.read_text() == render(every), "python -m tests.clients.compat.page regenerates it"
