"""Cancel an abandoned acquire, which the server may have queued, may have granted, or may receive later.

Pure: see `effects`. LOCK.CANCEL with REQUEST covers all three cases. It affects only that request, so it is
safe to send at any later time. If no server replies, `PendingCancellations` keeps sending it in the
background: a frozen node may execute the acquire when it resumes, and no client would release that lock.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from redis.exceptions import OutOfMemoryError

from resplock import limits
from resplock.client.protocol.background import RetryQueue
from resplock.client.protocol.commands import Name, parse_lock_info, release, text
from resplock.client.protocol.effects import Args, Send, Steps
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.protocol.retries import COMMAND_ERRORS, is_node_error

TIMEOUT_S = 1.0
"""The reply timeout of each command. It bounds the delay for the caller that abandons the attempt."""
RETRY_S = limits.REPLY_CACHE_TTL_MS / 1000
"""How long a cancellation is retried. After that, the server no longer remembers a granted request."""


class Cancellation(NamedTuple):
    """An abandoned acquire of the locks `names`.

    on_failure: called if the request cannot be canceled, and may therefore stay in the queue.
    generated_owners: the tracker of a generated owner, which the application may read and reuse.
    """

    names: Sequence[Name]
    owner: bytes
    request: str
    on_failure: Callable[[], None] = lambda: None
    generated_owners: NamedOwners | None = None

    def steps(
        self, named_owners: NamedOwners | None, *, was_queued: bool, deadline: float = math.inf
    ) -> Steps[bool]:
        """Try once to cancel the acquire, and return whether a server handled the cancellation.

        A server that rejects the command, as it does below feature level 16, gets the older commands instead.
        They cannot stop an acquire that arrives later, and are not retried. `named_owners` is None for a
        generated owner, which has no later hold yet and can therefore be released without a fencing token.
        """
        error = yield from _try(self.command, deadline)
        if error is None or isinstance(error, OutOfMemoryError):  # OOM: there was nothing to undo
            return True
        if is_node_error(error):
            return False
        self.on_failure()
        yield from self.fall_back(named_owners, was_queued=was_queued)
        return True

    def fall_back(self, named_owners: NamedOwners | None, *, was_queued: bool) -> Steps[None]:
        """Send the older commands, because the server has rejected LOCK.CANCEL with REQUEST."""
        error = None
        if was_queued:
            error = yield from _try(("LOCK.CANCEL", self.names[0], self.owner))
        for name in self.names:
            if error is not None and is_node_error(error):
                break
            if named_owners is None:
                error = yield from _try(("LOCK.RELEASE", name, self.owner))
            else:
                error = yield from self._release_by_token(name, named_owners)

    def _release_by_token(self, name: Name, named_owners: NamedOwners) -> Steps[Exception | None]:
        """Release the owner's hold on `name`, unless another lock object uses it. Return any error."""
        try:
            reply = yield Send(("LOCK.GET", name), TIMEOUT_S)
        except COMMAND_ERRORS as error:
            return error
        info = {} if reply is None else parse_lock_info(reply)
        owners = (self.owner, text(self.owner))  # the client may decode replies
        # An exclusive lock has no `holders`, and describes its only hold at the top level.
        holders = [each for each in info.get("holders", [info]) if each.get("owner") in owners]
        version = int(holders[0]["version"]) if holders else 0
        holds = named_owners.holds([name], self.owner, version)
        if not version or any(hold.is_held for hold in holds):
            return None
        # No acquire may use this fencing token, even one whose grant arrives after the release's reply.
        named_owners.retire([name], self.owner, version)
        return (yield from _try(release(name, self.owner, version)))

    @property
    def command(self) -> Args:
        return ("LOCK.CANCEL", self.names[0], self.owner, "REQUEST", self.request)


def _try(args: Args, deadline: float = math.inf) -> Steps[Exception | None]:
    """Send a command once, and return its error, if any."""
    try:
        yield Send(args, TIMEOUT_S, deadline=deadline)
    except COMMAND_ERRORS as error:
        return error
    return None


class PendingCancellations(RetryQueue[Cancellation]):
    """The cancellations of one client that no server has replied to."""

    def _command(self, item: Cancellation) -> Send:
        return Send(item.command, TIMEOUT_S)

    def _on_rejected(self, item: Cancellation, error: Exception) -> Steps[None]:
        # OOM means that the server had no trace of the request, and so nothing to undo.
        if not isinstance(error, OutOfMemoryError):
            item.on_failure()
            if item.generated_owners is not None:
                yield from item.fall_back(item.generated_owners, was_queued=True)
