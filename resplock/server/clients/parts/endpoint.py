"""The server's end of a client's socket, and the ways to close it. `lifecycle` has the state diagram.

I/O layer. Invariant: a connection that enters a closed state ends its attached holds and queue entries.
"""

import asyncio
from collections.abc import Callable
from socket import socket
from typing import final

from resplock.errors import ProtocolError
from resplock.limits import LINGER_MS_MAX, OUTPUT_PAUSE_BYTES
from resplock.server.clients.parts.attachments import Attachment
from resplock.server.clients.parts.lifecycle import ConnectionState
from resplock.server.clients.parts.output import Output
from resplock.server.clients.send_queue import Sender, SendQueue


@final
class Endpoint:
    """One connection's transport and `ConnectionState`."""

    def __init__(self, output: Output, attachment: Attachment, accepted: socket | None) -> None:
        self.socket = accepted
        """The socket, only for its options and statistics; None once it is closed.

        uvloop's `get_extra_info("socket")` is a proxy that creates a socket object for every call.
        """
        self._output = output
        self._attachment = attachment
        self._transport: asyncio.Transport | None = None
        self._state = ConnectionState.OPEN
        self._is_reading = True
        self._linger_timer: asyncio.TimerHandle | None = None
        self._is_socket_full = False
        self.queue: SendQueue | None = None
        """The output that precedes any further write; None while there is none."""
        self._after_queue: Callable[[], None] | None = None
        """Closes or half-closes the transport, once the queue is sent."""
        self.protocol_error: ProtocolError | None = None
        """The error to send after all earlier replies."""

    def open(self, transport: asyncio.Transport) -> None:
        """Start using the transport of an accepted connection."""
        self._transport = transport
        self._output.open(transport.write)
        transport.set_write_buffer_limits(OUTPUT_PAUSE_BYTES)

    def write(self, data: bytes) -> None:
        """Write encoded data, after the buffered replies. There must be no queue."""
        if self._transport is not None:
            self._output.flush()
            self._transport.write(data)

    def set_reading(self, should_read: bool) -> None:
        """Pause or resume reading from the socket."""
        transport = self._transport
        if should_read == self._is_reading or transport is None or transport.is_closing():
            return
        self._is_reading = should_read
        if should_read:
            transport.resume_reading()
        else:
            transport.pause_reading()

    @property
    def file_descriptor(self) -> int:
        """The socket's file descriptor; -1 once it is closed."""
        socket = self.socket
        return socket.fileno() if socket is not None else -1

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes in the transport's write buffer and in the queue."""
        total = self._transport.get_write_buffer_size() if self._transport else 0
        queue = self.queue
        return total if queue is None else total + queue.reply_bytes + queue.push_bytes

    # --- the send queue --------------------------------------------------------------------------

    @property
    def can_write(self) -> bool:
        """Whether large output may go straight to the transport."""
        return self.queue is None and not self._is_socket_full

    @property
    def accepts_replies(self) -> bool:
        """Whether the client has read enough of its replies to run further commands.

        Queued messages do not count, or a subscriber could not unsubscribe from a flood.
        """
        queue = self.queue
        return (
            not self._is_socket_full if queue is None else queue.reply_bytes <= OUTPUT_PAUSE_BYTES
        )

    @property
    def awaits_sender(self) -> bool:
        """Whether queued output waits for this node, and not for the client to read."""
        return self.queue is not None and not self._is_socket_full

    @property
    def queued_push_bytes(self) -> int:
        """The size of the messages in the queue, which other subscribers may share."""
        queue = self.queue
        return 0 if queue is None else queue.push_bytes

    def set_socket_full(self, is_full: bool) -> None:
        """Record that the transport has paused or resumed writing."""
        self._is_socket_full = is_full
        if (queue := self.queue) is not None:
            queue.set_socket_full(is_full)

    def ensure_queue(self, sender: Sender, on_change: Callable[[], None]) -> SendQueue:
        """Return the queue, behind the buffered replies. The caller must add to it. See `SendQueue`."""
        self._output.flush()
        queue, transport = self.queue, self._transport
        if queue is None:
            assert transport is not None, "a closed connection gets no output"
            queue = self.queue = SendQueue(
                sender, transport.write, on_change, self.abort, is_socket_full=self._is_socket_full
            )
            self._output.open(queue.add_reply)
        return queue

    def end_queue_if_sent(self) -> None:
        """Write to the transport directly again, or close it, once the queue is empty."""
        queue, transport = self.queue, self._transport
        if queue is None or transport is None or not queue.is_empty:
            return
        self.queue = None
        then, self._after_queue = self._after_queue, None
        if then is None:
            self._output.open(transport.write)
        else:
            self._output.close()
            then()

    def _when_sent(self, then: Callable[[], None]) -> None:
        if self.queue is None:
            then()
        else:
            self._after_queue = then

    def _discard_queue(self) -> None:
        if (queue := self.queue) is not None:
            self.queue = self._after_queue = None
            self._output.close()
            queue.clear()

    # --- state -----------------------------------------------------------------------------------

    @property
    def is_closing(self) -> bool:
        """Whether the connection is closed, or closes once the client has its replies."""
        return self._state is not ConnectionState.OPEN

    @property
    def is_shutting_down(self) -> bool:
        """Whether the connection only awaits its outstanding commands, because the node is stopping."""
        return self._state is ConnectionState.SHUTTING_DOWN

    @property
    def is_closed(self) -> bool:
        """Whether the connection has stopped running commands and delivering results."""
        return self._state is ConnectionState.CLOSED or self._state is ConnectionState.LINGERING

    def drain(self) -> None:
        """Enter DRAINING. The connection must not be closed."""
        self._state = ConnectionState.DRAINING

    def reject(self, error: ProtocolError) -> None:
        """Record a protocol error, and enter REJECTING unless the connection is already closing."""
        self.protocol_error = error
        if self._state is ConnectionState.OPEN:
            self._state = ConnectionState.REJECTING

    def shut_down(self) -> None:
        """Enter SHUTTING_DOWN. The connection must not be closed."""
        self._state = ConnectionState.SHUTTING_DOWN
        self.set_reading(False)

    def linger(
        self, call_later: Callable[[float, Callable[[], None]], asyncio.TimerHandle]
    ) -> None:
        """Send the remaining replies and EOF, then wait up to LINGER_MS_MAX for the client to close."""
        transport = self._transport
        # DRAINING: no more input is expected, so there is no need to wait.
        if transport is None or transport.is_closing() or self._state is ConnectionState.DRAINING:
            self.close()
            return
        self._stop(ConnectionState.LINGERING)
        self._output.flush()
        self._output.close()
        self._when_sent(transport.write_eof)
        self.set_reading(True)
        self._linger_timer = call_later(LINGER_MS_MAX / 1000, self.close)

    def close(self) -> None:
        """Flush buffered replies and close."""
        self._stop(ConnectionState.CLOSED)
        if (transport := self._transport) is not None:
            self._output.flush()
            self._when_sent(transport.close)
            self.set_reading(False)  # only matters while the queue keeps the transport open

    def abort(self) -> None:
        """Close immediately, discarding buffered replies."""
        self._stop(ConnectionState.CLOSED)
        self._discard_queue()
        if self._transport is not None:
            self._transport.abort()

    def detect_disconnect(self) -> None:
        """Enter CLOSED if the transport is closing, so that a wait's grant is returned and not lost.

        After EOF or a reset, the event loop may run a turn before it calls `connection_lost`.
        """
        if self._transport is not None and self._transport.is_closing():
            self._stop(ConnectionState.CLOSED)

    def on_lost(self) -> None:
        """Enter CLOSED, and release the transport, which the event loop has closed."""
        self._transport = self.socket = None
        self._discard_queue()
        self._output.close()
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._stop(ConnectionState.CLOSED)

    def _stop(self, state: ConnectionState) -> None:
        self._state = state
        self._attachment.detach()
