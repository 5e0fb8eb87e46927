"""Nodes that consist only of their peer links, and record the events that they receive.

    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        one.say(two, 7)                           a Raft message with commit index 7
        await eventually(lambda: two.heard("n1") == [7])

`eventually` polls with a deadline. Nothing else waits for time to pass.
"""

import asyncio
import contextlib
import functools
import random
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

import uvloop

from resplock import levels
from resplock.cluster.addresses import split_host
from resplock.config import TlsCluster
from resplock.raft.entries import Member
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Heartbeat, Message, PeerError
from resplock.server.peers import Identity, Peers
from resplock.server.peers.stream import Destination
from resplock.server.tls import TlsReloader
from resplock.types import NodeId

CLUSTER = "c1"
DEADLINE_S = 10.0

_rng = random.Random(1)


async def eventually(condition: Callable[[], Any], what: str = "") -> None:
    """Poll until the condition holds."""
    until = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < until, f"timed out waiting for: {what or condition}"
        await asyncio.sleep(0.002)


def on_uvloop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run an async test on uvloop, which the server uses."""

    @functools.wraps(test)
    def run(*arguments: Any, **named: Any) -> None:
        uvloop.run(test(*arguments, **named))

    return run


def decode(data: bytes | bytearray | memoryview) -> str:
    """Decode a node message, which is plain text in these tests."""
    try:
        return bytes(data).decode()
    except UnicodeDecodeError as error:
        raise PeerError("not a text") from error


class Node:
    """A node's peer links, and all events that it has received, in order."""

    def __init__(
        self,
        id: str,
        uuid: str = "",
        cluster: str = CLUSTER,
        open: bool = True,
        tls: tuple[TlsCluster, TlsReloader | None] = ("no", None),
    ) -> None:
        self.id = NodeId(id)
        self.events: list[tuple[Any, ...]] = []
        self.member = Member(self.id, uuid or f"uuid-{id}")
        self.identity = Identity(self.member, _rng.getrandbits(63), cluster)
        self.peers = Peers(self.identity, lambda text: text.encode(), decode, _rng, tls)
        self._opens = open
        self.report = LogReport(1, 1, 1)
        self.reported: list[tuple[str, LogReport, int]] = []
        """The log reports from peers, each with the number of links that had come up before it."""

    async def start(self, port: int = 0) -> Node:
        port = await self.peers.listen("127.0.0.1", port)
        self.member = Member(self.id, self.member.uuid, "", f"127.0.0.1:{port}")
        self.identity = Identity(
            self.member, self.identity.incarnation, self.identity.cluster_id, empty=True
        )
        self.peers.identity = self.identity
        if self._opens:
            self.peers.open(self.identity, self)
        return self

    @property
    def port(self) -> int:
        return split_host(self.member.peer_address)[1]

    @property
    def destination(self) -> Destination:
        return Destination("127.0.0.1", self.port, ("127.0.0.1",))

    def set_members(self, *others: Node, removed: tuple[str, ...] = ()) -> None:
        self.peers.set_members([self.member, *(other.member for other in others)], removed)

    async def linked(self, *others: Node) -> None:
        for other in others:
            await eventually(lambda other=other: self.peers.status(other.id).connected)

    def send(self, other: Node | str, number: int) -> bool:
        sent = self.peers.send(self.message(other, number))
        self.peers.flush()
        return sent

    def message(self, other: Node | str, number: int) -> Message:
        to_id = NodeId(other if isinstance(other, str) else other.id)
        return Heartbeat(1, self.id, to_id, number, 1, 0, 0)

    def forward(self, other: Node, text: str) -> bool:
        sent = self.peers.send_node(other.id, text)
        self.peers.flush()
        return sent

    def received_from(self, id: str) -> list[int]:
        """Return the numbers received from a node."""
        return [what for kind, who, what in self.events_of("raft") if who == id]

    def events_of(self, *kinds: str) -> list[tuple[Any, ...]]:
        return [event for event in self.events if event[0] in kinds]

    # --- PeerEvents ------------------------------------------------------------------------------

    def link_up(self, peer_id: NodeId, incarnation: int, level: int) -> None:
        assert self.peers.status(peer_id).connected
        assert level == levels.NEWEST
        self.events.append(("up", peer_id, incarnation))

    def link_down(self, peer_id: NodeId) -> None:
        self.events.append(("down", peer_id))

    def raft_message(self, message: Message) -> None:
        assert isinstance(message, Heartbeat)
        self.events.append(("raft", message.from_id, message.commit_index))

    def node_message(self, peer_id: NodeId, message: Any) -> None:
        self.events.append(("node", peer_id, message))

    def member_seen(self, member: Member) -> None:
        self.events.append(("seen", member))

    def adopt_cluster(self, cluster_id: str) -> None:
        self.events.append(("adopt", cluster_id))

    def log_report(self) -> LogReport:
        return self.report

    def log_reported(self, uuid: str, report: LogReport) -> None:
        self.reported.append((uuid, report, len(self.events_of("up"))))

    def removed(self, text: str) -> None:
        self.events.append(("removed", text))


@contextlib.asynccontextmanager
async def nodes(*wanted: str | Node, acquainted: bool = True) -> AsyncIterator[list[Node]]:
    """Start nodes, which know each other unless `acquainted` is false."""
    found = [Node(one) if isinstance(one, str) else one for one in wanted]
    try:
        for node in found:
            await node.start()
        if acquainted:
            for node in found:
                node.set_members(*(other for other in found if other is not node))
        yield found
    finally:
        for node in found:
            node.peers.close()
        for _ in range(5):  # aborted transports close in later turns
            await asyncio.sleep(0)


async def both_sessions(one: Node, other: Node) -> None:
    """Wait until both the dialed and the accepted session to the other node are up."""
    link = one.peers.link(other.id)
    await eventually(lambda: all(each and each.up for each in (link.dialed, link.accepted)))
