"""Discover a cluster's other nodes from one node, on a best-effort basis. Pure.

CLUSTER NODES is part of each handshake, and precedes a command when the list is due for a refresh.

Invariant: a lock command is sent to a discovered address only after the node at that address has identified
itself as a member. Behind NAT or a tunnel, an advertised address may lead to an unrelated server, which would
grant a lock that another client holds.
"""

import math
from typing import Any

from redis.exceptions import ConnectionError, ResponseError

from resplock.client.protocol.commands import text

type Address = tuple[str, int]

REFRESH_INTERVAL_S = 60.0


class MemberList:
    """The members of the cluster that a client's configured node belongs to."""

    def __init__(self, configured: Address) -> None:
        self._configured = configured
        self._configured_id: str | None = None
        self._addresses: dict[str, Address] = {}
        """The client address of each member, by node ID. IDs are unique across clusters."""
        self._refresh_at = -math.inf

    @property
    def others(self) -> list[Address]:
        """The addresses of all members except the configured node."""
        return [
            address
            for node_id, address in self._addresses.items()
            if node_id != self._configured_id and address != self._configured
        ]

    @property
    def is_available(self) -> bool:
        """Whether to keep asking. The user may lack the permission."""
        return self._refresh_at < math.inf

    def start_refresh(self, now: float) -> bool:
        """Return whether the caller must send CLUSTER NODES. True at most once per interval."""
        if is_due := now >= self._refresh_at:
            self._refresh_at = now + REFRESH_INTERVAL_S
        return is_due

    def update(self, source: Address, reply: Any, now: float) -> None:
        """Record the reply or error reply to CLUSTER NODES from the node at `source`.

        Raises ConnectionError if `source` is a discovered address and did not identify itself as a member.
        """
        own_id, addresses = (None, {}) if isinstance(reply, ResponseError) else _parse(reply)
        if source in self.others and own_id not in self._addresses:
            host, port = source
            raise ConnectionError(f"the server at {host}:{port} is not a member of the cluster")
        if own_id is None and not self._addresses:
            self._refresh_at = math.inf  # asking again would only fill the server's ACL log
            return
        if own_id is not None:
            self._addresses = addresses
            if source == self._configured:
                self._configured_id = own_id
        self._refresh_at = now + REFRESH_INTERVAL_S


def _parse(reply: Any) -> tuple[str | None, dict[str, Address]]:
    """Return the replying node's ID and all members' addresses, from lines like `id host:port@port flags`."""
    own_id, addresses = None, {}
    # In RESP3, the reply is a verbatim string, whose format prefix a parser may leave in place.
    for line in text(reply).removeprefix("txt:").splitlines():
        node_id, endpoint, flags, *_ = (*line.split(), "", "", "")  # padded for short lines
        host, _colon, port = endpoint.partition("@")[0].rpartition(":")
        if "myself" in flags.split(","):
            own_id = node_id
        if host and port.isdecimal() and int(port):
            addresses[node_id] = (host.strip("[]"), int(port))
    return own_id, addresses
