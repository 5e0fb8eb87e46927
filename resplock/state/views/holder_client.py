"""The client details of a hold, as reported by LOCK.GET and LOCK.LIST.

Pure.
"""

from functools import lru_cache
from typing import Final, NamedTuple

from resplock.operations import unpack_sender


class ClientDetails(NamedTuple):
    """The reported details of a client. A field is None if it is unknown or hidden."""

    user: bytes | None = None
    client_name: bytes | None = None
    address: bytes | None = None


NO_CLIENT: Final = ClientDetails(b"", b"", b"")
"""Omits the client fields from the reply, for a lock without a single owner or with an unknown client."""


@lru_cache(maxsize=1024)  # a connection sends many acquires, and unpacking took 25% of a LOCK.GET
def client_details(by: bytes, *, hides_addresses: bool) -> ClientDetails:
    """Return the reported details of a hold's client. by: the packed sender, as in `Hold.sender`."""
    sender = unpack_sender(by)
    if sender is None:
        return ClientDetails()
    return ClientDetails(
        sender.user, sender.name or None, None if hides_addresses else sender.address
    )
