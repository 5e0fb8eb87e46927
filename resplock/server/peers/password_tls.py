"""Build the TLS contexts with which nodes authenticate each other without certificate files.

I/O layer. A *key* is a P-256 private key, as a hexadecimal scalar. A node has a random key of its own, and
derives one from each administrator's password. It presents a single chain, in which each key certifies the
one before, as in a CA rollover:

    leaf <- own key <- first password's key <- second password's key <- ...

It trusts the passwords' keys, and the public keys of the members. A verifier stops at the first key that it
trusts, so two nodes connect if they share any password, or know each other. No secret is ever sent.
"""

import hashlib
import ssl
import tempfile
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

_CURVE = ec.SECP256R1()
_ALWAYS = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC)
"""The validity of every certificate, so that a wrong clock cannot lock a node out."""


def load_identity(
    contexts: Iterable[ssl.SSLContext],
    own_key: str,
    password_keys: Iterable[str],
    member_keys: Iterable[str],
    scratch: Path | None,
) -> None:
    """Load the chain and the trusted keys into new contexts. Raises OSError.

    member_keys: results of `public_key_of`.
    scratch: the directory for a temporary file, because `ssl` loads a private key only from a file.
    """
    own, *derived = (
        ec.derive_private_key(int(key, 16), _CURVE) for key in (own_key, *password_keys)
    )
    chain = [_issue(own.public_key(), own, is_ca=False)]
    chain += [_issue(subject.public_key(), issuer) for subject, issuer in pairwise((own, *derived))]
    trusted = [each.public_key() for each in (own, *derived)]
    trusted += [
        ec.EllipticCurvePublicKey.from_encoded_point(_CURVE, bytes.fromhex(key))
        for key in member_keys
    ]
    anchors = b"".join(_issue(key, own) for key in trusted).decode()
    with tempfile.NamedTemporaryFile(dir=scratch) as file:
        file.write(own.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        file.writelines(chain)
        file.flush()
        for context in contexts:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # anchors are not self-signed
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.load_cert_chain(file.name)
            context.load_verify_locations(cadata=anchors)


def public_key_of(certificate: bytes) -> str:
    """Return the public key in a peer's DER certificate, or an empty string if it is of another type."""
    key = x509.load_der_x509_certificate(certificate).public_key()
    is_usable = isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == _CURVE.name
    return key.public_bytes(Encoding.X962, PublicFormat.CompressedPoint).hex() if is_usable else ""


def _issue(
    subject: ec.EllipticCurvePublicKey, issuer: ec.EllipticCurvePrivateKey, *, is_ca: bool = True
) -> bytes:
    builder = x509.CertificateBuilder(
        _name(issuer.public_key()),
        _name(subject) if is_ca else x509.Name.from_rfc4514_string("CN=node"),
        subject,
        x509.random_serial_number(),
        *_ALWAYS,
    ).add_extension(x509.BasicConstraints(is_ca, None), critical=True)
    return builder.sign(issuer, hashes.SHA256()).public_bytes(Encoding.PEM)


def _name(key: ec.EllipticCurvePublicKey) -> x509.Name:
    point = key.public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
    return x509.Name.from_rfc4514_string(f"CN={hashlib.sha256(point).hexdigest()[:32]}")
