"""Members, Raft cores and fake servers that report a given cluster configuration, without running Raft."""

from types import SimpleNamespace
from typing import Any

from resplock.raft.entries import Configuration, Member
from tests.unit.server.fakes import FakeServer


def member(number: int, **changes: str) -> Member:
    """Return the member `nNUMBER`, with these fields changed."""
    given = {
        "id": f"n{number}",
        "uuid": str(number) * 32,
        "client_address": f"10.0.0.{number}:7379",
        "peer_address": f"10.0.0.{number}:17379",
    }
    return Member(**{**given, **changes})


def fake_core(leader: str | None, *voters: Member, term: int = 1, learners: Any = ()) -> Any:
    """Return a stand-in for a Raft core that has this leader and configuration."""
    return SimpleNamespace(
        term=term,
        leader_id=leader,
        stale_voters=list,
        is_degraded=False,
        is_stalled=False,
        configuration=Configuration(voters=voters, learners=tuple(learners)),
    )


THREE = (member(1), member(2), member(3))


def server_of(
    me: str, leader: str | None, *, match: dict[str, int] | None = None, **more: Any
) -> FakeServer:
    """Return one node of three. On the leader, `match` has the match index of each active peer."""
    learners = more.pop("learners", ())
    server = FakeServer(node_id=me, **more)
    peers = tuple(
        SimpleNamespace(id=each.id, is_active=each.id in (match or {}), match_index=index)
        for each in (*THREE, *learners)
        if each.id != me
        for index in [(match or {}).get(each.id, 0)]
    )
    state = fake_core(leader, *THREE, term=5, learners=learners)
    state.is_leader = leader == me
    state.is_removed = False
    state.applied_index = state.commit_index = 40
    status = SimpleNamespace(role="leader", peers=peers if state.is_leader else ())
    state.status = lambda: status
    server.engine.node.core = state
    return server
