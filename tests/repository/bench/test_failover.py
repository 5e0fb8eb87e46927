from pathlib import Path
from typing import Any

import hiredis
import pytest

from bench.clients.load import Grant, longest_gap, outcome_of
from bench.failover import Limit, Result, replies, times
from bench.systems.cluster import Node


class TestGap:
    @pytest.mark.parametrize(
        ("granted_s", "expected"),
        [
            ([], 10.0),
            ([1.0, 2.0, 9.5], 7.5),
            ([4.0], 6.0),
            ([-3.0, 5.0, 12.0], 5.0),  # grants outside the window do not count
        ],
    )
    def test_gap_is_longest_grantless_period(self, granted_s: list[float], expected: float) -> None:
        node = Node(Path(), "n1")
        grants = [Grant(node, at - 0.1, at) for at in granted_s]
        assert longest_gap(grants, 0.0, 10.0) == expected


class TestOutcome:
    @pytest.mark.parametrize(
        ("reply", "expected"),
        [
            ([b"status", b"granted", b"version", 3], "granted"),
            ([b"status", b"held", b"owner", b"a"], "held"),
            (b"OK", "granted"),
            (None, "held"),
            (hiredis.ReplyError("INDOUBT its fate is unknown"), "INDOUBT"),
            (hiredis.ReplyError("CLUSTERDOWN no leader"), "CLUSTERDOWN"),
        ],
    )
    def test_outcome_is_status_or_error_code(self, reply: Any, expected: str) -> None:
        assert outcome_of(reply) == expected


class TestFailover:
    RESULT = Result(
        "kill", [40.0, 60.0, 90.0, 2000.0], [Limit(50, 100), Limit(99, 1000)], {"granted": 12345}
    )

    def test_result_shows_percentiles_and_missed_limits(self) -> None:
        assert times(self.RESULT).split() == [
            *("kill", "4", "60", "ms", "2,000", "ms", "2,000", "ms")
        ]
        assert self.RESULT.missed == ["kill: p99 at most 1,000 ms"]
        assert self.RESULT._replace(limits=[Limit(50, 60), Limit(100, 2000)]).missed == []

    def test_reply_table_has_column_per_outcome(self) -> None:
        other = self.RESULT._replace(what="pause", outcomes={"INDOUBT": 2, "granted": 1})
        header, *lines = (line.split() for line in replies([self.RESULT, other]))
        assert header[-2:] == ["granted", "INDOUBT"]
        assert lines == [["kill", "12,345", "0"], ["pause", "1", "2"]]
