"""A revocation reaches every unproposed command and every wait, whatever its connection does."""

from collections.abc import Callable, Iterator
from itertools import product
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.node.requests.backlog import RULES_CHANGED
from tests.unit.server.clients.acl_users import Teams
from tests.unit.server.fakes import array, call


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def send(teams: Teams, *lines: str) -> None:
    """Send commands as the user, without running the engine."""
    for line in lines:
        teams.client.send(array(*line.encode().split()))
        teams.server.loop.run()


def overtake(teams: Teams, *changes: Callable[[Teams], object]) -> None:
    """Apply changes before the submitted commands, which are then checked again as `Backlog` does."""
    engine = teams.server.engine
    queued, checked_at = list(engine.waiting), engine.table.users.changed_at
    assert queued
    engine.waiting.clear()
    checks: list[Callable[[Any], int]] = []
    engine.node.on_acl_change = lambda rules_changed_at, _: checks.append(rules_changed_at)
    for change in changes:
        change(teams)
    for each in queued:
        if checks[-1](each[0]) > checked_at:
            each[0].deliver([RULES_CHANGED])
        else:
            engine.waiting.append(each)
    teams.server.settle()


def admin(line: str) -> Callable[[Teams], object]:
    return lambda teams: teams.admin(line)


def user(*lines: str) -> Callable[[Teams], object]:
    return lambda teams: send(teams, *lines)


REQUESTS = {
    "write": ("LOCK.ACQUIRE own me",),
    "transaction": ("MULTI", "LOCK.ACQUIRE own me", "EXEC"),
    "blocking wait": ("LOCK.ACQUIRE own me WAIT 9000",),
    "async wait": ("HELLO 3 ASYNCWAIT", "LOCK.ACQUIRE own me WAIT 9000"),
}
FATES = {
    "stays": user(),
    "is lost": lambda teams: teams.client.transport.lose_connection(),
    "is killed": admin("CLIENT KILL USER u"),
    "quits": user("QUIT"),
    "resets": user("RESET"),
    "logs in again": user("RESET", "AUTH default x"),
}
REVOCATIONS = {
    "key": "ACL SETUSER u resetkeys",
    "read access": "ACL SETUSER u resetkeys %W~own*",
    "write access": "ACL SETUSER u resetkeys %R~own*",
    "command": "ACL SETUSER u -lock.acquire -lock.macquire -blpop",
    "user": "ACL DELUSER u",
}


@pytest.mark.parametrize(("sent", "fate"), list(product(REQUESTS, FATES)))
def test_revocation_rejects_unproposed_command(sent: str, fate: str) -> None:
    for revocation in REVOCATIONS.values():
        teams = Teams()
        send(teams, *REQUESTS[sent])
        overtake(teams, FATES[fate], admin(revocation))
        assert teams.admin("EXISTS own") == 0, revocation


@pytest.mark.parametrize(("sent", "fate"), list(product(REQUESTS, FATES)))
def test_harmless_change_keeps_unproposed_command(sent: str, fate: str) -> None:
    for change in ("ACL SETUSER someone on", "ACL SETUSER u >new-password"):
        teams = Teams()
        send(teams, *REQUESTS[sent])
        overtake(teams, FATES[fate], admin(change))
        assert teams.admin("EXISTS own") == 1, change


def test_lost_connection_does_not_retry_user_change_after_revocation() -> None:
    teams = Teams()
    send(teams, "ACL SETUSER other on")
    [change] = teams.server.engine.waiting
    teams.server.engine.waiting.clear()
    teams.client.transport.lose_connection()
    teams.admin("ACL SETUSER other off")  # the change now conflicts, and is built again
    teams.admin("ACL SETUSER u -acl")
    teams.server.engine.waiting.append(change)
    teams.server.settle()
    assert not teams.server.engine.table.users.get(b"other").is_enabled


def test_flush_of_lost_connection_stops_after_revocation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEYS_PER_ENTRY", 1)
    teams = Teams("~* +@all")
    teams.admin("MSET a 1 b 2")
    send(teams, "FLUSHDB")
    teams.client.transport.lose_connection()
    overtake(teams, admin("ACL SETUSER u -flushdb"))
    assert teams.admin("DBSIZE") == 2


WAITS = (
    ("LOCK.ACQUIRE own me WAIT 9000",),
    ("LOCK.MACQUIRE 2 own own2 me WAIT 9000",),
    ("HELLO 3 ASYNCWAIT", "LOCK.ACQUIRE own me WAIT 9000"),
    ("HELLO 3 ASYNCWAIT", "LOCK.MACQUIRE 2 own own2 me WAIT 9000"),
    ("BLPOP own:list 9",),
)


def waiting(lines: tuple[str, ...], rules: str = "~own* &* +@all") -> Teams:
    teams = Teams(rules)
    teams.admin("SET own holder")
    send(teams, *lines)
    teams.server.settle()
    assert teams.server.engine.blocked
    return teams


@pytest.mark.parametrize("revocation", REVOCATIONS)
@pytest.mark.parametrize("lines", WAITS, ids=" ".join)
def test_revocation_closes_waiting_connection(lines: tuple[str, ...], revocation: str) -> None:
    teams = waiting(lines)
    teams.admin("ACL SETUSER u ~more")
    assert teams.client.open
    teams.admin(REVOCATIONS[revocation])
    assert not teams.client.open


def test_blocked_move_needs_no_read_access_to_destination() -> None:
    teams = waiting(("BLMOVE own:list target LEFT LEFT 9",), "~own* %W~target +@all")
    teams.admin("ACL SETUSER u ~more")
    assert teams.client.open


@pytest.mark.parametrize("line", ["LOCK.ACQUIRE own me WAIT 9000", "SUBSCRIBE news"])
def test_deleted_user_with_delayed_command_gets_no_further_push(line: str) -> None:
    teams = Teams()
    send(teams, "HELLO 3 ASYNCWAIT", "SET own holder", line)
    teams.server.settle()
    assert teams.admin("CLIENT PAUSE 9000 WRITE") == b"OK"
    send(teams, "SET own:paused 1")
    assert teams.admin("ACL DELUSER u") == 1
    assert not teams.client.open


@pytest.mark.parametrize("lines", WAITS, ids=" ".join)
def test_kill_spares_forbidden_wait_that_node_has_not_applied(lines: tuple[str, ...]) -> None:
    teams = Teams()
    killer = teams.server.connect()
    for line in ("ACL SETUSER killer on nopass ~elsewhere +@all", "AUTH killer x"):
        assert call(teams.server, killer, line) == b"OK"
    send(teams, *lines)
    teams.server.engine.waiting.clear()
    assert call(teams.server, killer, "CLIENT KILL USER u") == 0
