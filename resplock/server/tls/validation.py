"""Predict whether peers or clients would reject this node's certificate, before it is used.

I/O layer, but nothing leaves the process: the node performs an in-memory TLS handshake with itself, and
verifies the certificate as peers and clients would. OpenSSL thus checks the key usage, the chain and the
validity period.
"""

import ssl
from collections.abc import Sequence

from resplock.config import Settings
from resplock.server.tls.certificates import (
    Certificate,
    ChainCertificate,
    has_any_name,
    matches_any_pattern,
    names_of,
)

_ROUNDS = 4
"""The number of round trips to run. A handshake needs two."""
_INVALID_PURPOSE = 26
"""OpenSSL's X509_V_ERR_INVALID_PURPOSE."""
_WRONG_PURPOSE = "unsuitable certificate purpose (extended key usage)"


def validate_for_peers(
    settings: Settings, accepting: ssl.SSLContext, dialing: ssl.SSLContext
) -> tuple[str, Certificate]:
    """Return why peers would reject the certificate (empty if they would not), and its parsed fields."""
    server, client = _Endpoint(accepting, is_server=True), _Endpoint(dialing, is_server=False)
    for _ in range(_ROUNDS):
        for one, other, role in ((client, server, "server"), (server, client, "client")):
            if reason := one.advance_handshake(other):
                return f"other nodes will reject it as a {role} certificate: {reason}", {}
    certificate = server.peer_certificate
    return _validate_names(settings, certificate) if certificate else "", certificate


def validate_for_clients(
    accepting: ssl.SSLContext, own: ChainCertificate
) -> tuple[str, Certificate]:
    """Return why clients would reject the certificate (empty if they would not), and its parsed fields.

    Clients may trust other CAs than this node does. The certificate is therefore trusted directly here, and
    only a wrong extended key usage is reported.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=own.der)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    server, client = _Endpoint(accepting, is_server=True), _Endpoint(context, is_server=False)
    for _ in range(_ROUNDS):
        if reason := client.advance_handshake(server):
            return f"clients will reject it: {reason}" if reason == _WRONG_PURPOSE else "", {}
        server.advance_handshake(client)
    return "", client.peer_certificate


def validate_for_strict_clients(
    accepting: ssl.SSLContext, chain: Sequence[ChainCertificate]
) -> str:
    """Return why only clients that enforce RFC 5280 would reject the chain, or an empty string.

    Python does so by default from 3.13. The issuers in `chain` stand in for the clients' CAs.
    """

    def rejection(flags: ssl.VerifyFlags) -> str:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(cadata=b"".join(each.der for each in chain[1:] or chain))
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | flags
        server, client = _Endpoint(accepting, is_server=True), _Endpoint(context, is_server=False)
        for _ in range(_ROUNDS):
            if reason := client.advance_handshake(server):
                return reason
            server.advance_handshake(client)
        return ""

    reason = rejection(ssl.VERIFY_X509_STRICT)
    return "" if not reason or rejection(ssl.VERIFY_DEFAULT) else reason


def _validate_names(settings: Settings, certificate: Certificate) -> str:
    """Return why peers would not accept the certificate's names for this node, or an empty string."""
    names = ", ".join(names_of(certificate)) or "nothing"
    if patterns := settings.tls_cluster_patterns:
        matches = matches_any_pattern(certificate, patterns)
        return (
            ""
            if matches
            else f"it names {names}, but --tls-cluster-names allows none of these names"
        )
    listed = settings.own_address.host if settings.own_address else ""
    host = listed or settings.announce_host or settings.host
    # Peers accept any name from a dedicated cluster CA.
    if settings.tls_cluster_ca_cert_file or has_any_name(certificate, (settings.node_id, host)):
        return ""
    return (
        f"other nodes will reject it: it names {names}, but neither {settings.node_id} nor {host}"
    )


class _Endpoint:
    """One side of an in-memory TLS connection."""

    def __init__(self, context: ssl.SSLContext, is_server: bool) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self.peer_certificate: Certificate = {}
        """The other side's certificate, once the handshake is complete."""

    def advance_handshake(self, other: _Endpoint) -> str:
        """Advance the handshake. Return why this side rejects the other's certificate, or an empty string."""
        try:
            self._tls.do_handshake()
            self.peer_certificate = self._tls.getpeercert() or {}
        except ssl.SSLCertVerificationError as error:
            return _WRONG_PURPOSE if error.verify_code == _INVALID_PURPOSE else error.verify_message
        except ssl.SSLError:
            pass  # needs more data, or failed for a reason other than the certificate
        other._incoming.write(self._outgoing.read())
        return ""
