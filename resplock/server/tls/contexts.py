"""Build the SSL contexts from the settings.

I/O layer. Error messages start with the offending flag. `pem_files` produces the errors about file contents.
"""

import contextlib
import os
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.tls import validation
from resplock.server.tls.certificates import ChainCertificate, build_chain, names_of, parse_pem
from resplock.server.tls.pem_files import FileStats, KeyPair, load_ca_file, stat_files

PROTOCOLS = {"tlsv1.2": ssl.TLSVersion.TLSv1_2, "tlsv1.3": ssl.TLSVersion.TLSv1_3}
"""The versions that --tls-protocols may name. RFC 8996 forbids the earlier ones."""
_VERIFY_MODES = {
    "yes": ssl.CERT_REQUIRED,
    "optional": ssl.CERT_OPTIONAL,
    "no": ssl.CERT_NONE,
}


@dataclass(frozen=True)
class TlsContexts:
    """The contexts for each kind of connection, all with the same certificate."""

    clients: ssl.SSLContext
    """The context for inbound client connections."""
    peer_server: ssl.SSLContext
    """The context for inbound peer connections."""
    peer_client: ssl.SSLContext
    """The context for outbound peer connections."""
    chain: tuple[ChainCertificate, ...]
    """The node's certificate and its issuers, as far as the files contain them."""
    ca_certificates: tuple[ChainCertificate, ...]
    """The configured CA certificates, for both clients and peers."""
    names: tuple[str, ...]
    """The names in the node's certificate. Empty if the certificate fails verification."""
    validation_error: str
    """Why peers or clients would reject the certificate, or an empty string."""
    strict_error: str
    """Why only clients that enforce RFC 5280 would reject the certificate, or an empty string."""
    file_stats: FileStats
    """The metadata of the files, taken before they were read."""


def build_contexts(settings: Settings) -> TlsContexts:
    """Read all files and return the contexts. Raises ConfigError."""
    before = stat_files(settings)
    required_by = "--tls-port" if settings.tls_port else f"--tls-cluster {settings.tls_cluster}"
    certificate = _require(settings.tls_cert_file, "--tls-cert-file", required_by)
    key = _require(settings.tls_key_file, "--tls-key-file", required_by)
    key_pair = KeyPair(certificate, key, settings.tls_key_file_pass)
    has_ca = settings.tls_ca_cert_file or settings.tls_ca_cert_dir
    if settings.tls_port and settings.tls_auth_clients != "no" and not has_ca:
        raise ConfigError(
            f"--tls-auth-clients {settings.tls_auth_clients} requires --tls-ca-cert-file or "
            "--tls-ca-cert-dir to verify client certificates; use --tls-auth-clients no to disable "
            "client certificates"
        )
    if settings.tls_cluster != "no" and not (has_ca or settings.tls_cluster_ca_cert_file):
        raise ConfigError(
            f"--tls-cluster {settings.tls_cluster} requires --tls-ca-cert-file, --tls-ca-cert-dir or "
            "--tls-cluster-ca-cert-file to verify peer certificates"
        )

    def context(
        is_server: bool, authentication: ssl.VerifyMode, *, is_for_peers: bool = True
    ) -> ssl.SSLContext:
        ssl_context = ssl.SSLContext(
            ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT
        )
        ssl_context.check_hostname = False  # `has_any_name` checks names, and allows node IDs too
        ssl_context.verify_mode = authentication
        # Otherwise, a TLS 1.2 client could force one handshake after another.
        ssl_context.options |= ssl.OP_NO_RENEGOTIATION
        _set_protocols(ssl_context, settings.tls_protocols)
        _set_ciphers(ssl_context, settings)
        key_pair.load_into(ssl_context)
        if is_for_peers and settings.tls_cluster_ca_cert_file is not None:
            load_ca_file(
                ssl_context, settings.tls_cluster_ca_cert_file, "--tls-cluster-ca-cert-file"
            )
            # The cluster's CA can be an intermediate under a root that also signs other certificates.
            ssl_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        else:
            _load_cas(ssl_context, settings)
        return ssl_context

    clients = context(True, _VERIFY_MODES[settings.tls_auth_clients], is_for_peers=False)
    # OpenSSL's default is two tickets, for clients that use each only once. Ours can be reused, and each one
    # costs a copy of the client's certificate. A ticket is valid for two hours, and only with this context.
    clients.num_tickets = 1
    accepting, dialing = context(True, ssl.CERT_REQUIRED), context(False, ssl.CERT_REQUIRED)
    validation_error, parsed_certificate = "", None
    if settings.tls_cluster != "no":
        validation_error, parsed_certificate = validation.validate_for_peers(
            settings, accepting, dialing
        )
    if settings.tls_port and not validation_error:
        validation_error, parsed_certificate = validation.validate_for_clients(
            clients, key_pair.certificates[0]
        )
    authorities = tuple(_ca_certificates(settings))
    chain = tuple(build_chain(key_pair.certificates, authorities))
    strict_error = (
        validation.validate_for_strict_clients(clients, chain) if settings.tls_port else ""
    )
    return TlsContexts(
        clients,
        accepting,
        dialing,
        chain=chain,
        ca_certificates=authorities,
        names=names_of(parsed_certificate or {}),
        validation_error=validation_error,
        strict_error=strict_error,
        file_stats=before,
    )


def _require(path: Path | None, flag: str, required_by: str) -> Path:
    if path is None:
        raise ConfigError(f"{required_by} requires {flag}")
    return path


def _set_protocols(context: ssl.SSLContext, text: str) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    words = text.split()
    if unknown := [word for word in words if word.lower() not in PROTOCOLS]:
        raise ConfigError(
            f"--tls-protocols: {unknown[0]!r} is not allowed: specify TLSv1.2, TLSv1.3, or both separated "
            "by a space"
        )
    if words:
        versions = sorted(PROTOCOLS[word.lower()] for word in words)
        context.minimum_version, context.maximum_version = versions[0], versions[-1]


def _set_ciphers(context: ssl.SSLContext, settings: Settings) -> None:
    if settings.tls_ciphers:
        try:
            context.set_ciphers(settings.tls_ciphers)
        except ssl.SSLError as error:
            raise ConfigError(
                f"--tls-ciphers: {settings.tls_ciphers!r} matches no TLS 1.2 cipher that OpenSSL supports"
            ) from error
    if settings.tls_prefer_server_ciphers:
        context.options |= ssl.OP_CIPHER_SERVER_PREFERENCE
    else:
        context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE


# --- certificate authorities ---------------------------------------------------------------------


def _ca_certificates(settings: Settings) -> Iterator[ChainCertificate]:
    """Yield the configured CA certificates, skipping any that cannot be read."""
    files = [settings.tls_ca_cert_file, settings.tls_cluster_ca_cert_file]
    if settings.tls_ca_cert_dir is not None:
        files += settings.tls_ca_cert_dir.iterdir()
    for file in files:
        if file is not None and os.path.isfile(file):
            with contextlib.suppress(ValueError, IndexError, OSError):
                yield from parse_pem(file.read_text("latin-1"))


def _load_cas(context: ssl.SSLContext, settings: Settings) -> None:
    """Load the CAs that are trusted for client and peer certificates."""
    file, directory = settings.tls_ca_cert_file, settings.tls_ca_cert_dir
    if file is not None:
        load_ca_file(context, file, "--tls-ca-cert-file")
    if directory is not None:
        try:
            # OpenSSL looks up CAs by names such as `5ad8a5d6.0`.
            has_any = any(each.suffix[1:].isdigit() for each in directory.iterdir())
        except OSError as error:
            raise ConfigError(
                f"--tls-ca-cert-dir {directory}: cannot be read: {error.strerror}"
            ) from error
        if not has_any:
            raise ConfigError(
                f"--tls-ca-cert-dir {directory}: contains no certificate with a hashed file name, which "
                f"OpenSSL requires: run `openssl rehash {directory}`"
            )
        context.load_verify_locations(capath=directory)
