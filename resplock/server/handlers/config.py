"""Handlers of CONFIG, which reads this node's settings and changes those that are mutable at runtime."""

import os
import re
from collections.abc import Callable
from typing import Any

import msgspec

from resplock import limits
from resplock.config import LogLevel
from resplock.errors import CommandError
from resplock.integers import parse_integer
from resplock.keys import glob
from resplock.resp.local_call import LocalCall
from resplock.resp.quoting import verbatim
from resplock.server.clients.connection import Connection
from resplock.server.handlers import tls_settings
from resplock.server.handlers.context import OK, Handler, ServerContext
from resplock.server.reporting import logs

type Change = Callable[[], object]
"""Applies one validated change."""


class Setting(msgspec.Struct, frozen=True):
    """A CONFIG parameter."""

    show: Callable[[ServerContext], object]
    """Returns the current value."""
    prepare: Callable[[ServerContext, str], Change] | None = None
    """Validates a new value, given as text, and returns the `Change`; raises ValueError with Redis's message.
    None if the setting is immutable.
    """


def _integer(
    minimum: int, maximum: int, change: Callable[[ServerContext, int], object]
) -> Callable[[ServerContext, str], Change]:
    """Return a `Setting.prepare` for an integer from `minimum` to `maximum`, inclusive."""

    def prepare(context: ServerContext, text: str) -> Change:
        value = parse_integer(text.encode("latin-1"))
        if value is None:
            raise ValueError("argument couldn't be parsed into an integer")
        if not minimum <= value <= maximum:
            raise ValueError(f"argument must be between {minimum} and {maximum} inclusive")
        return lambda: change(context, value)

    return prepare


def _prepare_maxclients(context: ServerContext, text: str) -> Change:
    clients = context.clients
    change = _integer(1, limits.CONFIG_INTEGER_MAX, _set_maxclients)
    prepared = change(context, text)
    supported = clients.cap_maxclients(int(text))
    if supported < int(text):
        raise ValueError(
            "The operating system is not able to handle the specified number of clients, "
            f"try with {supported}"
        )
    return prepared


def _set_maxclients(context: ServerContext, maximum: int) -> None:
    context.clients.maxclients = maximum


_MEMORY_VALUE = re.compile(r"([0-9]{1,20})(b|[kmg]b?|)")
_MEMORY_UNITS = {"": 1, "b": 1} | {
    prefix + suffix: base**power
    for power, prefix in enumerate("kmg", 1)
    for suffix, base in (("", 1000), ("b", 1024))
}


def _prepare_maxmemory(context: ServerContext, text: str) -> Change:
    """Validate a size with Redis's units, where 1k is 1000 bytes and 1kb is 1024 bytes."""
    match = _MEMORY_VALUE.fullmatch(text.lower())
    if match is None:
        raise ValueError("argument must be a memory value")
    size = int(match[1]) * _MEMORY_UNITS[match[2]]
    if size > limits.MEMORY_LIMIT_BYTES_MAX:
        raise ValueError(
            f"argument must be between 0 and {limits.MEMORY_LIMIT_BYTES_MAX} inclusive"
        )
    return lambda: context.set_maxmemory(size)


def _set_timeout(context: ServerContext, seconds: int) -> None:
    context.clients.timeout_s = seconds


def _set_leader_priority(context: ServerContext, priority: int) -> None:
    context.engine.node.priorities.set_priority(priority)


def _set_keepalive(context: ServerContext, seconds: int) -> None:
    """Set the TCP keepalive interval. As in Redis, only new connections are affected."""
    context.clients.keepalive_s = seconds


def _prepare_events(_: ServerContext, text: str) -> Change:
    """Validate `notify-keyspace-events`. The value has no effect, because events are always enabled."""
    classes = "Ag$lshzxeKEtmdnocaSTIV"  # as in Redis 8.8
    if set(text) - set(classes):
        raise ValueError(f"Invalid event class character. Use '{classes}'.")
    return lambda: None


def _set_slower_than(context: ServerContext, microseconds: int) -> None:
    context.engine.observer.slower_than_us = microseconds


def _set_slowlog_length(context: ServerContext, maximum: int) -> None:
    context.engine.observer.slow_log.entries_max = maximum


def _set_latency_threshold(context: ServerContext, milliseconds: int) -> None:
    context.engine.observer.threshold_ms = milliseconds


_LOG_LEVELS: dict[str, LogLevel] = {
    "debug": "debug",
    "verbose": "debug",
    "notice": "info",
    "info": "info",
    "warning": "warning",
    "error": "error",
}
"""Maps Redis's and resplock's log level names to resplock's levels."""


def _show_log_level(context: ServerContext) -> str:
    """Return the log level by its Redis name. `error`, which Redis lacks, is returned as is."""
    level = context.settings.log_level
    return "notice" if level == "info" else level


def _prepare_log_level(context: ServerContext, text: str) -> Change:
    level = _LOG_LEVELS.get(text.lower())
    if level is None:
        names = ", ".join(_LOG_LEVELS)
        raise ValueError(f"argument(s) must be one of the following: {names}")

    def change() -> None:
        context.change_settings({"log_level": level})
        logs.set_level(level)

    return change


def _set_acl_log_length(context: ServerContext, maximum: int) -> None:
    context.clients.auth.acl_log.entries_max = maximum


SETTINGS: dict[str, Setting] = {
    "acllog-max-len": Setting(
        lambda context: context.clients.auth.acl_log.entries_max,
        _integer(0, limits.SLOWLOG_ENTRIES_MAX, _set_acl_log_length),
    ),
    "appendfsync": Setting(lambda _: "always"),
    "appendonly": Setting(lambda _: "yes"),
    "bind": Setting(lambda context: context.settings.host),
    "data-dir": Setting(lambda context: context.settings.data_dir.absolute()),
    "databases": Setting(lambda _: limits.DATABASES),
    "dir": Setting(lambda context: context.settings.data_dir.absolute()),
    "election-timeout-ms": Setting(lambda context: context.settings.election_timeout_ms),
    "latency-monitor-threshold": Setting(
        lambda context: context.engine.observer.threshold_ms,
        _integer(0, limits.CONFIG_INTEGER_MAX, _set_latency_threshold),
    ),
    "leader-priority": Setting(
        lambda context: context.engine.node.priorities.own.priority,
        _integer(0, limits.LEADER_PRIORITY_MAX, _set_leader_priority),
    ),
    "loglevel": Setting(_show_log_level, _prepare_log_level),
    "maxclients": Setting(lambda context: context.clients.maxclients, _prepare_maxclients),
    "maxmemory": Setting(
        lambda context: context.engine.node.memory_limits.own.limit_bytes, _prepare_maxmemory
    ),
    "maxmemory-policy": Setting(lambda _: "noeviction"),
    "node-id": Setting(lambda context: context.settings.node_id),
    "notify-keyspace-events": Setting(lambda _: "AKE", _prepare_events),
    "port": Setting(lambda context: 0 if context.settings.is_plain_port_closed else context.port),
    "proto-max-bulk-len": Setting(lambda _: limits.COMMAND_BYTES_MAX),
    "protected-mode": Setting(lambda context: "yes" if context.settings.protected_mode else "no"),
    "replica-read-only": Setting(lambda _: "yes"),
    "requirepass": Setting(lambda context: "********" if context.settings.requirepass else ""),
    "save": Setting(lambda _: ""),
    "slave-read-only": Setting(lambda _: "yes"),
    "slowlog-log-slower-than": Setting(
        lambda context: context.engine.observer.slower_than_us,
        _integer(-1, limits.CONFIG_INTEGER_MAX, _set_slower_than),
    ),
    "slowlog-max-len": Setting(
        lambda context: context.engine.observer.slow_log.entries_max,
        _integer(0, limits.SLOWLOG_ENTRIES_MAX, _set_slowlog_length),
    ),
    "snapshot-entries": Setting(lambda context: context.settings.snapshot_entries),
    "tcp-keepalive": Setting(
        lambda context: context.clients.keepalive_s,
        _integer(0, limits.CONFIG_INTEGER_MAX, _set_keepalive),
    ),
    "timeout": Setting(
        lambda context: context.clients.timeout_s,
        _integer(0, limits.CONFIG_INTEGER_MAX, _set_timeout),
    ),
    **{name: Setting(tls_settings.show(name)) for name in tls_settings.READABLE},
}
"""The CONFIG parameters by name: the Redis settings that clients and tools request, plus resplock's own."""


def config_get(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    patterns: tuple[bytes, ...] = call.values["parameters"]
    count_max, bytes_max = limits.CONFIG_PATTERNS_MAX, limits.CONFIG_PATTERNS_BYTES_MAX
    if len(patterns) > count_max or sum(map(len, patterns)) > bytes_max:
        raise CommandError(
            f"CONFIG GET accepts at most {count_max} parameters with a total of at most {bytes_max} bytes"
        )
    # Skip an empty pattern, which `glob` would treat as "everything".
    matchers = [glob.compile(pattern.lower()) for pattern in patterns if pattern]
    return {
        name: str(setting.show(context))
        for name, setting in SETTINGS.items()
        if any(matches(name.encode()) for matches in matchers)
    }


def config_set(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    """Handle CONFIG SET atomically: validate every value before applying any change."""
    changes: dict[str, Change] = {}
    tls_changes: dict[str, str] = {}
    _redact_secrets(call.argv)
    for parameter, value in call.values["settings"]:
        name = parameter.decode("latin-1").lower()
        setting = SETTINGS.get(name)
        if setting is None:
            shown = verbatim(parameter)
            raise CommandError(f"Unknown option or number of arguments for CONFIG SET - '{shown}'")
        try:
            if name in changes or name in tls_changes:
                raise ValueError("duplicate parameter")
            if name in tls_settings.MUTABLE:
                tls_changes[name] = os.fsdecode(value)
            else:
                changes[name] = _prepare(context, setting, value.decode("latin-1"))
        except ValueError as error:
            raise _config_set_error(name, error) from None
    if tls_changes:
        # TLS settings are validated and applied together, under the name of the first one.
        name = next(iter(tls_changes))
        try:
            changes[name] = tls_settings.prepare(context, tls_changes)
        except ValueError as error:
            raise _config_set_error(name, error) from None
    for change in changes.values():
        change()
    return OK


def _config_set_error(name: str, error: ValueError) -> CommandError:
    return CommandError(f"CONFIG SET failed (possibly related to argument '{name}') - {error}")


def _redact_secrets(argv: list[bytes]) -> None:
    """Redact the TLS key passphrase in CONFIG SET's arguments, in place, so that SLOWLOG cannot show it."""
    for at, word in enumerate(argv[:-1]):
        if word.lower() == tls_settings.SECRET.encode():
            argv[at + 1] = b"(redacted)"


def _prepare(context: ServerContext, setting: Setting, text: str) -> Change:
    if setting.prepare is not None:
        return setting.prepare(context, text)
    # Setting an immutable parameter to its current value is not a change, so it succeeds.
    if text != str(setting.show(context)):
        raise ValueError("can't set immutable config")
    return lambda: None


def config_resetstat(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    context.clients.reset_statistics()
    context.info_totals.clear()
    context.engine.observer.reset_statistics()
    return OK


def config_rewrite(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    raise CommandError(
        "CONFIG REWRITE is not supported, and CONFIG SET changes are lost on restart: use flags, "
        "RESPLOCK_* variables or a TOML file for permanent settings"
    )


HANDLERS: dict[str, Handler] = {
    "CONFIG GET": config_get,
    "CONFIG RESETSTAT": config_resetstat,
    "CONFIG REWRITE": config_rewrite,
    "CONFIG SET": config_set,
}
