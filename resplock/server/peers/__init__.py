"""The transport between nodes, over TCP.

I/O layer.

    peers          all of a node's links, and the interface of this package
    links          the link to one peer: its sessions, and whether it is up
    dialer         connects to a member, and reconnects with backoff
    listener       the peer port
    stream         one TCP connection
    security       TLS between nodes
    known_nodes    decides whether a certificate belongs to a node
    framing        splits the byte stream into frames
    handshake      the handshake, which identifies a peer and accepts or rejects it
    peer_warnings  rate-limited warnings about peers
    snapshots      sends and receives snapshot files

This package does not decide membership, or which of two servers with the same ID is the member. It only
reports which server has connected. Without TLS, any process that can reach the peer port is trusted as a
node, so the port must be on a network that only the nodes can reach.
"""

from resplock.server.peers.handshake import HandshakeRejected, Hello, Identity, Unreachable
from resplock.server.peers.peers import LinkStatus, PeerEvents, Peers

__all__ = [
    "Hello",
    "Identity",
    "LinkStatus",
    "PeerEvents",
    "Peers",
    "HandshakeRejected",
    "Unreachable",
]
