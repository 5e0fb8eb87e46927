"""The states of a client connection, and the transitions between them.

            client sends EOF                    all replies are sent
OPEN ------------------------------> DRAINING -------------------------+
  |                                   ^                                |
  | protocol error                    | client sends EOF               |
  v                                   |                                v
REJECTING ----------------------------+                              CLOSED
  |                                                                    ^
  | all replies are sent                                               |
  v                         client sends EOF, or LINGER_MS_MAX later   |
LINGERING -------------------------------------------------------------+

QUIT, CLIENT KILL, a timeout, a lost connection: any state -> CLOSED
Node shutdown: OPEN, DRAINING or REJECTING -> SHUTTING_DOWN -> CLOSED once all replies are sent
"""

import enum


class ConnectionState(enum.Enum):
    """A connection's state. LINGERING and CLOSED count as closed: no commands run and no results are sent."""

    OPEN = "open"
    DRAINING = "draining"
    """No more input is expected. Commands that were already received still run and get replies."""
    REJECTING = "rejecting"
    """The client violated the protocol. Earlier commands still run and get replies, followed by the error."""
    SHUTTING_DOWN = "leaving"
    """The node is shutting down. Outstanding commands get replies, so that the client learns their outcome,
    but no new commands start.
    """
    LINGERING = "lingering"
    """The protocol error was sent, and input is discarded until the client closes. Closing with unread input
    would send a TCP reset, and the client's kernel might discard replies that it has already received.
    """
    CLOSED = "closed"
    """The socket is closing or closed. Results that arrive now cannot be delivered."""
