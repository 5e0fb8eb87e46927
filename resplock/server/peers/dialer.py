"""Connect to a member, and reconnect whenever the session ends.

I/O layer. Each member has one task, which sleeps while its session is open.

The process that replies at a member's address is that member. While it has a session, another process with
the same UUID is rejected, because it may be a copy of the member's disk; see `check_newcomer`.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from resplock import limits
from resplock.cluster.addresses import split_host
from resplock.raft.entries import Member
from resplock.server.clocks import now_ms, unix_ms
from resplock.server.peers import handshake
from resplock.server.peers.handshake import (
    ConnectionKind,
    HandshakeRejected,
    Hello,
    Rejection,
    RejectionCode,
    Unreachable,
)
from resplock.server.peers.links import Link, Session
from resplock.server.peers.stream import Destination, Stream
from resplock.server.process.tasks import start_task

if TYPE_CHECKING:
    from resplock.server.peers.peers import Peers


class Dialer:
    """Maintains an outbound session to one member."""

    def __init__(self, peers: Peers, member: Member) -> None:
        self.member = member
        self._peers = peers
        self._wake = asyncio.Event()
        self._unreachable_since_ms = now_ms()
        self._check: asyncio.Task[None] | None = None
        """The latest check that `check_newcomer` has started."""
        self._rejected: tuple[int, str] = (0, "")
        """The incarnation that the latest such check has rejected, and the reason."""
        self._task = start_task(self._run())

    def stop(self) -> None:
        """Stop dialing. An existing session stays open."""
        self._task.cancel()
        if self._check is not None:
            self._check.cancel()

    def wake(self) -> None:
        """Dial immediately, because the member is known to be up."""
        self._wake.set()

    def check_newcomer(self, session: Session, newcomer: Hello) -> Rejection | None:
        """Reject an inbound connection from another process with the UUID of the dialed `session`.

        The newcomer is either a duplicate, or the member after a power loss, which closes no connections. A
        probe of the member's address tells them apart, and in the second case ends the session immediately.
        """
        known = session.peer_hello
        if newcomer.server.uuid != known.server.uuid or newcomer.incarnation == known.incarnation:
            return None
        if self._check is None or self._check.done():
            self._check = start_task(self._check_session(session, newcomer.incarnation))
        incarnation, reason = self._rejected
        if newcomer.incarnation == incarnation:
            return Rejection(RejectionCode.DUPLICATE_ID, reason)
        return Rejection(
            RejectionCode.NOT_READY, f"checking whether {self.member.id} has restarted"
        )

    async def _check_session(self, session: Session, newcomer: int) -> None:
        """End the session if `newcomer` replies at the member's address, and otherwise reject it."""
        id, address = self.member.id, self.member.peer_address
        found = None
        with contextlib.suppress(Unreachable):
            found = (await probe_member(self._peers, self.member)).incarnation
        if found == newcomer:
            session.end("the peer restarted")
            self.wake()
            return
        if found == session.incarnation:
            reason = (
                f"this is a duplicate of {id}, which is running at {address}. Stop the duplicate: it was "
                f"started on a copy of the data directory of {id}"
            )
        else:
            # Silence does not prove a restart: a paused process has acknowledged entries that a copy of its
            # disk lacks. The session of a dead host times out by itself, unless a proxy keeps it open.
            reason = (
                f"another process with the data directory of {id} is still connected, and this one does not "
                f"reply at {address}. If this one is a copy, stop it. If the other is dead, close its "
                "connections: restart the proxy that keeps them open, or restart "
                f"{self._peers.identity.member.id}"
            )
        self._rejected = (newcomer, reason)

    async def _run(self) -> None:
        failures = 0
        while True:
            # A session that ends quickly counts as a failure too, so that the backoff keeps growing.
            failures += 1
            try:
                session = await self._connect()
            except Unreachable as error:
                self._record_error(error)
                if _is_duplicate_rejection(error):
                    # The node that runs at this node's address then logs the duplicate too.
                    with contextlib.suppress(Unreachable):
                        await probe_member(self._peers, self._peers.identity.member)
            else:
                started_ms = now_ms()
                await session.ended.wait()
                self._unreachable_since_ms = now_ms()
                if self._unreachable_since_ms - started_ms >= limits.PEER_STABLE_SESSION_MS:
                    failures = 0
            await self._back_off(backoff_ms(failures, self._peers.rng.uniform))

    async def _back_off(self, wait_ms: float) -> None:
        """Wait before the next attempt, unless `wake` is called or was called since the last pause."""
        try:
            async with asyncio.timeout(wait_ms / 1000):
                await self._wake.wait()
        except TimeoutError:
            pass
        self._wake.clear()

    async def _connect(self) -> Session:
        """Try once to open a session. Raises Unreachable."""
        # One lookup serves both connections, because the peer waits only briefly for the second.
        destination = await _resolve(self._peers, self.member)
        number = self._peers.next_session()
        dialing = [
            asyncio.ensure_future(_dial(self._peers, self.member, destination, kind, number))
            for kind in (ConnectionKind.RAFT, ConnectionKind.COMMANDS)
        ]
        try:
            connections = await asyncio.gather(*dialing)
            return self._attach(self._peers.link(self.member.id), number, connections)
        except BaseException:
            # A session needs both connections, so close the one that may have succeeded.
            for attempt in dialing:
                attempt.cancel()
            for outcome in await asyncio.gather(*dialing, return_exceptions=True):
                if isinstance(outcome, tuple):
                    outcome[0].abort("the other connection failed")
                elif isinstance(outcome, AssertionError):
                    raise outcome from None
            raise

    def _attach(self, link: Link, number: int, connections: list[tuple[Stream, Hello]]) -> Session:
        """Make the RAFT and COMMANDS connections the link's dialed session. Raises Unreachable."""
        (raft, peer_hello), (commands, second_hello) = connections
        close_reason = raft.close_reason or commands.close_reason
        if close_reason or second_hello.incarnation != peer_hello.incarnation:
            raise Unreachable(close_reason or "the peer restarted")
        if link.dialed is not None:
            link.dialed.end("replaced by a new connection")
        session = Session(link, peer_hello, number, dialed=True)
        link.dialed = session
        session.attach(ConnectionKind.RAFT, raft)
        session.attach(ConnectionKind.COMMANDS, commands)
        return session

    def _record_error(self, error: Unreachable) -> None:
        """Record the error. Log a rejection immediately, but a connection failure only if it persists."""
        self._peers.link(self.member.id).last_error = str(error)
        elapsed_ms = now_ms() - self._unreachable_since_ms
        if isinstance(error, HandshakeRejected):
            if error.rejection.is_removal:
                self._peers.events.removed(error.rejection.text)
            if error.rejection.code == RejectionCode.NOT_READY:
                return  # the peer will be ready soon
        elif elapsed_ms < limits.PEER_STABLE_SESSION_MS:
            return
        self._peers.warnings.warn_peer(
            "peer rejected this node"
            if isinstance(error, HandshakeRejected)
            else "peer cannot be reached",
            self.member.id,
            code=error.rejection.code if isinstance(error, HandshakeRejected) else 0,
            address=self.member.peer_address,
            error=str(error),
        )


async def dial_member(peers: Peers, member: Member, kind: ConnectionKind) -> tuple[Stream, Hello]:
    """Open a connection to a member that is not part of a session. Raises Unreachable."""
    return await _dial(peers, member, await _resolve(peers, member), kind, session=0)


async def probe_member(peers: Peers, member: Member) -> Hello:
    """Return the handshake of the process at a member's address. Raises Unreachable."""
    return await peers.probe(*_split_address(member), member.id)


def _is_duplicate_rejection(error: Unreachable) -> bool:
    return (
        isinstance(error, HandshakeRejected) and error.rejection.code == RejectionCode.DUPLICATE_ID
    )


def _split_address(member: Member) -> tuple[str, int]:
    try:
        return split_host(member.peer_address)
    except ValueError as error:
        raise Unreachable(f"{member.peer_address!r} is not a valid address") from error


async def _resolve(peers: Peers, member: Member) -> Destination:
    return await peers.resolve(*_split_address(member))


async def _dial(
    peers: Peers, member: Member, destination: Destination, kind: ConnectionKind, session: int
) -> tuple[Stream, Hello]:
    """Connect to a member and verify its handshake; see `stream.dial`. Raises Unreachable."""
    hello = peers.hello(kind, member.id, session)
    stream, peer_hello = await peers.dial(destination, hello, member.id)
    rejection = peers.check_hello(peer_hello)
    if rejection is not None:
        stream.reject(rejection)
        raise Unreachable(rejection.text)
    if peer_hello.server.id != member.id:
        stream.abort("a different node replied")
        raise Unreachable(f"{peer_hello.server.id} replied instead of {member.id}")
    ahead_ms = handshake.clock_skew_ms(hello, peer_hello, unix_ms())
    if abs(ahead_ms) >= limits.CLOCK_SKEW_WARNING_MS:
        peers.warnings.warn_peer(
            "clock skew with a peer detected: synchronize the clocks, for example with chrony",
            member.id,
            ahead_s=ahead_ms / 1000,
        )
    return stream, peer_hello


def backoff_ms(failures: int, uniform: Callable[[float, float], float]) -> float:
    """Return the delay before the next attempt: capped exponential backoff with jitter."""
    # The exponent is limited so that the float cannot overflow.
    uncapped_ms = limits.PEER_BACKOFF_MS_MIN * 2.0 ** min(failures, 16)
    return min(uncapped_ms, limits.PEER_BACKOFF_MS_MAX) * uniform(0.5, 1.0)
