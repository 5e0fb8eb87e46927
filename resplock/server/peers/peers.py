"""A node's links to all of its peers.

I/O layer. The `links` module defines a link and the order of its events. `send` and `send_node` only queue
messages. `flush` sends each stream's queue in a single write, which reaches the kernel before `flush`
returns.

Events are never delivered reentrantly, during a call from the node. They all come from the event loop:
received data, closed connections and timers.

Terms: a *session* is the pair of streams (`RAFT` and `COMMANDS`) that one side has opened. A *probe* is a
connection that only exchanges handshakes. A *sweep* is the periodic check for timeouts.
"""

import asyncio
import random
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, Protocol, final

import msgspec
import structlog

from resplock import levels, limits
from resplock.cluster.addresses import is_loopback
from resplock.config import TlsCluster
from resplock.raft import codec
from resplock.raft.entries import Member
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Message
from resplock.server.clocks import unix_ms
from resplock.server.peers import handshake
from resplock.server.peers.dialer import Dialer
from resplock.server.peers.framing import frame
from resplock.server.peers.handshake import (
    ConnectionKind,
    Hello,
    Identity,
    JoinReport,
    Rejection,
    RejectionCode,
    Unreachable,
)
from resplock.server.peers.known_nodes import KnownNodes
from resplock.server.peers.links import Link, Session
from resplock.server.peers.listener import PeerListener
from resplock.server.peers.peer_warnings import PeerWarnings
from resplock.server.peers.resolver import Resolver
from resplock.server.peers.security import PeerTls
from resplock.server.peers.stream import Destination, Payload, Stream
from resplock.server.tls import TlsReloader
from resplock.server.tls.certificates import Certificate
from resplock.types import NodeId

logger = structlog.get_logger()

_SWEEP_INTERVAL_S = 0.5
_HANDSHAKE_SWEEPS = round(limits.PEER_HANDSHAKE_TIMEOUT_MS / 1000 / _SWEEP_INTERVAL_S)
_PARTIAL_FRAME_SWEEPS = round(limits.PEER_PARTIAL_MS_MAX / 1000 / _SWEEP_INTERVAL_S)


class PeerEvents(Protocol):
    """The node's callbacks for peer events. A callback may send messages and change the members."""

    def link_up(self, peer_id: NodeId, incarnation: int, level: int) -> None:
        """Handle a link that has come up. A new `incarnation` means that the peer has restarted.

        level: the highest feature level that the peer supports.
        """

    def link_down(self, peer_id: NodeId) -> None:
        """Handle a link that has gone down. Any message sent since `link_up` may have been lost."""

    def raft_message(self, message: Message) -> None:
        """Handle a Raft message. Its `from_id` is verified to be the peer that sent it."""

    def node_message(self, peer_id: NodeId, message: Any) -> None:
        """Handle a non-Raft message, such as forwarded commands or their results."""

    def member_seen(self, member: Member) -> None:
        """Handle a server that has connected. The next `link_up` with its ID refers to this server.

        It may have a different UUID than in the configuration, or may not be a member at all.
        """

    def adopt_cluster(self, cluster_id: str) -> None:
        """Persist the cluster ID of a member that has connected while this node had no cluster."""

    def log_report(self) -> LogReport:
        """Return the `LogReport` to send in this node's handshakes, for stale-disk detection."""

    def log_reported(self, uuid: str, report: LogReport) -> None:
        """Handle the `LogReport` in a server's handshake. The next `link_up` refers to that server."""

    def removed(self, text: str) -> None:
        """Handle a member's report that this server was removed from the cluster. May be repeated."""


class LinkStatus(NamedTuple):
    """The state of a link as RAFT.STATUS shows it."""

    connected: bool = False
    incarnation: int = 0
    uuid: str = ""
    since_ms: int = 0
    """The time at which the link last came up or went down, on this process's monotonic clock."""
    last_error: str = ""
    unsent_bytes: int = 0
    is_tls: bool = False
    level: int = 0
    """The highest feature level that the peer supports, or 0 if the link is down."""


@final
class Peers:
    """Manages a node's links to its peers."""

    events: PeerEvents
    """The receiver of events; see `open`."""

    def __init__(
        self,
        identity: Identity,
        encode: Callable[[Any], bytes],
        decode: Callable[[Payload], Any],
        rng: random.Random,
        tls: tuple[TlsCluster, TlsReloader | None] = ("no", None),
    ) -> None:
        """Until `open` is called, only probes are answered.

        encode, decode: the codec for node messages. `decode` raises PeerError for an invalid message.
        tls: the --tls-cluster mode, and the certificates.
        """
        self.identity = identity
        self.decode = decode
        self.rng = rng
        self.warnings = PeerWarnings()
        self.resolver = Resolver()
        self.is_open = False
        self._withholds_links = False
        self.is_local_only = False
        """Whether this node is standalone, and accepts links only from its own machine until it has members
        to dial. Other machines can probe it, but their links are rejected.
        """
        self.on_foreign_cluster: Callable[[Hello, Certificate | None], None] = (
            _ignore_foreign_cluster
        )
        """Called with a handshake that is addressed to this node but comes from another cluster, and with the
        sender's certificate.
        """
        self.hears_all_claims = False
        """Whether `on_foreign_cluster` is also called for a sender that has not authenticated."""
        self.on_probe: Callable[[Hello], JoinReport | Rejection | None] = _report_nothing
        """Returns the report for the reply to a probe, or the reason to reject the probe."""
        self._retired = ""
        """The reason passed to `retire`, or an empty string if the node still accepts peers."""
        self.on_snapshot_stream: Callable[[Stream, Hello], Rejection | None] = _reject_snapshots
        self._encode = encode
        self.security = PeerTls(*tls, self.warnings)
        self.known_nodes = KnownNodes(self, tls[1])
        self.listener = PeerListener(self._on_hello, self.warnings, self.security)
        self._loop = asyncio.get_running_loop()
        self.links: dict[NodeId, Link] = {}
        self.tls_ports: dict[NodeId, int] = {}
        """The TLS client port of each peer that has connected."""
        self._members: dict[NodeId, Member] = {}
        self._dialers: dict[NodeId, Dialer] = {}
        self._removal_timers: dict[NodeId, asyncio.TimerHandle] = {}
        self._removed: frozenset[str] = frozenset()
        """The tombstones (`id/uuid`) of removed servers, which are rejected."""
        self._level: int = levels.FLOOR
        self._sessions = 0
        """The last number that `next_session` returned."""
        self._raft: dict[NodeId, Stream] = {}
        """The stream for Raft messages to each peer whose link is up; `_commands` has the other stream."""
        self._commands: dict[NodeId, Stream] = {}
        self._queued: list[Stream] = []
        """The streams that have messages for the next `flush`."""
        self._may_be_congested = False
        """Whether a flush has left bytes unsent since `congested_peers` last found no peer."""
        self._sweep_timer = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep)

    # --- for the node ----------------------------------------------------------------------------

    async def listen(self, host: str, port: int) -> int:
        """Listen on the peer port and return it (useful if `port` is 0). Raises ConfigError."""
        return await self.listener.open(host, port)

    def open(self, identity: Identity, events: PeerEvents) -> None:
        """Start accepting links with this identity, and deliver their events to `events`."""
        self.identity = identity
        self.events = events
        self.is_open = True

    def withhold_links(self) -> None:
        """Neither dial nor accept links until `allow_links`. Call this before there are members."""
        assert not self._dialers, "a dialer may already have opened a link"
        self._withholds_links = True

    def allow_links(self) -> None:
        """Undo `withhold_links`, if it was called."""
        if self._withholds_links:
            self._withholds_links = False
            for id, member in sorted(self._members.items()):
                self._ensure_dialer(id, member)

    def set_members(
        self,
        members: Iterable[Member],
        removed: Iterable[str] = (),
        level: int = levels.FLOOR,
    ) -> None:
        """Set the members to dial, the removed servers to reject, and the feature level to require.

        members: from the latest configuration; may include this node.
        removed, level: the committed tombstones, and `Node.required_peer_level`. A server must not be
        rejected because of a removal or a level that could still be rolled back.

        Links to former members are closed after `PEER_REMOVAL_GRACE_MS`.
        """
        self._removed, self._level = frozenset(removed), level
        members = tuple(members)
        self.identity = msgspec.structs.replace(self.identity, members=members)
        self.known_nodes.set_members(members, self._removed)
        me = self.identity.member.id
        found = {member.id: member for member in members if member.id != me}
        for id in sorted(self._members.keys() - found.keys()):
            self._remove_member(id)
        for id, member in sorted(found.items()):
            self._ensure_dialer(id, member)
        self._members = found

    def retire(self, reason: str) -> None:
        """Close all links permanently. Peers that connect later are rejected with `reason`."""
        self._retired = reason
        for dialer in self._dialers.values():
            dialer.stop()
        self._dialers.clear()
        for link in list(self.links.values()):
            link.end(reason)

    def send(self, message: Message) -> bool:
        """Queue a Raft message for `message.to_id`. If there is no link, drop it and return False."""
        stream = self._raft.get(message.to_id)
        if stream is None:
            return False
        self._queue(stream, codec.encode(message))
        return True

    def send_node(self, peer_id: NodeId, message: Any, *, may_drop: bool = False) -> bool:
        """Queue a node message. Return False if it will definitely not be sent.

        That happens if there is no link, or if the message cannot be encoded or exceeds
        `PEER_COMMANDS_BYTES_MAX`. The last two cases also close the link.

        may_drop: the peer can do without this message, so an oversized one leaves the link open.
        """
        stream = self._commands.get(peer_id)
        if stream is None:
            return False
        try:
            payload = self._encode(message)
        except AssertionError:
            raise
        except Exception:
            logger.exception("link closed: a message could not be encoded", peer=peer_id)
            self._loop.call_soon(self.link(peer_id).end, "a message could not be encoded")
            return False
        if len(payload) > limits.PEER_COMMANDS_BYTES_MAX:
            if may_drop:
                self.warnings.warn_peer(
                    "reply to a peer dropped: it exceeds the size limit",
                    peer_id,
                    bytes=len(payload),
                )
                return False
            self.warnings.warn_peer(
                "link closed: a message exceeds the size limit", peer_id, bytes=len(payload)
            )
            self._loop.call_soon(self.link(peer_id).end, "a message exceeded the size limit")
            return False
        self._queue(stream, payload)
        return True

    def flush(self) -> None:
        """Send all queued messages. An error on a stream closes only that stream."""
        if self._queued:
            for stream in self._queued:
                try:
                    stream.flush()
                except AssertionError:
                    raise
                except Exception:
                    logger.exception("failed to send messages to a peer", address=stream.address)
                    self._loop.call_soon(stream.fail, "failed to send to the peer")
                if stream.unsent_after_flush:
                    self._may_be_congested = True
            self._queued.clear()

    def close(self) -> None:
        """Send all queued messages and close all connections. No further events are delivered."""
        self.flush()
        self._sweep_timer.cancel()
        self.listener.close()
        self.security.close()
        self.known_nodes.close()
        for dialer in self._dialers.values():
            dialer.stop()
        for timer in self._removal_timers.values():
            timer.cancel()
        for link in self.links.values():
            for session in (link.dialed, link.accepted):
                if session is not None:
                    session.close("the server is shutting down")
        self.links.clear()
        self._raft.clear()
        self._commands.clear()

    def congested_peers(self) -> list[NodeId]:
        """Return the peers whose unsent node messages exceed half of the size that closes a link."""
        if not self._may_be_congested:
            return []
        bytes_max = limits.PEER_UNSENT_BYTES_MAX // 2
        peers = [id for id, stream in self._commands.items() if stream.unsent_bytes > bytes_max]
        self._may_be_congested = bool(peers)
        return peers

    def status(self, peer_id: NodeId) -> LinkStatus:
        """Return the state of the link to a peer."""
        link = self.links.get(peer_id)
        if link is None:
            return LinkStatus()
        session = link.sending
        return LinkStatus(
            connected=session is not None,
            incarnation=session.incarnation if session else 0,
            uuid=session.peer_hello.server.uuid if session else "",
            since_ms=link.since_ms,
            last_error=link.last_error,
            unsent_bytes=link.unsent_bytes,
            is_tls=session is not None and session.streams[ConnectionKind.RAFT].tls is not None,
            level=session.peer_hello.level if session else 0,
        )

    async def probe(
        self, host: str, port: int, id: str | None = None, certificate: Certificate | None = None
    ) -> Hello:
        """Ask the node at a peer port to identify itself. Raises Unreachable.

        id: the expected node ID, if known.
        certificate: the certificate that the node must present, if it has connected to this node before.
        """
        destination = await self.resolve(host, port)
        hello = self.hello(ConnectionKind.PROBE)
        stream, peer_hello = await self.dial(destination, hello, id, certificate)
        stream.close("probed")
        return peer_hello

    # --- for links and dialers -------------------------------------------------------------------

    async def resolve(self, host: str, port: int) -> Destination:
        """Look up a peer's host name. Raises Unreachable.

        Create the handshake afterward, because it contains the time and the log position.
        """
        started_s = self._loop.time()
        try:
            return Destination(host, port, await self.resolver.resolve(host))
        except OSError as error:
            raise Unreachable(error.strerror or str(error)) from error
        finally:
            duration_ms = round((self._loop.time() - started_s) * 1000)
            if duration_ms >= limits.SLOW_LOOKUP_MS:
                self.warnings.warn_peer(
                    "slow DNS delays connections to a peer: check the name servers in /etc/resolv.conf",
                    host,
                    lookup_ms=duration_ms,
                )

    async def dial(
        self,
        destination: Destination,
        own_hello: Hello,
        id: str | None,
        certificate: Certificate | None = None,
    ) -> tuple[Stream, Hello]:
        """Connect to a node, and return the paused stream and its handshake. Raises Unreachable.

        id, certificate: what the node must present, if known.
        """

        def check_certificate(stream: Stream, peer_hello: Hello) -> Rejection | None:
            return self.known_nodes.check_outbound(
                stream, peer_hello, destination.host, id, certificate
            )

        return await self.security.dial(destination, own_hello, check_certificate)

    def hello(self, kind: ConnectionKind, meant_for: str = "", session: int = 0) -> Hello:
        """Return this node's current handshake message."""
        log = self.events.log_report() if self.is_open else None
        return handshake.hello(self.identity, kind, meant_for, session, log, unix_ms())

    def link(self, id: NodeId) -> Link:
        """Return the link to a peer, creating it if necessary. The link may be down."""
        if id not in self.links:
            self.links[id] = Link(self, id)
        return self.links[id]

    def discard_if_idle(self, link: Link) -> None:
        """Discard a link that has no sessions, unless its peer is a member."""
        if link.is_idle and link.id not in self._members:
            self.links.pop(link.id, None)
            self.tls_ports.pop(link.id, None)

    def route(self, link: Link) -> None:
        """Send messages for this peer through the session that the link has chosen."""
        session = link.sending
        if session is None:
            self._raft.pop(link.id, None)
            self._commands.pop(link.id, None)
        else:
            self._raft[link.id] = session.streams[ConnectionKind.RAFT]
            self._commands[link.id] = session.streams[ConnectionKind.COMMANDS]

    def wake_dialer(self, id: NodeId) -> None:
        """Dial a peer immediately, because it has connected to this node."""
        if id in self._dialers:
            self._dialers[id].wake()

    def next_session(self) -> int:
        """Return a session number that exceeds those of all dials that have begun."""
        self._sessions += 1
        return self._sessions

    def check_hello(self, peer_hello: Hello) -> Rejection | None:
        """Return the reason to reject a peer's handshake, or None to accept it."""
        return handshake.check_hello(self.identity, peer_hello, self._removed, self._level)

    # --- accepting -------------------------------------------------------------------------------

    def _on_hello(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        """Handle the handshake of an inbound connection. Return the reason to reject it, or None.

        A server that is not recognized as a node can still probe, and is told why it is rejected, for example
        because it was removed.
        """
        rejection = self.security.admit(stream, peer_hello)
        if rejection is not None:
            if self.hears_all_claims:
                self._report_if_foreign(stream, peer_hello)
            return self._with_cause(rejection, peer_hello)
        if peer_hello.kind is ConnectionKind.PROBE:
            return self._reply_to_probe(stream, peer_hello)
        if self._retired:
            return Rejection(RejectionCode.NOT_READY, self._retired)
        if not self.is_open:
            return Rejection(RejectionCode.NOT_READY, f"{self.identity.member.id} is starting")
        rejection = self.check_hello(peer_hello)
        if rejection is not None:
            self._report_if_foreign(stream, peer_hello)
            return rejection
        if peer_hello.is_closed and stream.tls is None:
            return handshake.NO_SHARED_SECRET
        if self._withholds_links:
            return Rejection(
                RejectionCode.NOT_READY,
                f"{self.identity.member.id} is checking whether a listed node serves another cluster",
            )
        if self.is_local_only and not self._members and not is_loopback(stream.host):
            return Rejection(
                RejectionCode.NOT_READY,
                f"{self.identity.member.id} is standalone, and accepts only members from other machines",
            )
        rejection = self.known_nodes.check_inbound(stream, peer_hello) or self._check_admission(
            peer_hello
        )
        if rejection is not None and rejection.code == RejectionCode.NOT_READY:
            stream.reject(rejection)  # not logged: the peer is still being checked
            return None
        if rejection is not None:
            return rejection
        # A node that waits to be added joins the cluster of the first member that connects.
        if not self.identity.cluster_id:
            self._adopt_cluster(peer_hello.cluster_id)
        if peer_hello.kind is ConnectionKind.SNAPSHOT:
            return self.on_snapshot_stream(stream, peer_hello)
        return self._accept(stream, peer_hello)

    def _report_if_foreign(self, stream: Stream, peer_hello: Hello) -> None:
        """Report if another cluster takes this node for its member: this node may have lost its disk."""
        me = self.identity
        if peer_hello.meant_for == me.member.id and me.cluster_id not in (
            "",
            peer_hello.cluster_id,
        ):
            self.on_foreign_cluster(peer_hello, stream.certificate)

    def _with_cause(self, rejection: Rejection, peer_hello: Hello) -> Rejection:
        """Tell a prober without the secret whether this node serves another cluster."""
        if rejection == handshake.NO_SHARED_SECRET and peer_hello.kind is ConnectionKind.PROBE:
            report = self.on_probe(peer_hello)
            if isinstance(report, JoinReport):
                return handshake.probe_rejection(peer_hello, self.identity.cluster_id, report)
        return rejection

    def _reply_to_probe(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        self._warn_if_duplicate(stream, peer_hello)
        report = self.on_probe(peer_hello)
        if isinstance(report, Rejection):
            return report
        reply = msgspec.structs.replace(self.hello(ConnectionKind.PROBE), join=report)
        stream.send(handshake.encode(reply))
        stream.close("probed")
        return None

    def _warn_if_duplicate(self, stream: Stream, peer_hello: Hello) -> None:
        me = self.identity
        if peer_hello.server.uuid == me.member.uuid and peer_hello.incarnation != me.incarnation:
            self.warnings.warn_peer(
                "a duplicate of this node is running on a copy of its data directory: stop the duplicate",
                me.member.id,
                duplicate_at=stream.host,
            )

    def _adopt_cluster(self, cluster_id: str) -> None:
        logger.info("joined a cluster", cluster=cluster_id)
        self.events.adopt_cluster(cluster_id)
        self.identity = msgspec.structs.replace(self.identity, cluster_id=cluster_id)

    def _check_admission(self, peer_hello: Hello) -> Rejection | None:
        """Reject a second server with a connected member's ID, or a non-member over the limit.

        The limit is `PEER_NON_MEMBERS_MAX`.
        """
        id = peer_hello.server.id
        link, member = self.links.get(id), self._members.get(id)
        if member is None and link is None:
            non_members = sum(known not in self._members for known in self.links)
            if non_members >= limits.PEER_NON_MEMBERS_MAX:
                return Rejection(RejectionCode.BUSY, "too many connections from non-members")
        if link is None or link.sending is None or member is None:
            return None
        uuid = link.sending.peer_hello.server.uuid
        # The real member is connected, and the newcomer has a different data directory.
        if uuid == member.uuid != peer_hello.server.uuid:
            return Rejection(
                RejectionCode.DUPLICATE_ID,
                f"a member with the ID {id} (uuid {uuid}) is already connected, and this server has uuid "
                f"{peer_hello.server.uuid}: node IDs must be unique",
            )
        if link.dialed is not None and id in self._dialers:
            return self._dialers[id].check_newcomer(link.dialed, peer_hello)
        return None

    def _accept(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        """Add an inbound stream to its session, or start a new session with it."""
        link = self.link(peer_hello.server.id)
        session = link.accepted
        # Reject a connection that arrives late, for an older session, or twice.
        if session is not None and session.incarnation == peer_hello.incarnation:
            if peer_hello.session < session.number or (
                peer_hello.session == session.number and peer_hello.kind in session.streams
            ):
                return Rejection(RejectionCode.BUSY, "this session has been replaced")
        if session is None or (session.incarnation, session.number) != (
            peer_hello.incarnation,
            peer_hello.session,
        ):
            fresh = Session(link, peer_hello, peer_hello.session, dialed=False)
            # Set first, so that ending the old session does not discard the link as idle.
            link.accepted = fresh
            if session is not None:
                session.end("the peer reconnected")
            session = fresh
        stream.send(handshake.encode(self.hello(peer_hello.kind)))
        session.attach(peer_hello.kind, stream)
        return None

    # --- internals -------------------------------------------------------------------------------

    def _queue(self, stream: Stream, payload: bytes) -> None:
        if not stream.queue:
            self._queued.append(stream)
        stream.queue.append(frame(payload))

    def _ensure_dialer(self, id: NodeId, member: Member) -> None:
        """Start or keep dialing a member."""
        if self._retired or self._withholds_links:
            return
        timer = self._removal_timers.pop(id, None)
        if timer is not None:
            timer.cancel()
        dialer = self._dialers.get(id)
        if dialer is not None and dialer.member.peer_address == member.peer_address:
            return
        if dialer is not None:
            dialer.stop()
        self._dialers[id] = Dialer(self, member)

    def _remove_member(self, id: NodeId) -> None:
        """Stop dialing a former member, and close its link later, so that it can learn of its removal."""
        if id in self._dialers:
            self._dialers.pop(id).stop()
        self._removal_timers[id] = self._loop.call_later(
            limits.PEER_REMOVAL_GRACE_MS / 1000, self._close_removed_link, id
        )

    def _close_removed_link(self, id: NodeId) -> None:
        del self._removal_timers[id]
        link = self.links.get(id)
        if link is not None:
            link.end("the peer is no longer a member")
            self.discard_if_idle(link)

    def _sweep(self) -> None:
        """Close connections that have timed out: no handshake, a partial frame, or a half-open session."""
        self._sweep_timer = self._loop.call_later(_SWEEP_INTERVAL_S, self._sweep)
        self.warnings.sweep()
        self.listener.sweep(_HANDSHAKE_SWEEPS)
        for link in list(self.links.values()):
            for session in (link.dialed, link.accepted):
                if session is None:
                    continue
                for stream in list(session.streams.values()):
                    stream.check_partial_frame(_PARTIAL_FRAME_SWEEPS)
                session.sweeps += 1
                if not session.up and session.sweeps > _HANDSHAKE_SWEEPS:
                    session.end("timed out waiting for the session's second connection")


def _ignore_foreign_cluster(_: Hello, __: Certificate | None) -> None:
    pass


def _report_nothing(_: Hello) -> None:
    return None


def _reject_snapshots(_: Stream, __: Hello) -> Rejection | None:
    return Rejection(RejectionCode.NOT_READY, "this node is not ready to receive snapshots")
