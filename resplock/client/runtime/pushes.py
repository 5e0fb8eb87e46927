"""Receive push messages: lost locks on the connection for waits, and events on a subscriber's own one."""

from collections import deque
from collections.abc import Callable
from typing import Any

from resplock.client.protocol.effects import PATIENCE_S, Args, Send
from resplock.client.protocol.retries import is_throttled
from resplock.client.runtime.calls import Call
from resplock.client.runtime.connections import Channel, copy_of
from resplock.client.runtime.pipeline import PUSHES_MAX, Closed, Pipeline
from resplock.client.runtime.session import Session


class PushConnection:
    """Implements `effects.PushConnection`."""

    def __init__(self, find_session: Callable[[], Session], subscription: Args) -> None:
        """`subscription` is the command to send first on each connection, if any."""
        self._find_session = find_session
        self._subscription = subscription
        self._own_channel = Channel(has_pushes=True) if subscription else None
        self._pipeline: Pipeline | None = None
        self._inbox: deque[Any] = deque(maxlen=PUSHES_MAX)

    @property
    def is_client_closed(self) -> bool:
        return self._find_session().connections.is_closed

    async def receive(self, args: Args, timeout_s: float) -> Any:
        """Return the reply to `args`. Without a command, return the next push, or None if none arrives."""
        session, pipeline = self._find_session(), self._pipeline
        channel = self._own_channel or session.connections.waits
        if pipeline is None:
            pipeline = await self._connect(session, channel)
            args = args or self._subscription
        elif not pipeline.error and pipeline not in session.connections.pipelines:
            raise Closed("the client's connection pool was replaced")
        if args:
            return await session.exchange(
                channel, pipeline, Call(self._signal), Send(args, timeout_s)
            )
        if not (self._inbox or pipeline.error):
            await self._signal.wait(timeout_s)
        if self._inbox:
            return self._inbox.popleft()
        if pipeline.error is not None:
            session.connections.failed(channel, pipeline, pipeline.error)
            raise copy_of(pipeline.error)
        return None

    async def _connect(self, session: Session, channel: Channel) -> Pipeline:
        self._signal = session.driver.signal()
        pipeline = await session.connections.get(
            channel, Send((), PATIENCE_S), self._signal, lambda: False
        )
        assert pipeline is not None
        self._pipeline, pipeline.inboxes[self._signal] = pipeline, self._inbox
        pipeline.transport.flush()
        return pipeline

    def close(self, error: Exception | None = None) -> None:
        """Stop listening. The connection stays open while it has waiters."""
        pipeline, self._pipeline = self._pipeline, None
        if pipeline is not None:
            pipeline.inboxes.pop(self._signal, None)
            if error is None:
                pipeline.closes_when_unused = True
                pipeline.transport.close_if_due()
            elif not is_throttled(error):  # it is unknown what the server still watches
                pipeline.retire()
        if self._own_channel is not None and error is None:
            self._own_channel.close("by its subscriber")
