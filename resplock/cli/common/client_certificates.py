"""Validate a client's TLS files before it connects.

Otherwise redis-py would report OpenSSL's error without the file name, and OpenSSL would prompt for the key's
passphrase on every connection.
"""

import ssl
from pathlib import Path

from resplock.errors import ConfigError


def check_files(
    ca_file: Path | None, certificate: Path | None, key: Path | None, passphrase: str
) -> None:
    """Raise ConfigError if the file given by --cacert, --cert or --key is unusable."""
    if certificate is None and key is not None:
        raise ConfigError("--key requires --cert")
    if ca_file is None and certificate is None:
        return
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    files = f"--cacert {ca_file}"
    try:
        if ca_file is not None:
            context.load_verify_locations(ca_file)
        if certificate is not None:
            files = f"--cert {certificate} and its key (an encrypted key needs --key-pass-file)"
            context.load_cert_chain(certificate, key, passphrase)
    except (OSError, ValueError) as error:  # the latter for a passphrase that is too long
        _diagnose(ca_file, certificate, key, passphrase)
        reason = getattr(error, "strerror", error)
        raise ConfigError(
            f"cannot load {files}: {reason}. TLS files must be UTF-8 text, in PEM format"
        ) from error


def _diagnose(
    ca_file: Path | None, certificate: Path | None, key: Path | None, passphrase: str
) -> None:
    """Raise the server's more detailed ConfigError, unless only the client is installed."""
    try:
        from resplock.server.tls import pem_files  # slow import; loads much of the compiled build
    except ModuleNotFoundError:
        return
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file is not None:
        pem_files.load_ca_file(context, ca_file, "--cacert")
    if certificate is not None:
        flags = ("--cert", "--key" if key else "--cert", "--key-pass-file")
        pem_files.KeyPair(certificate, key or certificate, passphrase, flags).load_into(context)
