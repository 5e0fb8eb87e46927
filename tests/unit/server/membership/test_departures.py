"""The rules of --stop-wait and --auto-remove."""

import random
from collections.abc import Iterable
from unittest.mock import Mock

import pytest

from resplock.raft.configurations import member_ids
from resplock.raft.entries import Configuration, Member
from resplock.server.health import Health
from resplock.server.membership.auto_remove import removal
from resplock.server.membership.departures import Departures
from resplock.server.membership.stop_guard import (
    FUTILE_MS,
    ISOLATED_MS,
    SETTLE_MS,
    StopGuard,
    member_reports,
)
from resplock.server.peers.handshake import (
    ConnectionKind,
    Identity,
    JoinReport,
    StopPhase,
    hello,
)
from resplock.types import NodeId

ROUND_MS = 500
NEVER_MS = 3 * FUTILE_MS
UP = JoinReport()
UNREADY = JoinReport(is_unready=True)
WAITING = JoinReport(stop_phase=StopPhase.WAITING)
LEAVING = JoinReport(stop_phase=StopPhase.LEAVING)


def voters(ids: Iterable[str]) -> Configuration:
    return Configuration(voters=tuple(Member(NodeId(id), f"uuid-{id}") for id in ids))


def unlinked(ids: str) -> JoinReport:
    return JoinReport(unlinked=tuple(map(NodeId, ids)))


def stops_at_ms(
    ids: str, *rounds: dict[str, JoinReport], unready_ms: int = 0, is_linked: bool = False
) -> int:
    """Return when node b stops. It gets the reports of `rounds` in turn, and then the last one forever.

    is_linked: whether b serves even if no serving node replies to its probes.
    """
    guard = StopGuard("b", 0, unready_ms)
    for number, now_ms in enumerate(range(0, NEVER_MS, ROUND_MS)):
        reports = rounds[min(number, len(rounds) - 1)]
        is_serving = is_linked or any(not each.is_unready for each in reports.values())
        if guard.finish_round(voters(ids), reports, now_ms, is_serving=is_serving):
            return now_ms
    return NEVER_MS


@pytest.mark.parametrize(
    ("ids", "rounds", "expected_ms"),
    [
        pytest.param("b", [{}], 0, id="sole voter"),
        pytest.param("acd", [{}], 0, id="not a voter"),
        pytest.param("abc", [{"a": UP, "c": UP}], SETTLE_MS + ROUND_MS, id="healthy"),
        pytest.param("abc", [{"c": UP}], NEVER_MS, id="one down"),
        pytest.param("abc", [{"a": UNREADY, "c": UP}], NEVER_MS, id="one unready"),
        pytest.param("abc", [{"a": UP, "c": LEAVING}], NEVER_MS, id="one leaving"),
        pytest.param("abc", [{"a": UP, "c": WAITING}], SETTLE_MS + ROUND_MS, id="goes first"),
        pytest.param("abc", [{"a": WAITING, "c": UP}], NEVER_MS, id="yields"),
        pytest.param("abc", [{"c": WAITING}], FUTILE_MS, id="all that are up are stopping"),
        pytest.param("abcde", [{"a": UP, "c": WAITING}], NEVER_MS, id="one keeps running"),
        pytest.param("abc", [{"a": unlinked("c"), "c": UP}], NEVER_MS, id="no link"),
        pytest.param("abc", [{"a": UP, "c": unlinked("a")}], NEVER_MS, id="no link back"),
        pytest.param(
            "abcde",
            [{"a": unlinked("cd"), "c": unlinked("d"), "d": UP, "e": UP}],
            SETTLE_MS + ROUND_MS,
            id="one node reaches a quorum",
        ),
        pytest.param(
            "abcde",
            [{"a": unlinked("de"), "c": unlinked("de"), "d": UP, "e": UP}],
            NEVER_MS,
            id="two pairs",
        ),
        pytest.param("abcd", [{"a": UP, "c": UP}], NEVER_MS, id="three of four"),
        pytest.param("abc", [{}], ISOLATED_MS, id="isolated"),
        pytest.param("abc", [{"a": UNREADY, "c": UNREADY}], ISOLATED_MS, id="no leader"),
        pytest.param("ab", [{"a": UP}], FUTILE_MS, id="two voters"),
        pytest.param(
            "abc", [{"a": LEAVING, "c": WAITING}, {"c": WAITING}], FUTILE_MS, id="all stopping"
        ),
        pytest.param(
            "abc",
            [{"a": LEAVING, "c": WAITING}, {"a": UNREADY, "c": WAITING}],
            NEVER_MS,
            id="a stopped node returns",
        ),
    ],
)
def test_stop_waits_only_while_quorum_needs_node(
    ids: str, rounds: list[dict[str, JoinReport]], expected_ms: int
) -> None:
    assert stops_at_ms(ids, *rounds) == expected_ms


def test_node_that_has_long_been_isolated_stops_immediately() -> None:
    assert stops_at_ms("abc", {}, unready_ms=ISOLATED_MS) == 0


def test_serving_node_is_not_isolated_although_its_probes_fail() -> None:
    """A restarted peer has connected to it, but the peer's name still resolves to its old address."""
    assert stops_at_ms("abc", {}, is_linked=True) == FUTILE_MS


@pytest.mark.parametrize("ids", ["ab", "abc"])
def test_needed_node_outlasts_restart_of_lower_id(ids: str) -> None:
    """After a scale-down with a new setting, the returning node needs a quorum to remove the others."""
    both_wait = [{"a": WAITING}] * (FUTILE_MS // ROUND_MS + 1)
    assert stops_at_ms(ids, *both_wait, {}) == FUTILE_MS + ISOLATED_MS
    restart = [{}] * (ISOLATED_MS // ROUND_MS - 1)
    assert stops_at_ms(ids, *both_wait, *restart, {"a": UP}) >= 2 * FUTILE_MS


@pytest.mark.parametrize("ids", ["abc", "abcd", "abcde"])
def test_concurrent_stops_keep_quorum_in_any_interleaving(ids: str) -> None:
    """Each signal, probe and decision is a separate step, so a node decides on outdated replies."""
    for seed in range(200):
        rng = random.Random(seed)
        signaled = rng.sample(ids, len(ids) - 1)
        up = set(ids)
        guards: dict[str, StopGuard] = {}
        unprobed: dict[str, list[str]] = {}
        reports: dict[str, dict[str, JoinReport]] = {}
        for _ in range(300):
            id = rng.choice([each for each in signaled if each in up])
            if id in guards and unprobed[id]:
                other = unprobed[id].pop()
                if other in up:
                    phase = guards[other].phase if other in guards else StopPhase.RUNNING
                    reports[id][other] = JoinReport(stop_phase=phase)
                continue
            if id not in guards:
                guards[id] = StopGuard(id, 0, 0)
            elif guards[id].finish_round(voters(ids), reports[id], SETTLE_MS, is_serving=True):
                up.remove(id)
            unprobed[id] = rng.sample([each for each in ids if each != id], len(ids) - 1)
            reports[id] = {}
        assert len(up) == len(ids) // 2 + 1, f"seed {seed}"


def test_only_replies_of_members_count() -> None:
    def reply(id: str, uuid: str, cluster_id: str = "ours") -> object:
        return hello(Identity(Member(NodeId(id), uuid), 1, cluster_id), ConnectionKind.PROBE)

    replies = {
        "a": reply("a", "uuid-a"),
        "b": reply("b", "wiped"),
        "c": reply("c", "uuid-c", "foreign"),
        "d": reply("a", "uuid-d"),
        "e": "connection refused",
    }
    assert member_reports(voters("abcde").voters, replies, "ours") == {"a": UP}


def lists(ids: str, phase: StopPhase = StopPhase.RUNNING, is_unready: bool = False) -> JoinReport:
    return JoinReport(tuple(map(NodeId, ids)), stop_phase=phase, is_unready=is_unready)


STALE = lists("abc", StopPhase.WAITING)


@pytest.mark.parametrize(
    ("leader", "reports", "remaining"),
    [
        pytest.param("a", {"a": lists("ab"), "b": lists("ab")}, "ab", id="down"),
        pytest.param("a", {"a": lists("ab"), "b": lists("ab"), "c": STALE}, "ab", id="stopping"),
        pytest.param("b", {"a": lists("a"), "b": STALE, "c": STALE}, "ab", id="leader last"),
        pytest.param("a", {"a": lists("a"), "b": STALE}, "ab", id="down first"),
        pytest.param("a", dict.fromkeys("abc", lists("ab")), None, id="running"),
        pytest.param("a", {"a": lists("ab"), "b": lists("abc")}, None, id="still listed"),
        pytest.param("a", {"a": lists("ab"), "b": lists("")}, None, id="a member has no list"),
        pytest.param("b", {"b": STALE, "c": STALE}, None, id="all stopping"),
        pytest.param(
            "b", {"a": lists("a", is_unready=True), "b": STALE}, None, id="none would serve"
        ),
    ],
)
def test_member_is_removed_once_stopped_and_unlisted(
    leader: str, reports: dict[str, JoinReport], remaining: str | None
) -> None:
    change = removal(voters("abc"), leader, reports)
    assert (change and "".join(member_ids(change.voters))) == remaining


@pytest.mark.parametrize("is_stalled", [False, True])
def test_node_with_stalled_disk_reports_that_quorum_cannot_count_on_it(is_stalled: bool) -> None:
    core = Mock(is_stalled=is_stalled, configuration=Configuration())
    auto_join = Mock(answer_probe=lambda _: JoinReport())
    departures = Departures(Mock(), Mock(node=Mock(core=core)), auto_join)
    departures.poll_health = lambda: (Health("following", ""), 0)
    assert departures.answer_probe(Mock()) == JoinReport(is_unready=is_stalled)
