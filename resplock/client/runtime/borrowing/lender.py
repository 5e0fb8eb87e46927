"""What locks know about a pool whose connections they may have to borrow."""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import Any

from resplock.client.protocol.discovery import Address
from resplock.client.protocol.effects import clock
from resplock.client.runtime.hooks import overrides
from resplock.client.runtime.nodes import Endpoint


class Difference(Enum):
    """What the application may have changed on a pooled connection."""

    DATABASE = auto()
    POSSIBLE_DATABASE = auto()
    """The server did not report the database."""
    LOGIN = auto()
    """The user differs, or the locks' own connection is rejected."""
    UNREPORTED = auto()
    """The server did not reply to CLIENT INFO. Unlike POSSIBLE_DATABASE, no waiter rules this out."""
    PROVIDED_USER = auto()
    """The user differs, but a credential provider may have switched users between the two logins."""
    NO_OWN_CONNECTION = auto()
    """The server was at its connection limit, so there was nothing to compare with."""


class Lender(Endpoint):
    """An endpoint, with the reasons to borrow from its pool."""

    def __init__(self, pool: Any) -> None:
        super().__init__(pool)
        self.overrides_get_connection = not self.is_cluster and overrides(pool, "get_connection")
        self.is_compared = False
        """Whether a pooled connection was compared with the locks' own since the application changed one."""
        self.differences: set[Difference] = set()
        self.at_limit_until = -math.inf
        """Until this time, the server is assumed to accept no connection beyond those of the pool."""
        self.is_failing = False
        """Whether the last command on a pooled connection timed out, or failed because of its node."""
        self.copies: dict[Address, Any] = {}
        """Copies of the pool for other nodes, if it overrides `get_connection`."""

    @property
    def is_known(self) -> bool:
        """Whether the last comparison still applies. One without an own connection expires."""
        is_incomplete = Difference.NO_OWN_CONNECTION in self.differences
        return self.is_compared and not (is_incomplete and clock() >= self.at_limit_until)

    def reset(self) -> None:
        """Forget what depends on the pool's settings, because the application may have changed them."""
        self.is_compared, self.copies = False, {}
