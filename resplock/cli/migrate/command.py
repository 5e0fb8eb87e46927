"""The command line of `resplock migrate`."""

import os
import re
import sys
from contextlib import closing
from dataclasses import replace
from urllib.parse import urlsplit

import click

from resplock.cli.common import urls
from resplock.cli.common.parameters import CONTEXT
from resplock.cli.common.target import Target
from resplock.errors import ConfigError

_CA_VARIABLES = ("RESPLOCK_TLS_CA_CERT_FILE", "RESPLOCK_CACERT")


def _parse_url(context: click.Context, parameter: click.Parameter, url: str) -> Target:
    try:
        targets = urls.parse([url])
        if len(targets) != 1 or "path" in targets[0].arguments:
            raise ConfigError("expected one URL that starts with redis:// or rediss://")
        # redis-py would silently use database 0.
        if not re.fullmatch(r"/?[0-9]*", urlsplit(url.strip()).path):
            raise ConfigError("the database must be a number, as in redis://host:6379/3")
        urls.validate(targets[0])
    except ConfigError as error:
        raise click.BadParameter(f"{error}.", context, parameter) from error
    return _with_ca_from_environment(targets[0])


def _with_ca_from_environment(target: Target) -> Target:
    """Add the CA that the other commands use. Either side may be resplock, so this applies to both."""
    variable = next(filter(os.environ.get, _CA_VARIABLES), None)
    if variable is None or not target.is_tls or "ssl_ca_certs" in target.arguments:
        return target
    path = os.path.expanduser(os.environ[variable])
    if not os.access(path, os.R_OK):  # the system's CAs may suffice
        click.echo(f"warning: ignoring {variable}, because {path} is not readable", err=True)
        return target
    return replace(target, arguments={**target.arguments, "ssl_ca_certs": path})


@click.command(context_settings=CONTEXT)
@click.argument("patterns", metavar="PATTERN...", nargs=-1, required=True)
@click.option(
    "--from",
    "source",
    required=True,
    envvar="RESPLOCK_FROM",
    callback=_parse_url,
    metavar="URL",
    help="The source: redis://[[user]:password@]host:port[/db], or rediss://...?ssl_ca_certs=FILE for "
    "TLS; that file defaults to RESPLOCK_CACERT. Use RESPLOCK_FROM to keep a password out of process "
    "listings.",
)
@click.option(
    "--to",
    "target",
    required=True,
    envvar="RESPLOCK_TO",
    callback=_parse_url,
    metavar="URL",
    help="The target, in the same form. Also set by RESPLOCK_TO.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only report what would not fit or would conflict, and estimate the duration. Applications may "
    "still use the source.",
)
@click.option(
    "--allow-empty",
    is_flag=True,
    help="Succeed if the source has keys but none matches, as after the applications were drained.",
)
def migrate(
    patterns: tuple[str, ...], source: Target, target: Target, dry_run: bool, allow_empty: bool
) -> None:
    """Copy locks from Redis to resplock, or back.

    Copies the keys of one database that match any glob PATTERN, with their remaining TTLs. Applications must
    be locked out of both servers: follow docs/migrating.md. The command never changes the source or
    overwrites a key, and can be repeated after an interruption.

    The exit status is 0 only if both sides match at the end, and no write to the source was detected.
    """
    from resplock.cli.migrate.migration import Migration  # expensive import
    from resplock.cli.migrate.servers import MigrationError, Server

    if "" in patterns:
        raise click.UsageError("PATTERN must not be empty; use '*' for all keys.")
    # Locks in a database that the applications do not select would exclude no client.
    databases = [side.arguments.get("db") for side in (source, target)]
    if None in databases and any(databases):
        raise click.UsageError("Only one URL has a database number; add it to the other, as in /3.")
    try:
        with (
            closing(Server("source", source)) as source_server,
            closing(Server("target", target)) as target_server,
        ):
            migration = Migration(
                source_server,
                target_server,
                list(map(os.fsencode, patterns)),
                allow_empty=allow_empty,
            )
            click.echo(migration.dry_run() if dry_run else migration.run())
    except MigrationError as error:
        click.echo(f"resplock: {'dry run' if dry_run else 'migration'} failed: {error}", err=True)
        sys.exit(1)
