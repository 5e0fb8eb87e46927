"""The client details of a hold, as reported by LOCK.GET and LOCK.LIST.

Pure.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from resplock.operations import unpack_sender


class ShownClient(NamedTuple):
    """The reported details of a client. A field is None if it is unknown or hidden."""

    user: bytes | None = None
    client_name: bytes | None = None
    address: bytes | None = None


NOBODY: Final = ShownClient(b"", b"", b"")
"""Omits the client fields from the reply, for a lock without a single owner or with an unknown client."""


def shown_client(by: bytes, *, hides_addresses: bool) -> ShownClient:
    """Return the reported details of a hold's client. by: the packed sender, as in `Hold.by`."""
    sender = unpack_sender(by)
    if sender is None:
        return ShownClient()
    return ShownClient(
        sender.user, sender.name or None, None if hides_addresses else sender.address
    )
