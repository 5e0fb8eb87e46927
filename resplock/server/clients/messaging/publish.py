"""Replies to PUBLISH and SPUBLISH with the number of receivers on this node, as Redis Cluster does.

I/O layer.
"""

from collections.abc import Sequence
from typing import Final

from resplock.node.submissions import Submission
from resplock.operations import Number, Publish, Result
from resplock.server.clients.messaging.pubsub import PubSub


class PublishRequest:
    """The engine client for an in-flight PUBLISH or SPUBLISH. Converts the result to the reply."""

    sender: Final = b""

    def __init__(self, submission: Submission, operation: Publish, pubsub: PubSub) -> None:
        self.submission = submission
        self._operation = operation
        self._pubsub = pubsub

    def deliver(self, results: Sequence[Result]) -> None:
        """Reply with the number of receivers, or with the error."""
        result = results[0]
        if isinstance(result, Number):
            operation = self._operation
            result = Number(self._pubsub.count_receivers(operation.channel, operation.is_sharded))
        self.submission.deliver([result])

    def abort(self) -> None:
        """Close the client's connection, because no reply can be given."""
        self.submission.abort()
