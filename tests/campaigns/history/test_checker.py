"""The checker accepts each documented reason for the end of a hold, but only for the end that it explains."""

import re

import pytest

from tests import ROOT
from tests.campaigns.history.checker import Checker, Violation
from tests.campaigns.history.journal import Attempt, Call, Identity, Journal
from tests.campaigns.history.questions import Answer, Question
from tests.campaigns.history.workload import OPERATOR, REASON

pytestmark = pytest.mark.fast

ENDS = ("released", "expired", "broken", "deleted")
(DOCUMENTED,) = re.findall(
    r"The REASON of LOCK.BREAK, (.*)", (ROOT / "docs" / "lock-commands.md").read_text()
)


def accepts(end: str, reason: str | None) -> bool:
    """Return whether the checker accepts a correct record of a hold, with this reason."""
    client = Identity("resplock.Lock", "app", "worker", "exclusive", is_native=True)
    attempt = Attempt(client, "job", "me", 1_000, Call(0, 1, True), version=7, gone_at=2_000)
    if end != "expired":
        attempt.endings.append((end, Call(1_000, 1_001, True)))
    by = OPERATOR if end in ("broken", "deleted") else None
    record = {
        "key": "job",
        "owner": "me",
        "owner_masked": False,
        "mode": "exclusive",
        "version": 7,
        "user": "app",
        "client_name": "worker",
        "connection": "open",
        "acquired_at": 0,
        "renewed_at": None,
        "ended_at": 1_000,
        "end": end,
        "end_version": 7,
        "reason": reason,
        "by_user": by,
        "by_client_name": by,
        "late_count": 0,
    }
    answer = Answer([record], [], set(), is_unanswered=False, is_complete=True, is_cut_short=False)
    try:
        Checker(Journal([attempt])).check(Question("holds"), answer, stopped_nodes=set())
    except Violation as violation:
        if "wrong reason" not in str(violation):
            raise
        return False
    return True


@pytest.mark.parametrize("reason", [REASON, *re.findall(r"`([\w-]+)`", DOCUMENTED)])
def test_documented_reason_is_accepted_for_one_end(reason: str) -> None:
    assert sum(accepts(end, reason) for end in ENDS) == 1


@pytest.mark.parametrize("end", ENDS)
def test_unknown_reason_is_rejected_and_only_break_needs_one(end: str) -> None:
    assert not accepts(end, "unknown")
    assert accepts(end, None) == (end != "broken")
