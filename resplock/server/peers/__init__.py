"""The transport between nodes, over TCP.

I/O layer.

    peers          all of a node's links, and the interface of this package
    links          the link to one peer: its sessions, and whether it is up
    dialer         connects to a member, and reconnects with backoff
    resolver       looks up host names for the dialer
    listener       the peer port
    stream         one TCP connection
    security       TLS between nodes
    cluster_secret builds TLS contexts from the cluster secret
    known_nodes    decides whether a certificate belongs to a node
    framing        splits the byte stream into frames
    handshake      the handshake, which identifies a peer and accepts or rejects it
    peer_warnings  rate-limited warnings about peers
    snapshots      sends and receives snapshot files

This package does not decide membership, or which of two servers with the same ID is the member. It only
reports which server has connected. While the peer port is open (see `security`), any process that can
reach it is trusted as a node.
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
