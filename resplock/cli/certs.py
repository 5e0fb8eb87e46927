"""resplock certs: create a CA and certificates for trying out TLS."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import click
from msgspec.structs import replace

from resplock.cli import parameters
from resplock.cli.connection import Target
from resplock.errors import ConfigError


@click.command(context_settings=parameters.CONTEXT)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="A further host or node id that the servers' certificate names. It names this machine in any case. "
    "May be repeated.",
)
@click.option(
    "--days",
    default=365,
    show_default=True,
    type=click.IntRange(1, 3650),
    help="How long the certificates are valid.",
)
@click.argument("directory", type=parameters.ExpandedPath())
def certs(directory: Path, hosts: tuple[str, ...], days: int) -> None:
    """Make certificates to try out TLS.

    DIRECTORY gets an authority (ca.crt, ca.key), a certificate for servers (server.crt, server.key) and one
    for clients (client.crt, client.key). Called again, it keeps the authority and renews the others.
    """
    from resplock.cli.dev_certificates import make_certificates  # slow import; skip for --help

    try:
        make_certificates(directory, hosts, days)
    except (ConfigError, OSError, ValueError) as error:
        click.echo(f"resplock: no certificates made: {error}", err=True)
        sys.exit(1)
    certificates = DevCertificates(directory)
    files = {name: value for name, value in certificates.settings.items() if name.endswith("_file")}
    flags = " ".join(f"--{name.replace('_', '-')} {path}" for name, path in files.items())
    click.echo(
        f"start a server:  resplock serve --tls-port 7380 {flags}\n"
        f"try:             redis-cli -p 7380 {certificates.client_flags}"
    )


class DevCertificates:
    """The settings and flags for using the certificates that `resplock certs` creates in a directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    @property
    def settings(self) -> dict[str, Any]:
        """The server settings that use the certificates for both client and peer connections."""
        return {
            "tls_cert_file": self.directory / "server.crt",
            "tls_key_file": self.directory / "server.key",
            "tls_ca_cert_file": self.directory / "ca.crt",
            "tls_cluster": "yes",
        }

    def apply_to(self, target: Target) -> Target:
        """Return a copy of `target` that connects over TLS with the client certificate."""
        return replace(
            target,
            is_tls=True,
            cacert=self.directory / "ca.crt",
            cert=self.directory / "client.crt",
            key=self.directory / "client.key",
        )

    @property
    def client_flags(self) -> str:
        """The TLS flags for redis-cli and `resplock status`."""
        directory = self.directory
        return f"--tls --cacert {directory / 'ca.crt'} --cert {directory / 'client.crt'} --key {directory / 'client.key'}"
