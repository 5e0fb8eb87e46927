"""Validate a client's TLS files before it connects.

Otherwise redis-py would report OpenSSL's error without the file name, and OpenSSL would prompt for the key's
passphrase on every connection.
"""

from __future__ import annotations

import ssl
from pathlib import Path

from resplock.errors import ConfigError


def check_files(
    ca_file: Path | None, certificate: Path | None, key: Path | None, passphrase: str
) -> None:
    """Raise ConfigError if the file given by --cacert, --cert or --key is unusable."""
    from resplock.server.tls.pem_files import (  # slow import; only needed for TLS
        KeyPair,
        load_authority,
    )

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file is not None:
        load_authority(context, ca_file, "--cacert")
    if certificate is not None:
        flags = ("--cert", "--key" if key else "--cert", "--key-pass-file")
        KeyPair(certificate, key or certificate, passphrase, flags).load_into(context)
    elif key is not None:
        raise ConfigError("--key needs --cert, the certificate that it belongs to")
