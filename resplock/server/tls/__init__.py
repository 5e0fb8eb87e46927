"""TLS for client and peer connections.

I/O layer.

    layer         the TLS layer between a socket and a protocol
    handshakes    limits a port's handshakes: their number, duration, and time per event loop iteration
    contexts      builds the SSL contexts from the settings
    pem_files     loads PEM files, and explains their errors
    certificates  parses a certificate's expiry, issuer and names
    validation    predicts why peers or clients would reject this node's certificate
    reloader      holds and reloads the current contexts, and warns before the certificate expires

Encryption uses the standard library's `ssl.SSLObject`, which works on memory buffers. uvloop's own TLS does
the same, but runs each handshake as its bytes arrive, so 2,000 clients connecting at once would block the
event loop for seconds. It also needs twice the memory per connection, and does not support half-close.
"""

from resplock.server.tls.contexts import TlsContexts, build_contexts
from resplock.server.tls.handshakes import HandshakeThrottle
from resplock.server.tls.layer import TlsLayer, explain
from resplock.server.tls.reloader import TlsReloader

__all__ = [
    "TlsContexts",
    "HandshakeThrottle",
    "TlsReloader",
    "TlsLayer",
    "explain",
    "build_contexts",
]
