"""The TLS parameters of CONFIG GET and CONFIG SET.

As in Redis, the parameters of one CONFIG SET are validated together, because a new certificate often comes
with a new key. Every change reloads all TLS files, even if no path has changed.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.handlers.context import ServerContext

SECRET = "tls-key-file-pass"
"""The setting whose value is never shown."""
MUTABLE = (
    "tls-auth-clients",
    "tls-auto-reload-interval",
    "tls-ca-cert-dir",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-ciphers",
    "tls-cluster-ca-cert-file",
    "tls-cluster-names",
    "tls-key-file",
    SECRET,
    "tls-prefer-server-ciphers",
    "tls-protocols",
)
"""The settings that can change at runtime."""
READABLE = (*MUTABLE, "tls-cluster", "tls-port")

_YES_OR_NO = {"yes": True, "no": False}


def show(name: str) -> Callable[[ServerContext], object]:
    """Return a function that formats a setting's value for CONFIG GET."""
    field = _field(name)

    def shown(context: ServerContext) -> object:
        value = getattr(context.settings, field)
        if name == SECRET:
            return "********" if value else ""
        if isinstance(value, bool):
            return "yes" if value else "no"
        return "" if value is None else value

    return shown


def prepare(context: ServerContext, changes: Mapping[str, str]) -> Callable[[], object]:
    """Validate new values, given as text by name, and return a function that applies them.

    Raises ValueError with Redis's message.
    """
    values = {_field(name): _parse(name, text) for name, text in changes.items()}
    settings = msgspec.structs.replace(context.settings, **values)
    tls = context.tls
    if tls is None or not settings.uses_tls:
        return lambda: context.change_settings(values)
    try:
        contexts = tls.prepare(settings)
    except ConfigError as error:
        raise ValueError(f"Unable to update TLS configuration: {error}") from error

    def change() -> None:
        context.change_settings(values)
        tls.install(settings, contexts)

    return change


def _field(name: str) -> str:
    return name.replace("-", "_")


def _parse(name: str, text: str) -> Any:
    """Convert text to a setting's type, which its default reveals; None means a path. Raises ValueError."""
    default = getattr(Settings(), _field(name))
    if isinstance(default, bool):
        if text.lower() not in _YES_OR_NO:
            raise ValueError("argument must be 'yes' or 'no'")
        return _YES_OR_NO[text.lower()]
    if isinstance(default, int):
        if not text.isdecimal():
            raise ValueError("argument couldn't be parsed into an integer")
        return int(text)
    if name == "tls-auth-clients":
        if text.lower() not in ("yes", "no", "optional"):
            raise ValueError("argument(s) must be one of the following: no, yes, optional")
        return text.lower()
    if default is None:
        return Path(text) if text else None
    return text
