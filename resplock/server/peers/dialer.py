"""Connect to a member, and reconnect whenever the session ends.

I/O layer. Each member has one task, which sleeps while its session is open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from resplock import limits
from resplock.addresses import split_host
from resplock.raft.entries import Member
from resplock.server.clocks import now_ms
from resplock.server.peers import greeting
from resplock.server.peers.greeting import ConnectionKind, GreetingRefused, Hello, Unreachable
from resplock.server.peers.links import Link, Session
from resplock.server.peers.stream import Stream
from resplock.server.peers.tasks import report

if TYPE_CHECKING:
    from resplock.server.peers.peers import Peers


class Dialer:
    """Maintains an outbound session to one member."""

    def __init__(self, peers: Peers, member: Member) -> None:
        self.member = member
        self._peers = peers
        self._wake = asyncio.Event()
        self._unreached_since_ms = now_ms()
        self._task = asyncio.get_running_loop().create_task(self._run())
        self._task.add_done_callback(report)

    def stop(self) -> None:
        """Stop dialing. An existing session stays open."""
        self._task.cancel()

    def wake(self) -> None:
        """Dial immediately, because the member is known to be up."""
        self._wake.set()

    async def _run(self) -> None:
        failures = 0
        while True:
            failures += 1
            try:
                session = await self._connect()
            except Unreachable as error:
                self._note(error)
            else:
                begun_ms = now_ms()
                await session.ended.wait()
                self._unreached_since_ms = now_ms()
                if self._unreached_since_ms - begun_ms >= limits.PEER_SETTLED_MS:
                    failures = 0
            await self._pause(backoff_ms(failures, self._peers.rng.uniform))

    async def _pause(self, wait_ms: float) -> None:
        """Wait before the next attempt, unless `wake` is called or was called since the last pause."""
        try:
            async with asyncio.timeout(wait_ms / 1000):
                await self._wake.wait()
        except TimeoutError:
            pass
        self._wake.clear()

    async def _connect(self) -> Session:
        """Try once to open a session. Raises Unreachable."""
        number = self._peers.next_session()
        dialing = [
            asyncio.ensure_future(dial_member(self._peers, self.member, kind, number))
            for kind in (ConnectionKind.RAFT, ConnectionKind.COMMANDS)
        ]
        try:
            found = await asyncio.gather(*dialing)
            return self._attach(self._peers.link(self.member.id), number, found)
        except BaseException:
            for attempt in dialing:
                attempt.cancel()
            for outcome in await asyncio.gather(*dialing, return_exceptions=True):
                if isinstance(outcome, tuple):
                    outcome[0].abort("the other connection failed")
            raise

    def _attach(self, link: Link, number: int, found: list[tuple[Stream, Hello]]) -> Session:
        (raft, theirs), (commands, also_theirs) = found
        broken = raft.broken or commands.broken
        if broken or also_theirs.incarnation != theirs.incarnation:
            raise Unreachable(broken or "the peer restarted")
        if link.dialed is not None:
            link.dialed.end("replaced by a new connection")
        session = Session(link, theirs, number, dialed=True)
        link.dialed = session
        session.attach(ConnectionKind.RAFT, raft)
        session.attach(ConnectionKind.COMMANDS, commands)
        return session

    def _note(self, error: Unreachable) -> None:
        """Record the error. Log a rejection immediately, but a connection failure only if it persists."""
        self._peers.link(self.member.id).last_error = str(error)
        lasted_ms = now_ms() - self._unreached_since_ms
        if isinstance(error, GreetingRefused):
            if error.refusal.is_removal:
                self._peers.events.removed(error.refusal.text)
            if error.refusal.code == greeting.RefusalCode.NOT_READY:
                return  # the peer will be ready soon
        elif lasted_ms < limits.PEER_SETTLED_MS:
            return
        self._peers.complaints.complain(
            "peer rejected this node"
            if isinstance(error, GreetingRefused)
            else "peer cannot be reached",
            self.member.id,
            address=self.member.peer_address,
            error=str(error),
        )


async def dial_member(
    peers: Peers, member: Member, kind: ConnectionKind, session: int = 0
) -> tuple[Stream, Hello]:
    """Connect to a member and verify its handshake; see `stream.dial`. Raises Unreachable."""
    try:
        host, port = split_host(member.peer_address)
    except ValueError as error:
        raise Unreachable(f"{member.peer_address!r} is not a valid address") from error
    hello = peers.hello(kind, member.id, session)
    stream, answer = await peers.dial(host, port, hello, member.id)
    refusal = peers.judge(answer)
    if refusal is not None:
        stream.refuse(refusal)
        raise Unreachable(refusal.text)
    if answer.server.id != member.id:
        stream.abort("a different node replied")
        raise Unreachable(f"{answer.server.id} replied instead of {member.id}")
    ahead_ms = greeting.clock_difference_ms(hello, answer)
    if abs(ahead_ms) >= limits.CLOCKS_APART_MS:
        peers.complaints.complain(
            "clock skew with a peer detected: synchronize the clocks, for example with chrony",
            member.id,
            ahead_s=ahead_ms / 1000,
        )
    return stream, answer


def backoff_ms(failures: int, uniform: Callable[[float, float], float]) -> float:
    """Return the delay before the next attempt: capped exponential backoff with jitter."""
    whole = limits.PEER_BACKOFF_MS_MIN * 2.0 ** min(failures, 16)
    return min(whole, limits.PEER_BACKOFF_MS_MAX) * uniform(0.5, 1.0)
