"""Logs the commands and scripts that are rejected because resplock does not support them or their size.

I/O layer. Libraries often swallow such errors, so the server's log may be the only place that shows them.
Only error replies are inspected, so successful commands cost nothing. A line contains neither a command's
arguments nor an error message that a script raised itself, because they may be lock tokens or passwords.
Of a key, it contains only the pattern.
"""

import re
from typing import Final

from resplock.errors import CommandError
from resplock.keys.patterns import pattern_of
from resplock.operations import LoggedQuery
from resplock.redis.unsupported import NOT_ALLOWED_IN_SCRIPTS
from resplock.resp.commands import find
from resplock.resp.limit_errors import exceeded_limit
from resplock.resp.oversized import Oversized
from resplock.resp.quoting import printable
from resplock.server.reporting.throttled_warnings import ThrottledWarnings

_REPLY_BYTES_MAX: Final = 512
"""Only this much of a reply is inspected. A script can return a much longer error."""

_NAME: Final = rb"[A-Za-z][A-Za-z_.-]{1,31}"
"""What a command name looks like. Other first words are typos or garbage, and may be secrets."""
_UNKNOWN_COMMAND: Final = re.compile(rb"-ERR unknown command '(%b)'" % _NAME)
_UNKNOWN_SUBCOMMAND: Final = re.compile(rb"-ERR unknown subcommand '(%b)'\. Try (\w+) HELP" % _NAME)
_PROBES: Final = frozenset({"CLIENT MAINT_NOTIFICATIONS"})
"""Commands that current clients send on every connection, and whose rejection they expect."""
_TRACKING: Final = b"-ERR client-side caching is not supported"
_COMPILE_ERROR: Final = re.compile(
    # The text after "near" is a token of the source, which may be a string.
    rb"-ERR Error compiling (?:script \(new function\)|function): (.+?)(?: near |\r|$)"
)
_RUNTIME_ERROR: Final = re.compile(
    rb"-ERR (?:user_(?:script|function):\d+: )?("
    rb"%b"
    rb"|Unknown Redis command called from script"
    rb"|resplock [\w ,.]+: no [A-Z_-]+"
    rb"|attempt to call (?:field|method) '\w+' \(a nil value\)"
    rb")" % NOT_ALLOWED_IN_SCRIPTS
)
_SCRIPT_NAME: Final = re.compile(rb" script: (\w+)")
_GOT: Final = re.compile(r", got \d+")


class UnsupportedLog:
    """Logs each unsupported command, and each reason for rejecting a script, at most once a minute."""

    def __init__(self) -> None:
        # Not shared with other warnings, so that a flood of invented names cannot use up their subjects.
        self._warnings = ThrottledWarnings()

    def record(self, reply: bytes) -> None:
        """Log an error reply if it reports something unsupported."""
        reply = reply[:_REPLY_BYTES_MAX]
        if found := _UNKNOWN_COMMAND.match(reply):
            self._warn_command(found[1])
        elif found := _UNKNOWN_SUBCOMMAND.match(reply):
            self._warn_command(found[2] + b" " + found[1])
        elif reply.startswith(_TRACKING):
            self._warn_command(b"CLIENT TRACKING")
        elif found := _COMPILE_ERROR.match(reply):
            self._warn_script(error=found[1])
        elif found := _RUNTIME_ERROR.match(reply):
            script = _SCRIPT_NAME.search(reply, found.end())
            self._warn_script(error=found[1], **({"script": script[1]} if script else {}))

    def record_limit(self, reply: bytes, command: object) -> None:
        """Log a reply if it reports an exceeded limit. command: its arguments, or what they were bound to."""
        if (limit := exceeded_limit(reply)) is None:
            return
        fields = {"error": limit.decode()}
        if script := _SCRIPT_NAME.search(reply[:_REPLY_BYTES_MAX]):
            fields["script"] = script[1].decode()
        if key := _first_key(command):
            fields["key_pattern"] = printable(pattern_of(key))
        kind = "unsupported script" if limit.startswith(b"the script") else "unsupported size"
        # Every rejected value can have another size.
        subject = _GOT.sub("", " ".join(fields.values()))
        self._warnings.warn(kind, subject, **fields)

    def sweep(self) -> None:
        """Log the suppressed lines that are due."""
        self._warnings.sweep()

    def _warn_command(self, name: bytes) -> None:
        command = name.decode().upper()
        if command not in _PROBES:
            self._warnings.warn("unsupported command", command, command=command)

    def _warn_script(self, **fields: bytes) -> None:
        texts = {name: value.decode(errors="replace") for name, value in fields.items()}
        self._warnings.warn("unsupported script", " ".join(texts.values()), **texts)


def _first_key(command: object) -> bytes:
    """Return the first key of an argument list, an operation or a query, or b"" if it has none."""
    if isinstance(command, list):
        argv: list[bytes] = command.head if isinstance(command, Oversized) else command
        try:
            specs = find(argv).key_specs
        except CommandError:
            return b""
        # An incomplete argument list is enough, unlike for `Command.keys`.
        if not specs or specs[0].keyword:
            return b""
        words = argv[specs[0].index :]
        if specs[0].counted:
            words = words[1:] if words and words[0].strip(b"0") else []
        return words[0] if words else b""
    if isinstance(command, LoggedQuery):
        command = command.query
    names: tuple[bytes, ...] = getattr(command, "names", None) or (getattr(command, "name", b""),)
    return names[0][1:]  # without the database byte
