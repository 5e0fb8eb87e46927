"""Permissions for the channels on which subscribers expect the server's own messages.

Pure. Lock libraries need `&*`, so channel patterns cannot keep one team from forging a failover, or an event
about another team's lock. Scripts are checked during `apply`, so a change here needs a feature level.
"""

import re
from typing import Final

from resplock.acl.permissions import Denial, DenialReason, Permissions

SERVER_CHANNEL: Final = re.compile(
    rb"""
      (?: __lock__ | __keyspace@\d+__ ) : (?P<key> .* )
    | (?P<keyevent> __keyevent@\d+__ : )
    # The events of Redis Sentinel that make clients change or refresh their topology.
    | [+-] (?: switch-master | sdown | odown | slave | sentinel | reset-master | elected-leader | role-change
      | failover-end(?:-for-timeout)? | convert-to-slave | fix-slave-config | slave-reconf-done | reboot ) \Z
    """,
    re.VERBOSE | re.DOTALL,
)


def publish_denial(permissions: Permissions, channel: bytes, message: bytes) -> Denial | None:
    """Return a denial if a message would imitate Sentinel, or an event of a key that is not writable."""
    found = SERVER_CHANNEL.match(channel)
    if found is None or permissions.has_full_access:
        return None
    key = message if found["keyevent"] else found["key"]
    if key is not None and permissions.may_write(key):
        return None
    return Denial(DenialReason.CHANNEL, channel)


def may_list(permissions: Permissions, channel: bytes) -> bool:
    """Return False for the event channel of a key that the user may not read."""
    found = SERVER_CHANNEL.match(channel)
    return found is None or found["key"] is None or permissions.may_read(found["key"])
