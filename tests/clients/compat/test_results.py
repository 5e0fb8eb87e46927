from tests.clients.compat import parsing, results
from tests.clients.compat.results import Result
from tests.clients.compat.servers import ONE_NODE, REDIS, THREE_NODES
from tests.clients.compat.suite import FAILED, PASSED, SKIPPED, Case, Mode, Outcome, Suite
from tests.framework.origins import Pip

ONE, THREE = Mode("one node", ONE_NODE), Mode("three nodes", THREE_NODES)
LOCKERY = Suite(
    library="lockery",
    origin=Pip(("lockery==2.1",)),
    what="its tests",
    modes=(ONE, THREE),
    command=lambda run: [],
    parse=parsing.junit,
    known={"waits": "it needs lists"},
)
KEY = ("lockery", "2.1", "its tests")


def test_result_separates_known_unknown_and_skipped_cases():
    cases = [
        Case("takes", PASSED),
        Case("the leader is killed: it goes on", PASSED, "after 7 ms"),
        *(Case(name, FAILED, "late") for name in ("waits", "polls", "stops")),
        Case("sleeps", SKIPPED, "too slow"),
    ]
    outcome = Outcome(LOCKERY, ONE, cases, 1.0, also_on_redis=frozenset(["polls"]))
    assert [case.name for case in outcome.unexpected] == ["stops"]
    assert results.result_of(outcome, "today") == Result(
        *KEY,
        "one node",
        tested="today",
        passed=2,
        failed={"waits": "it needs lists", "polls": "fails on Redis too"},
        unknown={"stops": "late"},
        skipped={"too slow": 1},
        seen={"it goes on": "after 7 ms"},
    )


def test_failure_on_redis_keeps_reason_from_suite():
    mode = Mode(REDIS, REDIS)
    outcome = Outcome(LOCKERY, mode, [Case("polls", FAILED, "late")], 1.0)
    assert results.result_of(outcome, "today").failed == {"polls": "late"}


def test_the_last_result_of_each_mode_is_kept(tmp_path):
    file = tmp_path / "results.json"
    first, last = (Result(*KEY, "one node", tested=day, passed=1) for day in ("may", "june"))
    results.keep([first], [LOCKERY], file)
    results.keep([last], [LOCKERY], file)
    one, three = results.kept([LOCKERY], file)
    assert one == last
    assert three == Result(*KEY, "three nodes", not_run="it has not been run yet")
