"""The --url option of client commands, which lists a cluster's nodes as redis-py URLs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, parse_qsl, urlsplit

import click

from resplock.cli import sources


def check_text(_: click.Context, __: click.Parameter, value: str | Sequence[str] | None) -> Any:
    """Reject arguments that are not valid UTF-8. Python accepts them as a str, but cannot encode them."""
    try:
        "".join(value or ()).encode()
    except UnicodeEncodeError as error:
        raise click.BadParameter("it must be UTF-8.") from error
    return value


def _check_urls(
    context: click.Context, parameter: click.Parameter, urls: Sequence[str]
) -> Sequence[str]:
    """Reject URLs that are malformed, or that name an encrypted key without its passphrase.

    An unescaped character in a password can split the URL, so that part of the password is used as the host.
    """
    for url in check_text(context, parameter, urls):
        try:
            parts = urlsplit(url)
            is_cut = parts.scheme in ("redis", "rediss") and _has_rest_of_password(parts)
            _ = parts.port
        except ValueError:
            is_cut = True
        if is_cut:
            raise click.BadParameter(
                "it cannot be read. In a user and a password, write # as %23, / as %2F, ? as %3F, @ as %40, "
                "[ as %5B, % as %25 and a space as %20; a port is a number up to 65535."
            )
        if key := _encrypted_key(parts):
            raise click.BadParameter(
                f"the key {key} is encrypted: add its passphrase, as &ssl_password=..."
            )
    return urls


def _encrypted_key(url: SplitResult) -> str:
    """Return the path of the client's key if it is encrypted and the URL has no passphrase, else "".

    OpenSSL would prompt for the passphrase on every connection.
    """
    given = dict(parse_qsl(url.query))
    path = given.get("ssl_keyfile", "")
    if not path or given.get("ssl_password"):
        return ""
    try:
        return path if "ENCRYPTED" in Path(path).read_text("latin-1") else ""
    except OSError:
        return ""  # redis-py will report the error


def _has_rest_of_password(url: SplitResult) -> bool:
    """Return whether an `@` follows a `/`, `?` or `#`, which indicates an unescaped password."""
    options = url.query.split("&")
    is_in_query = "@" in url.query and not all("=" in option for option in options)
    return "@" in url.path or "@" in url.fragment or is_in_query


URLS = click.option(
    "--url",
    "urls",
    default=["redis://127.0.0.1:7379"],
    show_default=True,
    multiple=True,
    envvar="RESPLOCK_URL",
    metavar="URL",
    callback=_check_urls,
    help="A node, as redis://[[user]:password@]host:port[/db]. Repeat it to name several nodes of the "
    "cluster; any one of them will do. In RESPLOCK_URL, spaces separate them.",
)


@contextmanager
def reading() -> Iterator[None]:
    """Convert redis-py's errors about a URL into a BadParameter for --url."""
    import redis  # expensive import that other commands do not need

    try:
        yield
    except (ValueError, redis.RedisError) as error:
        raise click.BadParameter(str(error), param_hint=_hint()) from error
    except TypeError as error:
        # redis-py passes query parameters to `Connection`, which rejected the name or type of one.
        raise click.BadParameter(
            "what follows its ? is not understood; redis://[[user]:password@]host:port[/db] is.",
            param_hint=_hint(),
        ) from error


def _hint() -> str:
    context = click.get_current_context()
    return sources.hint(
        context, next(each for each in context.command.params if each.name == "urls")
    )
