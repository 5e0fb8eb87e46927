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

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING

from resplock import limits
from resplock.cluster.addresses import split_host
from resplock.config import Settings
from resplock.raft.configurations import tombstone
from resplock.raft.entries import Member
from resplock.server.clocks import now_ms
from resplock.server.peers.handshake import (
    Hello,
    Rejection,
    RejectionCode,
    Unreachable,
    from_wire_member,
)
from resplock.server.peers.stream import Stream
from resplock.server.process.tasks import start_task
from resplock.server.tls import TlsReloader
from resplock.server.tls.certificates import (
    Certificate,
    has_any_name,
    matches_any_pattern,
    names_of,
)

if TYPE_CHECKING:
    from resplock.server.peers.peers import Peers

_NAMES_SHOWN = 5


class KnownNodes:
    """Tracks the names of known nodes, and checks peer certificates against them."""

    def __init__(self, peers: Peers, reloader: TlsReloader | None) -> None:
        """reloader: provides the settings; None only without TLS."""
        self._peers = peers
        self._reloader = reloader
        self._members: tuple[Member, ...] = ()
        """The other members of the cluster."""
        self._removed: frozenset[str] = frozenset()
        """The tombstones of removed members, which a late reply or a lagging node can still report."""
        self._reported_members: dict[str, tuple[Member, ...]] = {}
        """The members that each known node has reported, by that node's address."""
        self._pending_names: set[str] = set()
        """The names of the certificates that are being looked up on the known nodes."""
        self._looked_up_names: set[str] = set()
        """The names of the certificates that have been looked up. Any that is still unknown is rejected."""
        self._lookup_task: asyncio.Task[None] | None = None
        self._last_lookup_ms = -limits.PEER_QUERY_INTERVAL_MS
        """When the last lookup ended. The initial value makes the first one due immediately."""

    def close(self) -> None:
        """Cancel the running lookup, if any."""
        if self._lookup_task is not None:
            self._lookup_task.cancel()

    def set_members(self, members: tuple[Member, ...], removed: frozenset[str]) -> None:
        """Update the cluster's members, and the tombstones of its former members."""
        if not self._members:
            # Reports from before this node had members may rest only on the --join address.
            self._reported_members.clear()
        me = self._peers.identity.member.id
        self._members = tuple(member for member in members if member.id != me)
        self._removed = removed

    # --- certificate checks ----------------------------------------------------------------------

    def check_inbound(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        """Return the reason to reject an inbound peer, or None. Without TLS, every peer is accepted."""
        certificate = stream.certificate
        if certificate is None:
            return None
        me, other, names = (
            self._peers.identity.member.id,
            peer_hello.server.id,
            _format_names(certificate),
        )
        is_node = self._decide_by_settings(certificate)
        if is_node is False:
            return _rejection(
                other, names, f"but --tls-cluster-names on {me} allows none of these names"
            )
        if is_node or has_any_name(certificate, self._names()):
            return None
        if self._start_lookup(names):
            return Rejection(
                RejectionCode.NOT_READY,
                f"{me} is verifying the identity of {other} with the other nodes",
            )
        return _rejection(
            other, names, f"but {me} knows no node with any of these names. {_ADVICE}"
        )

    def check_outbound(
        self,
        stream: Stream,
        peer_hello: Hello,
        host: str,
        id: str | None,
        expected_certificate: Certificate | None,
    ) -> Rejection | None:
        """Return the reason to reject a server that this node has dialed, or None.

        id: the expected node ID, if known.
        expected_certificate: the certificate that the server must present, if it has connected before.

        If only an operator-supplied address is known, the ID that the server reports is trusted. Otherwise,
        certificates without a host name would be unusable.
        """
        certificate = stream.certificate
        if certificate is None:
            return None
        other, names = peer_hello.server.id, _format_names(certificate)
        is_node = self._decide_by_settings(certificate)
        if is_node is False:
            return _rejection(other, names, "but --tls-cluster-names allows none of these names")
        if expected_certificate is not None and certificate != expected_certificate:
            return _rejection(
                other,
                names,
                "but the server that announced this address presented a different certificate",
            )
        expected_id = other if id is None else id
        if (
            is_node
            or expected_certificate is not None
            or has_any_name(certificate, (expected_id, host))
        ):
            return None
        return _rejection(other, names, f"but neither {expected_id} nor {host}. {_ADVICE}")

    def _decide_by_settings(self, certificate: Certificate) -> bool | None:
        """Return whether the settings accept the certificate as a node's, or None if they do not decide."""
        settings = self._settings
        if patterns := settings.tls_cluster_patterns:
            return matches_any_pattern(certificate, patterns)
        return True if settings.tls_cluster_ca_cert_file else None

    @property
    def _settings(self) -> Settings:
        assert self._reloader is not None, "there are no certificates without TLS"
        return self._reloader.settings

    def _names(self) -> tuple[str, ...]:
        """Return the IDs and hosts of all known nodes, including this one."""
        me = self._peers.identity.member
        found = [me.id, split_host(me.peer_address)[0]]
        for address, id in self._addresses():
            found += [id, split_host(address)[0]]
        return tuple(found)

    def _addresses(self) -> Iterator[tuple[str, str]]:
        """Yield the peer address and ID of each known node. The ID is empty if it is unknown."""
        settings = self._settings
        for node in settings.cluster:
            yield node.address.peer_address, node.id
        if settings.join is not None:
            yield settings.join.peer_address, ""
        for members in (self._members, *self._reported_members.values()):
            for member in members:
                if tombstone(member) not in self._removed:
                    yield member.peer_address, member.id

    # --- lookups on known nodes ------------------------------------------------------------------

    def _start_lookup(self, names: str) -> bool:
        """Look up a certificate's names on the known nodes. Return False if an earlier lookup failed.

        A failed lookup is repeated at a limited rate, because any certificate holder can trigger it.
        """
        is_new = names not in self._looked_up_names
        if is_new:
            self._pending_names.add(names)
        is_due = is_new or now_ms() - self._last_lookup_ms >= limits.PEER_QUERY_INTERVAL_MS
        if is_due and (self._lookup_task is None or self._lookup_task.done()):
            self._lookup_task = start_task(self._query_all())
        return is_new

    async def _query_all(self) -> None:
        """Query all known nodes for their members, and then query those members too."""
        me, queried = self._peers.identity.member.id, set[str]()
        while len(queried) < limits.PEERS_QUERIED_MAX:
            addresses = {address: id for address, id in self._addresses() if id != me}
            if not (new := addresses.keys() - queried):
                break
            queried |= new
            await asyncio.gather(
                *(self._query_node(address, addresses[address]) for address in new)
            )
        self._reported_members = {
            address: self._reported_members[address]
            for address in queried & self._reported_members.keys()
        }
        # Bound the set. A forgotten certificate is only looked up again.
        if len(self._looked_up_names) > limits.PEERS_QUERIED_MAX:
            self._looked_up_names.clear()
        self._looked_up_names |= self._pending_names
        self._pending_names.clear()
        self._last_lookup_ms = now_ms()

    async def _query_node(self, address: str, id: str) -> None:
        """Query one node for its members.

        A node that is waiting to be added knows only the --join address, so it trusts the ID that the server
        at that address reports. The reply counts only until the log provides the members.
        """
        host, port = split_host(address)
        is_joining = not (id or self._members)
        try:
            peer_hello = await self._peers.probe(host, port, None if is_joining else id)
        except Unreachable, ValueError:
            return
        if is_joining and self._members:
            return  # the log has provided the members in the meantime
        reported = peer_hello.members
        # Any other node is already known, and one with a new disk would outlive its member's tombstone.
        if not self._members and (join := self._settings.join) and address == join.peer_address:
            reported += (peer_hello.server,)
        self._reported_members[address] = tuple(map(from_wire_member, reported))


_ADVICE = (
    "If it is a node, set --tls-cluster-names to a pattern that matches the names in all nodes' "
    "certificates"
)


def _rejection(id: str, names: str, reason: str) -> Rejection:
    return Rejection(RejectionCode.CERTIFICATE, f"the certificate of {id} names {names}, {reason}")


def _format_names(certificate: Certificate) -> str:
    """Format a certificate's names for a log line or a `Rejection`, whose length is limited."""
    names = names_of(certificate)
    shown = [name.encode("ascii", "replace").decode()[:80] for name in names[:_NAMES_SHOWN]]
    more = len(names) - len(shown)
    text = ", ".join(shown) + (f" and {more} more" if more else "")
    return "".join(each if each.isprintable() else "?" for each in text) or "nothing"
