"""How histories are stored and checked, and which double grants are shown."""

from math import inf
from pathlib import Path

import pytest

from tests.campaigns.safety import campaign, checking, double_grants, history_files
from tests.campaigns.safety.results import DoubleGrant, Grant
from tests.framework.histories import porcupine
from tests.framework.histories.history import Command, History, Violation, check
from tests.framework.histories.stories import (
    REJECTED,
    UNKNOWN,
    Story,
    held,
    simulated,
)


def two_grants(*between: tuple[object, ...], ttl: float = inf, token: int = 5) -> History:
    """Return a history in which client 1 is granted a lock at 1 s, and client 2 at 5 s."""
    story = Story(ttl).at(1, 1, "ACQUIRE", "granted", 4)
    for command in between:
        story.at(*command)
    return story.at(5, 2, "ACQUIRE", "granted", token).ends(held(2, token), looked=6)


SAFE = two_grants((2, 1, "RELEASE", "released"))
UNANSWERED = [
    (0, client, kind, *UNKNOWN) for client in range(10, 22) for kind in ("ACQUIRE", "RELEASE")
]


class TestDoubleGrants:
    def test_double_grant_reports_both_grants(self) -> None:
        first, second = Grant("owner1", 4, 1, 1.5), Grant("owner2", 5, 5, 5.5)
        assert double_grants.find(two_grants()) == [DoubleGrant("k", inf, first, second)]

    @pytest.mark.parametrize(
        "history",
        [
            two_grants(ttl=10),
            two_grants((2, 1, "RELEASE", *REJECTED)),
            two_grants((2, 3, "RELEASE", *UNKNOWN)),
            two_grants((6, 3, "BREAK", *UNKNOWN)),
        ],
        ids=["within the TTL", "rejected release", "release by another owner", "later break"],
    )
    def test_grant_during_active_hold_is_double_grant(self, history: History) -> None:
        assert len(double_grants.find(history)) == 1
        with pytest.raises(Violation):
            check(history)

    @pytest.mark.parametrize(
        "history",
        [
            SAFE,
            two_grants(ttl=4.4),
            two_grants((2, 1, "RELEASE", *UNKNOWN)),
            two_grants((0, 3, "BREAK", *UNKNOWN)),
            two_grants((5.2, 3, "BREAK", "broken")),
        ],
        ids=["released", "expired", "unknown release", "delayed break", "concurrent break"],
    )
    def test_grant_after_possible_release_or_expiry_is_not_double_grant(
        self, history: History
    ) -> None:
        assert double_grants.find(history) == []

    @pytest.mark.parametrize("seed", range(10))
    def test_linearizable_history_has_no_double_grants(self, seed: int) -> None:
        assert double_grants.find(simulated(seed)) == []


class TestCheck:
    @pytest.mark.parametrize(
        ("external", "history", "expected"),
        [
            ("Ok", SAFE, ([], 1, 1)),
            ("Unknown", SAFE, ([], 0, 1)),
            ("Illegal", SAFE, (["porcupine"], 0, 0)),
            ("Ok", two_grants(), (["the built-in checker"], 0, 0)),
            ("Illegal", two_grants(), (["porcupine and the built-in checker"], 0, 0)),
        ],
    )
    def test_history_rejected_by_either_checker_is_violation(
        self, monkeypatch: pytest.MonkeyPatch, external: str, history: History, expected: tuple
    ) -> None:
        monkeypatch.setattr(porcupine, "check_keys", lambda *_: {"k": external})
        result = checking.check(history, uses_porcupine=True)
        rejected_by = [each.partition(":")[0] for each in result.violations]
        assert (rejected_by, result.accepted_by_porcupine, result.accepted_by_built_in) == expected
        assert result.undecided == 0

    def test_repeated_fencing_token_is_violation(self) -> None:
        result = checking.check(two_grants(token=4), uses_porcupine=False)
        assert result.violations[0].startswith("fencing tokens")
        assert len(result.double_grants) == 1

    def test_search_at_step_limit_is_undecided(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(checking, "STATES_MAX", 1)
        result = checking.check(SAFE, uses_porcupine=False)
        assert (result.undecided, result.accepted_by_built_in, result.violations) == (1, 0, [])

    def test_time_limit_skips_only_porcupine(self) -> None:
        result = checking.check(simulated(0), uses_porcupine=True, time_limit_s=0)
        assert (result.keys, result.accepted_by_built_in, result.accepted_by_porcupine) == (3, 3, 0)

    def test_double_grant_is_violation_when_search_gives_up(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(checking, "STATES_MAX", 1)
        result = checking.check(two_grants(*UNANSWERED), uses_porcupine=False)
        assert result.violations == ["mutual exclusion: k was granted while it was held"]

    @pytest.mark.parametrize(
        ("last", "is_violation"),
        [
            ((5, 2, "ACQUIRE", "granted", 5), True),
            ((5, 2, "GET", "nil"), True),
            ((5, 2, "GET", "info", "owner1", 4), False),
        ],
        ids=["double grant", "stale read", "valid"],
    )
    def test_search_decides_key_with_24_unanswered_commands(
        self, monkeypatch: pytest.MonkeyPatch, last: tuple, is_violation: bool
    ) -> None:
        monkeypatch.setattr(checking, "STATES_MAX", 1000)
        story = Story()
        for command in [*UNANSWERED, (1, 1, "ACQUIRE", "granted", 4), last]:
            story.at(*command)
        result = checking.check(story.ends({}, is_complete=False), uses_porcupine=False)
        rejected_by = [each.partition(":")[0] for each in result.violations]
        assert (rejected_by, result.undecided) == (["the built-in checker"] * is_violation, 0)


class TestFiles:
    @pytest.fixture(autouse=True)
    def without_porcupine(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(checking, "porcupine_skip_reason", lambda: "go is not installed")

    def test_saved_history_round_trips(self, tmp_path: Path) -> None:
        history = two_grants((2, 1, "RELEASE", *UNKNOWN))
        history_files.save(history, tmp_path / "history.jsonl.gz")
        assert history_files.load(tmp_path / "history.jsonl.gz") == history

    @pytest.mark.parametrize(
        ("history", "status", "text"),
        [(SAFE, 0, "\nlinearizable\n"), (two_grants(), 1, "k was granted to owner1 at 1.500 s")],
    )
    def test_check_flag_reports_verdict_of_saved_history(
        self,
        tmp_path: Path,
        capsys: pytest.CaptureFixture,
        history: History,
        status: int,
        text: str,
    ) -> None:
        history_files.save(history, tmp_path / "history.jsonl.gz")
        assert campaign.main(["--check", str(tmp_path / "history.jsonl.gz")]) == status
        assert text in capsys.readouterr().out

    def test_incomplete_history_with_all_fields_round_trips(self, tmp_path: Path) -> None:
        fields = {"shared": True, "limit": 3, "permits": 2, "reentrant": True, "request": "r"}
        command = Command(0, 0, "SET NX", "k", "a", 0.0, queue=("b", "c"), **fields)
        history = History({}, [command], {}, is_complete=False)
        history_files.save(history, tmp_path / "history.jsonl.gz")
        assert history_files.load(tmp_path / "history.jsonl.gz") == history

    def test_undecided_history_exits_with_status_3(
        self, tmp_path: Path, capsys: pytest.CaptureFixture, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(checking, "STATES_MAX", 1)
        history_files.save(SAFE, tmp_path / "history.jsonl.gz")
        assert campaign.main(["--check", str(tmp_path / "history.jsonl.gz")]) == 3
        assert "undecided for 1 of 1 locks" in capsys.readouterr().out

    @pytest.mark.parametrize(
        ("content", "text"),
        [("", "no commands"), ('\ufeff{"after": {}}\r\n{"kind": "GET"}\r\n', "line 2: KeyError")],
    )
    def test_malformed_history_file_exits_with_status_2(
        self, tmp_path: Path, capsys: pytest.CaptureFixture, content: str, text: str
    ) -> None:
        (tmp_path / "history.jsonl").write_text(content, encoding="utf-8")
        assert campaign.main(["--check", str(tmp_path / "history.jsonl")]) == 2
        assert text in capsys.readouterr().out
