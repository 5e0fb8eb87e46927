"""TLS certificates for tests: the ones that `resplock certs` creates, and custom ones."""

import atexit
import datetime
import functools
import ipaddress
import shutil
import ssl
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from resplock.cli.certs import DevCertificates
from resplock.cli.dev_certificates import CA_KEY_USAGE, make_certificates


class ClientFiles(NamedTuple):
    """The files that a client needs to connect with TLS."""

    authority: Path
    certificate: Path
    key: Path


class Certificates(DevCertificates):
    """A directory with a CA, a server certificate and a client certificate."""

    @property
    def client_files(self) -> ClientFiles:
        names = ("ca.crt", "client.crt", "client.key")
        return ClientFiles(*(self.directory / name for name in names))

    @property
    def flags(self) -> tuple[str, ...]:
        """The `resplock serve` flags that use these certificates for client connections."""
        return tuple(
            f"--{name.replace('_', '-')}={value}"
            for name, value in self.settings.items()
            if name.endswith("_file")
        )

    @property
    def redis_py(self) -> dict[str, Any]:
        """The TLS arguments for `redis.Redis`, including the client certificate."""
        authority, certificate, key = map(str, self.client_files)
        return {
            "ssl": True,
            "ssl_ca_certs": authority,
            "ssl_certfile": certificate,
            "ssl_keyfile": key,
        }

    def context(self, with_certificate: bool = True) -> ssl.SSLContext:
        """Return a client's SSL context, with or without the client certificate."""
        authority, certificate, key = self.client_files
        made = ssl.create_default_context(cafile=authority)
        if with_certificate:
            made.load_cert_chain(certificate, key)
        return made

    def server_context(self) -> ssl.SSLContext:
        """Return the SSL context for a proxy that terminates TLS."""
        made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        made.load_cert_chain(self.settings["tls_cert_file"], self.settings["tls_key_file"])
        return made

    def use_rsa_key(self, bits: int) -> None:
        """Reissue the server certificate for an RSA key, which makes each handshake more expensive."""
        certificate_file, key_file = (
            Path(self.settings[f"tls_{it}_file"]) for it in ("cert", "key")
        )
        old = x509.load_pem_x509_certificate(certificate_file.read_bytes())
        key = rsa.generate_private_key(65537, bits)
        validity = old.not_valid_before_utc, old.not_valid_after_utc
        builder = x509.CertificateBuilder(
            old.issuer,
            old.subject,
            key.public_key(),
            old.serial_number,
            *validity,
            [*old.extensions],
        )
        ca_key = serialization.load_pem_private_key((self.directory / "ca.key").read_bytes(), None)
        pem, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        certificate_file.write_bytes(builder.sign(ca_key, hashes.SHA256()).public_bytes(pem))
        key_file.write_bytes(key.private_bytes(pem, form, serialization.NoEncryption()))


def make(directory: Path, *hosts: str, days: int = 365) -> Certificates:
    """Create certificates in `directory`, reusing its CA if it has one."""
    make_certificates(directory, hosts, days)
    return Certificates(directory)


@functools.cache
def shared() -> Certificates:
    """Return certificates that all tests in this process share. Tests must not modify them."""
    directory = Path(tempfile.mkdtemp(prefix="resplock-certificates-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return make(directory)


SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


class CertificateAuthority:
    """A CA that writes certificates with arbitrary names, purposes and lifetimes to a directory."""

    def __init__(
        self,
        directory: Path,
        name: str = "authority",
        days: int = 365,
        issuer: CertificateAuthority | None = None,
    ) -> None:
        """issuer: the parent CA, or None for a root CA."""
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.certificate = (issuer or self)._sign(self.name, self.key, days, is_authority=True)
        self.file = directory / f"{name}.crt"
        self.file.write_bytes(self.certificate.public_bytes(serialization.Encoding.PEM))

    def issue(
        self,
        common_name: str,
        *names: str,
        days: int = 365,
        purposes: Iterable[x509.ObjectIdentifier] = (SERVER, CLIENT),
    ) -> dict[str, Any]:
        """Issue a certificate for `names`, and return the settings of a node that uses it."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        certificate = self._sign(subject, key, days, names, purposes)
        files = {name: self.directory / f"{common_name}.{name}" for name in ("crt", "key")}
        files["crt"].write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        form, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        files["key"].write_bytes(key.private_bytes(serialization.Encoding.PEM, form, plain))
        return {
            "tls_cert_file": files["crt"],
            "tls_key_file": files["key"],
            "tls_ca_cert_file": self.file,
        }

    def _sign(
        self,
        subject: x509.Name,
        key: ec.EllipticCurvePrivateKey,
        days: int,
        names: Iterable[str] = (),
        purposes: Iterable[x509.ObjectIdentifier] = (),
        is_authority: bool = False,
    ) -> x509.Certificate:
        now = datetime.datetime.now(datetime.UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self.name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(1000))
            .not_valid_after(now + datetime.timedelta(days))
            .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
            # Python's default context requires the key identifiers, and a CA's key usage.
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), False
            )
        )
        if is_authority:
            builder = builder.add_extension(CA_KEY_USAGE, critical=True)
        if names:
            builder = builder.add_extension(
                x509.SubjectAlternativeName(map(_name, names)), critical=False
            )
        if purposes:
            builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        return builder.sign(self.key, hashes.SHA256())


def _name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)
