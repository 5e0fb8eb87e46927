"""Probes of the limits on logging, statistics and the event loop's background work."""

from typing import Any
from unittest.mock import Mock, patch

from structlog.testing import capture_logs

from resplock.node.pacing import Pacing
from resplock.server.process import heap
from resplock.server.reporting.error_counts import OTHERS, ErrorCounts
from resplock.server.reporting.throttled_warnings import ThrottledWarnings
from resplock.system.streams import StandardStream
from tests.unit.limits.probes.harness import (
    Session,
    each,
    probe,
)


@probe("LOG_LINES_QUEUED_MAX")
def lines_for_stalled_writer(n: int) -> bool:
    with patch("threading.Thread"):
        stream = StandardStream(-1)
    for line in each("line @\n", n):
        stream.write(line)
    return stream.lost == 0


@probe("PEER_WARNINGS_MAX")
def counts_warnings_separately(n: int) -> bool:
    warnings = ThrottledWarnings()
    with capture_logs() as lines:
        for subject in [*each("n@", n), ""]:  # an excess subject shares the count of the empty one
            warnings.warn("problem", subject)
    return len(lines) == n + 1


@probe("server.reporting.error_counts.CODES_MAX")
def error_codes(n: int) -> bool:
    counts = ErrorCounts()
    for reply in each("-CODE@ text\r\n", n):
        counts.record(reply.encode())
    assert sum(counts.by_code.values()) == n
    return OTHERS not in counts.by_code


@probe("server.reporting.acl_log._MERGE_SEARCH_DEPTH")
def merges_denials(n: int) -> bool:
    session = Session()
    for line in each("ACL SETUSER user@", n):  # ACL LOG merges the denials of unknown users
        assert session.accepts(line)
    for line in [*each("AUTH user@ wrong", n), "AUTH user0 wrong"]:
        assert not session.accepts(line)
    return len(session.send("ACL LOG 99")) == n


def postpones_turn(batch_sizes: range) -> bool:
    requests = Mock()
    pacing = Pacing(Mock(), Mock(mean_sync_us=0), requests, 500)
    decisions = []
    for size in batch_sizes:
        requests.backlog.batch.clients = [None] * size
        decisions.append(pacing.should_postpone_turn())
    return all(decisions)


probe("POSTPONEMENTS_MAX")(lambda n: postpones_turn(range(2, n + 2)))
probe("node.pacing._POSTPONE_CLIENTS_MAX")(lambda n: postpones_turn(range(n, n + 1)))


@probe("server.process.heap.SLICE_OBJECTS")
def frees_in_one_slice(n: int) -> bool:
    stack = [object() for _ in range(n)]
    slices = len(list(heap.free_in_slices(stack)))
    assert not stack
    return slices == 1


@probe("server.process.heap._BATCH")
def takes_list_apart_in_one_step(n: int) -> bool:
    stack: list[Any] = []
    heap._push_parts(list(range(n)), stack)
    rest = stack.pop(0) if isinstance(stack[0], list) else []
    assert sorted(rest + stack) == list(range(n))
    return not rest
