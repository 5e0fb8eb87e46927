"""The command catalog for ACL rules, and the keys and channels that a command accesses. Pure."""

from __future__ import annotations

from typing import Final

from resplock.acl.catalogue import Catalogue, Subject
from resplock.acl.permissions import ChannelUse, KeyUse
from resplock.errors import CommandError
from resplock.redis.data_types import GRAMMARS as OF_DATA_TYPES
from resplock.redis.strings import GRAMMARS as OF_STRINGS
from resplock.redis.unsupported import KINDS
from resplock.resp.command import Command
from resplock.resp.commands import COMMANDS
from resplock.resp.flags import Flag
from resplock.resp.introspection import uses_of_keys

_SUBSCRIBES: Final = {"SUBSCRIBE": False, "SSUBSCRIBE": False, "PSUBSCRIBE": True}
"""Maps each subscribe command to whether its arguments are patterns."""
_PUBLISHES: Final = ("PUBLISH", "SPUBLISH")


_ONLY_IN_RULES: Final = """
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext
    arop arring arscan arseek arset
    client|caching client|import-source
    cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations cluster|migrateslots
    cluster|migration cluster|slot-stats cluster|syncslots clusterscan
    commandlog commandlog|get commandlog|help commandlog|len commandlog|reset
    digest increx latency|graph lolwut msetex script|show trimslots
    hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop
    sentinel|config sentinel|debug sentinel|failover sentinel|flushconfig sentinel|get-primary-addr-by-name
    sentinel|info-cache sentinel|is-master-down-by-addr sentinel|is-primary-down-by-addr sentinel|monitor
    sentinel|pending-scripts sentinel|primaries sentinel|primary sentinel|remove sentinel|reset sentinel|set
    sentinel|simulate-failure
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim
    xcfgset xidmprecord xnack
    xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|help xgroup|setid
    xinfo|consumers xinfo|groups xinfo|help xinfo|stream
"""
"""Commands of Redis 8.8, Valkey 9.1 and their Sentinels that resplock lacks but ACL rules may name.

Adding them to `KINDS` instead would change the errors that scripts get during `apply`.
"""


def _subject(command: Command, parent: Command | None = None) -> Subject:
    categories = set(command.acl_categories)
    if parent is not None:
        categories.update(parent.acl_categories)
    return Subject(
        command.full_name,
        frozenset(categories),
        parent.full_name if parent is not None else "",
        # As in Redis, which treats DEBUG's subcommands as plain arguments.
        bool(command.subcommands) and command.name != "DEBUG",
        Flag.NO_AUTH in command.flags,
    )


def _catalogue() -> Catalogue:
    found = {name: Subject(name, frozenset()) for name in _ONLY_IN_RULES.split()} | {
        name.lower().replace(" ", "|"): Subject(name.lower().replace(" ", "|"), frozenset())
        for kind in KINDS
        for name in kind.names
    }
    for command in COMMANDS.values():
        found[command.full_name] = _subject(command)
        for sub in command.subcommands:
            found[sub.full_name] = _subject(sub, command)
    return found


CATALOGUE: Final[Catalogue] = _catalogue()
IN_SCRIPTS: Final = [CATALOGUE[name.decode().lower()] for name in {**OF_STRINGS, **OF_DATA_TYPES}]
"""The commands that `Selector.in_scripts` may list. See also `KEYLESS_IN_SCRIPTS`."""


def keys_of(command: Command, argv: list[bytes]) -> list[KeyUse]:
    """Return the keys that a command reads or writes. An invalid command has none; it is rejected anyway."""
    if not command.key_specs:
        return []
    try:
        found = uses_of_keys(command, argv)
    except CommandError:
        return []
    return [
        KeyUse(key, "access" in uses, not {"insert", "update", "delete"}.isdisjoint(uses))
        for key, uses in found
    ]


def channels_of(command: Command, argv: list[bytes]) -> list[ChannelUse]:
    """Return the channels that a command publishes or subscribes to."""
    if command.name in _PUBLISHES:
        return [ChannelUse(argv[1])]
    if command.name in _SUBSCRIBES:
        return [ChannelUse(name, _SUBSCRIBES[command.name]) for name in argv[1:]]
    return []
