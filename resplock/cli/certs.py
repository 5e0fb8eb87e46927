"""resplock certs: create a CA and certificates for trying out TLS."""

import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from resplock.cli.common import parameters
from resplock.cli.common.target import Target
from resplock.cli.common.units import Duration
from resplock.errors import ConfigError


@click.command(context_settings=parameters.CONTEXT)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="Additional host name, IP address or node ID for the server certificate, which always includes "
    "this machine. Can be repeated.",
)
@click.option(
    "--days",
    default=365,
    show_default=True,
    type=Duration("days", 1, 3650),
    metavar="DAYS",
    help="Validity period of the certificates.",
)
@click.argument("directory", type=parameters.ExpandedPath())
def certs(directory: Path, hosts: tuple[str, ...], days: int) -> None:
    """Generate certificates for trying out TLS.

    Creates a CA (ca.crt, ca.key), a server certificate (server.crt, server.key) and a client certificate
    (client.crt, client.key) in DIRECTORY. A later run keeps the CA and renews the other two.
    """
    from resplock.cli.dev_certificates import make_certificates  # slow import; skip for --help

    try:
        make_certificates(directory, hosts, days)
    except (ConfigError, OSError, ValueError) as error:
        click.echo(f"resplock: cannot generate certificates: {error}", err=True)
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
        files = {
            "ssl_ca_certs": "ca.crt",
            "ssl_certfile": "client.crt",
            "ssl_keyfile": "client.key",
        }
        paths = {argument: str(self.directory / name) for argument, name in files.items()}
        return replace(target, is_tls=True, arguments={**target.arguments, **paths})

    @property
    def client_flags(self) -> str:
        """The TLS flags for redis-cli and `resplock status`."""
        directory = self.directory
        return (
            f"--tls --cacert {directory / 'ca.crt'} --cert {directory / 'client.crt'} "
            f"--key {directory / 'client.key'}"
        )
