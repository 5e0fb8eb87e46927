"""Parse and validate the values of --url, which lists a cluster's nodes as redis-py URLs.

Error messages never include a URL, because it may contain a password.
"""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from resplock.cli.common.target import Target
from resplock.errors import ConfigError

_SEPARATOR = re.compile(r"[,\s]+(?=rediss?://)", re.IGNORECASE)
"""Matches between two URLs. A comma anywhere else may be part of a password."""
_ENDS_IN_PASSWORD = re.compile(r"password=[^&]*$")
"""Matches a URL whose last query parameter is a password, where a trailing comma must be kept."""
_URL_DEFAULT_PORT = 6379
"""The port that redis-py, like other Redis clients, uses for a URL without one."""


def parse(values: Sequence[str]) -> list[Target]:
    """Return the nodes in a list of values, each with one or more URLs. Raises ConfigError."""
    return [_parse_url(url) for url in _split(values)]


def _split(values: Sequence[str]) -> Iterator[str]:
    for value in values:
        for url in _SEPARATOR.split(value.strip()):
            # Click splits a variable at whitespace, which turns "a, b" into "a," and "b".
            if url != ",":
                yield url if _ENDS_IN_PASSWORD.search(url) else url.removesuffix(",")


def _parse_url(url: str) -> Target:
    from redis.connection import SSLConnection, parse_url  # expensive import

    _check_syntax(url)
    try:
        arguments: dict[str, Any] = parse_url(url)  # type: ignore[no-untyped-call]
    except ValueError as error:
        raise ConfigError(str(error).rstrip(".")) from error
    is_tls = arguments.pop("connection_class", None) is SSLConnection
    host, port = arguments.pop("host", "localhost"), arguments.pop("port", _URL_DEFAULT_PORT)
    return Target(host, port, is_tls, arguments)


def _check_syntax(url: str) -> None:
    """Reject a malformed URL. Otherwise, part of an unescaped password could be used as the host."""
    try:
        url.encode()
    except UnicodeEncodeError as error:
        raise ConfigError("it must be UTF-8") from error
    try:
        parts = urlsplit(url)
        is_malformed = parts.scheme in ("redis", "rediss") and _has_unescaped_password(parts)
        if not is_malformed and "," in parts.netloc.rpartition("@")[2]:
            raise ConfigError("each URL in a list must start with redis:// or rediss://")
        _ = parts.port  # raises ValueError for an invalid port
    except ValueError:
        is_malformed = True
    if is_malformed:
        raise ConfigError(
            "the URL is malformed. In a user name or password, write # as %23, / as %2F, ? as %3F, @ as %40, "
            "[ as %5B, % as %25 and a space as %20. The port must be a number up to 65535"
        )


def _has_unescaped_password(url: SplitResult) -> bool:
    """Return whether an `@` follows a `/`, `?` or `#`."""
    options = url.query.split("&")
    is_in_query = "@" in url.query and not all("=" in option for option in options)
    return "@" in url.path or "@" in url.fragment or is_in_query


def validate(target: Target) -> None:
    """Check a target's connection arguments without connecting. Raises ConfigError."""
    import redis

    key = target.arguments.get("ssl_keyfile") or target.arguments.get("ssl_certfile")
    if key and not target.arguments.get("ssl_password") and _is_encrypted(key):
        raise ConfigError(
            f"the key {key} is encrypted: add its passphrase to the URL as &ssl_password=..., or "
            "specify --key-pass-file"
        )
    try:
        redis.ConnectionPool(**target.pool_arguments(redis)).make_connection()
    except (ValueError, redis.RedisError) as error:
        raise ConfigError(str(error).rstrip(".")) from error
    except TypeError as error:
        # redis-py passes query parameters to `Connection`, which rejected the name or type of one.
        raise ConfigError(
            "the URL has an unsupported query parameter; expected redis://[[user]:password@]host:port[/db]"
        ) from error


def _is_encrypted(path: str) -> bool:
    try:
        return "ENCRYPTED" in Path(path).read_text("latin-1")
    except OSError:
        return False  # redis-py will report the error
