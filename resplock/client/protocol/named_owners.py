"""Track the holds of owners that the application names, as in `acquire(token="worker-7")`. Pure.

An owner that acquires a lock that it still holds gets the same fencing token. VERSION then cannot tell the
two acquisitions apart, so a renewal or release of one also affects the other. The application can also read
a generated owner and name it later, so the releases of generated owners are tracked too.

Invariants, among the locks of one client or, for a generated owner, of one process:

- A fencing token is retired before its release is sent, and until a server has replied to that release. No
  new hold gets a retired token, and a named owner's release ends the other holds that have it.
- A hold's deadline allows for the renewals of every other hold with its token.
- A hold's maximum hold time counts from the first grant of its token.
"""

import threading
from collections.abc import Sequence

from resplock.client.protocol.commands import Name
from resplock.client.protocol.hold import Hold

TOKENS_MAX = 10_000
"""How many tokens are tracked. Beyond that, the oldest are forgotten."""
_RELEASED = "it was released through another lock object"

type _Key = tuple[bytes, bytes, int]
"""A lock's key, an owner and a fencing token."""


class _Token:
    def __init__(self) -> None:
        self.holds: list[Hold] = []
        self.is_retired = False


class NamedOwners:
    """The fencing tokens that were granted to named owners, or are being released. Thread-safe."""

    def __init__(self) -> None:
        self._tokens: dict[_Key, _Token] = {}
        self._mutex = threading.RLock()

    def add(self, hold: Hold, names: Sequence[Name], sent_at: float) -> None:
        """Track a new hold, whose acquire was sent at `sent_at`."""
        with self._mutex:
            tokens = self._get_or_create(names, hold.token, hold.version)
            is_retired = any(each.is_retired for each in tokens)
            others = {other for each in tokens for other in each.holds}
            for each in tokens:  # the new hold inherits all that matters about an ended one
                each.holds = [other for other in each.holds if not other.is_ended] + [hold]
        if is_retired:  # by another thread, since the grant was checked
            hold.lose(_RELEASED)
        # A renewal of an earlier hold with this token may still arrive, and shorten the new one.
        for other in others:
            hold.limit_ttl(sent_at, other.min_in_doubt_ttl_s)
            hold.granted_at = min(hold.granted_at, other.granted_at)

    def is_retired(self, names: Sequence[Name], owner: bytes, version: int) -> bool:
        """Return whether a release of this token may still arrive."""
        return any(each.is_retired for each in self._find(names, owner, version))

    def holds(self, names: Sequence[Name], owner: bytes, version: int) -> set[Hold]:
        """Return the holds with this token, which may have ended."""
        return {hold for each in self._find(names, owner, version) for hold in each.holds}

    def is_abandoned(self, name: Name, owner: bytes, version: int) -> bool:
        """Return whether no hold shares this token or can get it, so that a release is safe at any time."""
        return any(it.is_retired and not it.holds for it in self._find([name], owner, version))

    def retire(self, names: Sequence[Name], owner: bytes, version: int) -> None:
        """Record that a release is about to be sent, and mark the holds that it will end as lost."""
        self.prevent_reuse(names, owner, version)
        for hold in self.holds(names, owner, version):
            hold.lose(_RELEASED)

    def prevent_reuse(self, names: Sequence[Name], owner: bytes, version: int) -> None:
        """Record that a release is about to be sent."""
        with self._mutex:
            for each in self._get_or_create(names, owner, version):
                each.is_retired = True

    def forget(self, name: Name, owner: bytes, version: int) -> None:
        """Record that a server has replied to the release. It never grants this token again."""
        with self._mutex:
            self._tokens.pop(_key(name, owner, version), None)

    def _find(self, names: Sequence[Name], owner: bytes, version: int) -> list[_Token]:
        tokens = (self._tokens.get(_key(name, owner, version)) for name in names)
        return [each for each in tokens if each is not None]

    def _get_or_create(self, names: Sequence[Name], owner: bytes, version: int) -> list[_Token]:
        tokens = [self._tokens.setdefault(_key(name, owner, version), _Token()) for name in names]
        while len(self._tokens) > TOKENS_MAX:
            del self._tokens[next(iter(self._tokens))]
        return tokens


def _key(name: Name, owner: bytes, version: int) -> _Key:
    return name.encode() if isinstance(name, str) else name, owner, version
