"""Build the TLS contexts with which nodes prove that they share a cluster secret.

I/O layer. Each secret is an external pre-shared key of TLS 1.3 (RFC 8446, section 2.2). The contexts have
no certificate and trust none, so no other handshake can succeed, and a stranger receives only an alert.

A dialer can offer only one key, so it tries each of its secrets. The listener recognizes the key by the
offered identity: a nonce and its HMAC, so that no precomputed table fits it.
"""

import hmac
import os
import ssl
from collections.abc import Sequence

_NONCE_CHARACTERS = 32


class SecretContext(ssl.SSLContext):
    """A TLS context that authenticates only with cluster secrets."""

    secrets: frozenset[str]
    """The secrets of which a peer must know one."""


def accepting_context(secrets: Sequence[str]) -> SecretContext:
    """Return the context for inbound connections."""
    keys = [_key(each) for each in secrets]

    def find_key(identity: str | None) -> bytes:
        offered = (identity or "").encode()
        nonce = offered[:_NONCE_CHARACTERS]
        matching = (key for key in keys if hmac.compare_digest(offered, _identity(key, nonce)))
        # A wrong key has an alert of its own, whereas a missing one looks like any other TLS failure.
        return next(matching, os.urandom(len(keys[0])))

    context = _context(ssl.PROTOCOL_TLS_SERVER, secrets)
    context.num_tickets = 0  # a ticket would outlive its secret
    context.set_psk_server_callback(find_key)
    return context


def dialing_context(secret: str) -> SecretContext:
    """Return the context for outbound connections that offer one secret."""
    key = _key(secret)

    def offer_key(_hint: str | None) -> tuple[str, bytes]:
        nonce = os.urandom(_NONCE_CHARACTERS // 2).hex().encode()
        return _identity(key, nonce).decode(), key

    context = _context(ssl.PROTOCOL_TLS_CLIENT, [secret])
    context.set_psk_client_callback(offer_key)
    return context


def _context(protocol: int, secrets: Sequence[str]) -> SecretContext:
    context = SecretContext(protocol)
    context.secrets = frozenset(secrets)
    context.check_hostname = False
    # Without this, a dialer would accept a listener that ignores the key and presents any certificate.
    context.verify_mode = ssl.CERT_REQUIRED
    # The maximum too, because the system's openssl.cnf can lower it.
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_3
    return context


def _key(secret: str) -> bytes:
    """Return the pre-shared key for a secret. All releases must compute the same result."""
    return hmac.digest(secret.encode(), b"resplock cluster secret 1", "sha256")


def _identity(key: bytes, nonce: bytes) -> bytes:
    return nonce + hmac.digest(key, nonce, "sha256").hex().encode()
