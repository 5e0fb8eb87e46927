"""A node that another cluster takes for its member: when it believes that, and what follows."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.raft.entries import Member
from resplock.server.membership_conflict import MembershipConflictDetector
from resplock.server.peers import Hello, Identity, Unreachable
from resplock.server.peers.handshake import ConnectionKind, WireMember, to_wire_member
from resplock.types import NodeId

ME = Member(NodeId("n2"), "new", "10.0.0.2:7379", "10.0.0.2:17379")
CALLER = WireMember(NodeId("n1"), "u1", "10.0.0.1:7379", "10.0.0.1:17379")
LOST = to_wire_member(Member(NodeId("n2"), "old", "10.0.0.2:7379", "10.0.0.2:17379"))
CERTIFICATE = {"serialNumber": "7"}
CALL = Hello("theirs", CALLER, 1, ConnectionKind.RAFT, "n2")


class Lone:
    """A node that is a cluster of one, and a network on which the caller answers."""

    def __init__(self, directory: Path, answer: Hello | None, last_version: int = 5) -> None:
        self.node: Any = SimpleNamespace(
            not_ready_reason=None,
            core=SimpleNamespace(is_sole_voter=True, configuration=SimpleNamespace(learners=())),
            table=SimpleNamespace(last_version=last_version),
        )
        self.probed: list[tuple[Any, ...]] = []
        self._answer = answer
        peers: Any = SimpleNamespace(identity=Identity(ME, 1, "mine"), probe=self._probe)
        self.claims = MembershipConflictDetector(directory, self.node, peers, pytest.fail)

    async def _probe(self, host: str, port: int, id: str, certificate: Any) -> Hello:
        self.probed.append((host, port, id, certificate))
        if self._answer is None:
            raise Unreachable("connection refused")
        return self._answer

    async def hear(self, call: Hello = CALL) -> str:
        """Process a peer's handshake. Return the node's resulting state; empty if it is serving."""
        self.claims.on_handshake(call, CERTIFICATE)
        return await self.rest()

    async def rest(self) -> str:
        for _ in range(5):
            await asyncio.sleep(0)
        return self.node.not_ready_reason.state if self.node.not_ready_reason else ""


def answer(cluster: str = "theirs", **more: Any) -> Hello:
    return Hello(cluster, CALLER, 1, ConnectionKind.PROBE, **more)


async def test_it_dials_back_and_believes_who_names_it_among_the_members(tmp_path: Path) -> None:
    for said in (
        {"members": (CALLER, LOST)},
        {"initial": (CALLER, LOST)},
    ):  # as release 0.1 says it
        lone = Lone(tmp_path, answer(**said))
        assert await lone.hear() == "claimed"
        assert lone.probed == [("10.0.0.1", 17379, "n1", CERTIFICATE)]
        assert "start it with --join 10.0.0.1:7379" in lone.node.not_ready_reason.advice


@pytest.mark.parametrize(
    "said",
    [
        None,
        answer(),
        answer("a third", members=(CALLER, LOST)),
        answer(members=(CALLER,)),
        answer(members=(CALLER, to_wire_member(ME))),
    ],
)
async def test_a_claim_that_is_not_confirmed_changes_nothing(
    tmp_path: Path, said: Hello | None
) -> None:
    assert await Lone(tmp_path, said).hear() == ""
    assert os.listdir(tmp_path) == []


async def test_a_restored_node_and_one_with_company_are_right(tmp_path: Path) -> None:
    lone = Lone(tmp_path, answer(members=(CALLER, LOST)), last_version=1_790_000_000_000_000)
    assert await lone.hear() == ""
    lone = Lone(tmp_path, answer(members=(CALLER, LOST)))
    lone.node.core.is_sole_voter = False
    assert await lone.hear() == ""
    assert lone.probed == []


async def test_callers_without_end_are_called_back_a_few_times_a_second(tmp_path: Path) -> None:
    """Anybody can name any address, also one that is not his own."""
    lone = Lone(tmp_path, None)
    for number in range(50):
        for _ in range(2):
            caller = replace(CALLER, peer_address=f"10.0.0.1:{number}")
            assert await lone.hear(replace(CALL, server=caller)) == ""
    assert len(lone.probed) == 8


async def test_a_claim_outlasts_restarts_until_its_cluster_lets_go(tmp_path: Path) -> None:
    assert await Lone(tmp_path, answer(members=(CALLER, LOST))).hear() == "claimed"
    again = Lone(tmp_path, None)
    again.claims.load()
    assert await again.rest() == "claimed", "nobody is there to ask"
    released = Lone(tmp_path, answer(members=(CALLER,)))
    released.claims.load()
    assert await released.rest() == ""
    assert os.listdir(tmp_path) == []


async def test_a_claim_that_cannot_be_read_is_not_taken_for_none(tmp_path: Path) -> None:
    (tmp_path / "claimed").write_bytes(b'{"cluster_id": ')
    with pytest.raises(StorageError, match=r"claimed: is corrupt: .*--alone"):
        Lone(tmp_path, None).claims.load()
    (tmp_path / "claimed").unlink()
    (tmp_path / "claimed").mkdir()
    with pytest.raises(StorageError, match="cannot read the membership claim"):
        Lone(tmp_path, None).claims.load()
