"""Decide whether a peer's TLS certificate belongs to a node.

I/O layer. Being issued by a trusted CA is not enough, because clients may have certificates from the same CA.
And the expected names must not come from the server that presents the certificate (RFC 9525, section 6.1.1).
--tls-cluster-ca-cert-file and --tls-cluster-names define which certificates belong to nodes. Without them, a
connecting server is accepted if its certificate names the ID or host of a known node:

- a node in --cluster or --join;
- a member of the cluster, including this node;
- a member reported by a known node. The known nodes are queried when an unknown server connects, because
  members may have joined while this node was down.

Any known name is accepted, because the holder of one node's certificate could also use that node's ID.

Invariant: no expected name ever comes from an unknown server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING

from resplock import limits
from resplock.addresses import split_host
from resplock.config import Settings
from resplock.raft.configurations import tombstone
from resplock.raft.entries import Member
from resplock.server.clocks import now_ms
from resplock.server.peers.greeting import (
    Hello,
    Refusal,
    RefusalCode,
    Unreachable,
    member_of,
)
from resplock.server.peers.stream import Stream
from resplock.server.peers.tasks import report
from resplock.server.tls import TlsKeeper
from resplock.server.tls.certificates import (
    Certificate,
    fits_one_of,
    names_of,
    names_one_of,
)

if TYPE_CHECKING:
    from resplock.server.peers.peers import Peers

_NAMES_SHOWN = 5


class KnownNodes:
    """Tracks the names of known nodes, and checks peer certificates against them."""

    def __init__(self, peers: Peers, keeper: TlsKeeper | None) -> None:
        """keeper: provides the settings; None only without TLS."""
        self._peers = peers
        self._keeper = keeper
        self._members: tuple[Member, ...] = ()
        """The other members of the cluster."""
        self._named: dict[str, tuple[Member, ...]] = {}
        """The members that each known node has reported, by that node's address."""
        self._awaited: set[str] = set()
        """The names of the certificates that are being looked up on the known nodes."""
        self._unknown: set[str] = set()
        """The names of the certificates that have been looked up. Any that is still unknown is rejected."""
        self._asking: asyncio.Task[None] | None = None
        self._asked_ms = -limits.PEERS_ASKED_EVERY_MS

    def close(self) -> None:
        """Cancel the running lookup, if any."""
        if self._asking is not None:
            self._asking.cancel()

    def follow(self, members: tuple[Member, ...], removed: frozenset[str]) -> None:
        """Update the cluster's members, and forget reported members that have been removed."""
        if not self._members:
            self._named.clear()  # see `_ask_one`
        me = self._peers.identity.member.id
        self._members = tuple(member for member in members if member.id != me)
        for address, named in self._named.items():
            self._named[address] = tuple(each for each in named if tombstone(each) not in removed)

    # --- certificate checks ----------------------------------------------------------------------

    def judge_caller(self, stream: Stream, theirs: Hello) -> Refusal | None:
        """Return the reason to reject an inbound peer, or None. Without TLS, every peer is accepted."""
        certificate = stream.certificate
        if certificate is None:
            return None
        me, other, names = self._peers.identity.member.id, theirs.server.id, _text(certificate)
        is_node = self._decide_by_settings(certificate)
        if is_node is False:
            return _refusal(
                other, names, f"but --tls-cluster-names on {me} allows none of these names"
            )
        if is_node or names_one_of(certificate, self._names()):
            return None
        if self._ask_about(names):
            return Refusal(
                RefusalCode.NOT_READY,
                f"{me} is verifying the identity of {other} with the other nodes",
            )
        return _refusal(other, names, f"but {me} knows no node with any of these names. {_ADVICE}")

    def judge_called(
        self, stream: Stream, answer: Hello, host: str, id: str | None, shown: Certificate | None
    ) -> Refusal | None:
        """Return the reason to reject a server that this node has dialed, or None. See `Peers.probe`.

        If only an operator-supplied address is known, the ID that the server reports is trusted. Otherwise,
        certificates without a host name would be unusable.
        """
        certificate = stream.certificate
        if certificate is None:
            return None
        other, names = answer.server.id, _text(certificate)
        is_node = self._decide_by_settings(certificate)
        if is_node is False:
            return _refusal(other, names, "but --tls-cluster-names allows none of these names")
        if shown is not None and certificate != shown:
            return _refusal(
                other,
                names,
                "but the server that announced this address presented a different certificate",
            )
        wanted = other if id is None else id
        if is_node or shown is not None or names_one_of(certificate, (wanted, host)):
            return None
        return _refusal(other, names, f"but neither {wanted} nor {host}. {_ADVICE}")

    def _decide_by_settings(self, certificate: Certificate) -> bool | None:
        """Return whether the settings accept the certificate as a node's, or None if they do not decide."""
        settings = self._settings
        if patterns := settings.tls_cluster_patterns:
            return fits_one_of(certificate, patterns)
        return True if settings.tls_cluster_ca_cert_file else None

    @property
    def _settings(self) -> Settings:
        assert self._keeper is not None, "there are no certificates without TLS"
        return self._keeper.settings

    def _names(self) -> tuple[str, ...]:
        """Return the IDs and hosts of all known nodes, including this one."""
        me = self._peers.identity.member
        found = [me.id, split_host(me.peer_address)[0]]
        for address, id in self._places():
            found += [id, split_host(address)[0]]
        return tuple(found)

    def _places(self) -> Iterator[tuple[str, str]]:
        """Yield the peer address and ID of each known node. The ID is empty if it is unknown."""
        settings = self._settings
        for node in settings.cluster:
            yield node.address.for_peers, node.id
        if settings.join is not None:
            yield settings.join.for_peers, ""
        for members in (self._members, *self._named.values()):
            for member in members:
                yield member.peer_address, member.id

    # --- lookups on known nodes ------------------------------------------------------------------

    def _ask_about(self, names: str) -> bool:
        """Look up a certificate's names on the known nodes. Return False if an earlier lookup failed.

        A failed lookup is repeated at a limited rate, because any certificate holder can trigger it.
        """
        is_new = names not in self._unknown
        if is_new:
            self._awaited.add(names)
        is_due = is_new or now_ms() - self._asked_ms >= limits.PEERS_ASKED_EVERY_MS
        if is_due and (self._asking is None or self._asking.done()):
            self._asking = asyncio.get_running_loop().create_task(self._ask())
            self._asking.add_done_callback(report)
        return is_new

    async def _ask(self) -> None:
        """Query all known nodes for their members, and then query those members too."""
        me, asked = self._peers.identity.member.id, set[str]()
        while len(asked) < limits.PEERS_ASKED_MAX:
            places = {address: id for address, id in self._places() if id != me}
            if not (new := places.keys() - asked):
                break
            asked |= new
            await asyncio.gather(*(self._ask_one(address, places[address]) for address in new))
        self._named = {address: self._named[address] for address in asked & self._named.keys()}
        if len(self._unknown) > limits.PEERS_ASKED_MAX:
            self._unknown.clear()
        self._unknown |= self._awaited
        self._awaited.clear()
        self._asked_ms = now_ms()

    async def _ask_one(self, address: str, id: str) -> None:
        """Query one node for its members.

        A node that is waiting to be added knows only the --join address, so it trusts the ID that the server
        at that address reports. The reply counts only until the log provides the members.
        """
        host, port = split_host(address)
        is_joining = not (id or self._members)
        try:
            answer = await self._peers.probe(host, port, None if is_joining else id)
        except (Unreachable, ValueError):
            return
        if is_joining and self._members:
            return  # the log has provided the members in the meantime
        self._named[address] = tuple(map(member_of, (answer.server, *answer.members)))


_ADVICE = (
    "If it is a node, set --tls-cluster-names to a pattern that matches the names in all nodes' "
    "certificates"
)


def _refusal(id: str, names: str, reason: str) -> Refusal:
    return Refusal(RefusalCode.CERTIFICATE, f"the certificate of {id} names {names}, {reason}")


def _text(certificate: Certificate) -> str:
    """Format a certificate's names for a log line or a `Refusal`, whose length is limited."""
    names = names_of(certificate)
    shown = [name.encode("ascii", "replace").decode()[:80] for name in names[:_NAMES_SHOWN]]
    more = len(names) - len(shown)
    text = ", ".join(shown) + (f" and {more} more" if more else "")
    return "".join(each if each.isprintable() else "?" for each in text) or "nothing"
