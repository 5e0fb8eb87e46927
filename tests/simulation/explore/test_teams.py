"""I71: in every short sequence of commands, a team gets the replies that it would get alone.

Two users have disjoint keys, and use the same owners and REQUEST IDs. Each sequence runs on a shared state
machine, and on one for each team, which skips the other team's commands.
"""

from itertools import product

import pytest
from msgspec.structs import replace

from resplock import levels
from resplock import operations as ops
from resplock.acl.rules import ALL_COMMANDS
from resplock.state.table import LockTable
from tests.release.formats.log_builder import bind
from tests.simulation.sim.mutants.mutation import force_legacy_rule

TEAMS = ("red", "blue")
SEARCHES = {
    "waits": (4, ["LOCK.ACQUIRE {}:x one WAIT 100", "LOCK.ACQUIRE {}:x two WAIT 100"]),
    "requests": (
        3,
        [
            "LOCK.ACQUIRE {}:x two",
            "LOCK.ACQUIRE {}:x one WAIT 100 REQUEST r",
            "LOCK.MACQUIRE 2 {0}:x {0}:y one REQUEST r",
            "LOCK.RELEASE {}:x one REQUEST r",
            "LOCK.CANCEL {}:y one REQUEST r",
            "LOCK.KEEPALIVE one",
        ],
    ),
}
"""The length of each search's sequences, and each team's commands."""
_NO_OP = ops.RecordOrigins()


def _table() -> LockTable:
    table = LockTable()
    table.raise_level(levels.NEWEST)
    for team in TEAMS:
        selector = ops.Selector(ALL_COMMANDS, (ops.KeyRule(f"{team}:*".encode()),), (), None)
        table.users.put(ops.User(team.encode(), True, selectors=(selector,)), 1)
    return table


def _replies(steps: tuple[tuple[str, str], ...], teams: tuple[str, ...]) -> list[object]:
    """Return each step's reply and the waits that it ended, if only these teams use the cluster."""
    table, replies = _table(), []
    for index, (team, command) in enumerate(steps, 2):
        operation = bind(command.format(team), index) if team in teams else _NO_OP
        if isinstance(operation, ops.KeepAlive | ops.Cancel):
            operation = replace(operation, user=team.encode())
        senders = ops.Senders((ops.pack_sender(team.encode(), b"", f"client:{index}"),))
        replies.append((table.apply(index, 1, [operation], senders), table.take_ended_waits()))
    table.break_cycles()
    return replies


def interference(search: str) -> str:
    """Describe the first sequence in which one team changes the other's replies; empty if there is none."""
    length, commands = SEARCHES[search]
    for steps in product(product(TEAMS, commands), repeat=length):
        if steps[0][0] != TEAMS[0]:
            break  # the remaining sequences only swap the teams
        shared, alone = _replies(steps, TEAMS), {team: _replies(steps, (team,)) for team in TEAMS}
        for position, (team, _) in enumerate(steps):
            if shared[position] != alone[team][position]:
                return f"{steps}: got {shared[position]}, but {alone[team][position]} alone"
    return ""


@pytest.mark.parametrize("search", SEARCHES)
def test_teams_do_not_interfere(search: str) -> None:
    assert interference(search) == ""


@pytest.mark.parametrize(
    ("rule", "search", "reply"),
    [
        ("deadlocks_span_users", "waits", "Deadlock"),
        ("request_ids_span_keys", "requests", "Rejected"),
    ],
)
def test_search_detects_old_rule(
    rule: str, search: str, reply: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    force_legacy_rule(monkeypatch, rule, is_set=True)
    assert f"got ([{reply}(" in interference(search)
