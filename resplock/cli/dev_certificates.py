"""Create a CA and certificates for trying out TLS. Production deployments should use their own CA."""

import datetime
import ipaddress
import os
import socket
from collections.abc import Iterable
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from resplock.errors import ConfigError

CA, SERVER, CLIENT = "ca", "server", "client"
"""The base names of the files: `.crt` is added for a certificate, and `.key` for its private key."""
LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
"""The hosts that every server certificate includes."""
_DAYS = 365
CA_KEY_USAGE = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


def make_certificates(directory: Path, hosts: Iterable[str] = (), days: int = _DAYS) -> None:
    """Create a server and a client certificate, and the CA if it does not exist yet.

    hosts: extra hosts or node IDs for the server certificate. Raises ConfigError or OSError.
    """
    directory.mkdir(parents=True, exist_ok=True)
    ca = _load_ca(directory) or _create_ca(directory)
    names = dict.fromkeys((*LOCAL_HOSTS, socket.gethostname(), *hosts))
    _issue(directory, SERVER, ca, names, days)
    _issue(directory, CLIENT, ca, (), days)


class CertificateAuthority:
    """A CA certificate and its private key."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self.certificate = certificate
        self.key = key


def _load_ca(directory: Path) -> CertificateAuthority | None:
    """Load the CA from an earlier run, or return None if there is none. Raises ConfigError if invalid."""
    certificate, key = (directory / f"{CA}{suffix}" for suffix in (".crt", ".key"))
    if not (certificate.exists() and key.exists()):
        return None
    try:
        found = serialization.load_pem_private_key(key.read_bytes(), None)
        assert isinstance(found, ec.EllipticCurvePrivateKey)
        return CertificateAuthority(x509.load_pem_x509_certificate(certificate.read_bytes()), found)
    except (ValueError, TypeError, AssertionError) as error:
        raise ConfigError(
            f"{directory} contains a CA that this command did not create; use another directory"
        ) from error


def _create_ca(directory: Path) -> CertificateAuthority:
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name("resplock development CA")
    certificate = (
        _builder(name, name, key, 10 * _DAYS)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(CA_KEY_USAGE, critical=True)
        .sign(key, hashes.SHA256())
    )
    _write(directory, CA, certificate, key)
    return CertificateAuthority(certificate, key)


def _issue(
    directory: Path, name: str, ca: CertificateAuthority, hosts: Iterable[str], days: int
) -> None:
    """Create a certificate for client authentication and, given `hosts`, also server authentication.

    Nodes need both, because they connect to each other.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = ca.certificate
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if names := [_general_name(host) for host in hosts]:
        purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
    builder = (
        _builder(_name(name), issuer.subject, key, days)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.key.public_key()),
            critical=False,
        )
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    _write(directory, name, builder.sign(ca.key, hashes.SHA256()), key)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, days: int
) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        # Backdated by a day for clock skew. With negative `days`, the start still precedes the end.
        .not_valid_before(min(now, now + datetime.timedelta(days)) - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _write(
    directory: Path, name: str, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> None:
    """Write the certificate and its key. Only the owner can read the key."""
    text = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    for suffix, data, mode in (
        (".key", text, 0o600),
        (".crt", certificate.public_bytes(serialization.Encoding.PEM), 0o644),
    ):
        path = directory / f"{name}{suffix}"
        # Create a new file, because `mode` does not apply to an existing one.
        path.unlink(missing_ok=True)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            file.write(data)
