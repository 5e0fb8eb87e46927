"""The command catalog for ACL rules, and the keys and channels that a command accesses. Pure."""

from typing import Final

from resplock.acl.catalog import AclCommand, Catalog
from resplock.acl.permissions import ChannelAccess, KeyAccess
from resplock.errors import CommandError
from resplock.redis.data_types import GRAMMARS as OF_DATA_TYPES
from resplock.redis.strings import GRAMMARS as OF_STRINGS
from resplock.redis.unsupported import UNSUPPORTED_GROUPS
from resplock.resp.command import Command
from resplock.resp.commands import COMMANDS
from resplock.resp.flags import Flag
from resplock.resp.introspection import keys_with_flags

_SUBSCRIBE_COMMANDS: Final = {"SUBSCRIBE": False, "SSUBSCRIBE": False, "PSUBSCRIBE": True}
"""Maps each subscribe command to whether its arguments are patterns."""
_PUBLISH_COMMANDS: Final = ("PUBLISH", "SPUBLISH")


_ACL_ONLY_COMMANDS: Final = """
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

Adding them to `UNSUPPORTED_GROUPS` instead would change the errors that scripts get during `apply`.
"""


def _catalog_entry(command: Command, parent: Command | None = None) -> AclCommand:
    categories = set(command.acl_categories)
    if parent is not None:
        categories.update(parent.acl_categories)
    return AclCommand(
        command.full_name,
        frozenset(categories),
        parent.full_name if parent is not None else "",
        # As in Redis, which treats DEBUG's subcommands as plain arguments.
        bool(command.subcommands) and command.name != "DEBUG",
        Flag.NO_AUTH in command.flags,
    )


def _build_catalog() -> Catalog:
    found = {name: AclCommand(name, frozenset()) for name in _ACL_ONLY_COMMANDS.split()} | {
        name.lower().replace(" ", "|"): AclCommand(name.lower().replace(" ", "|"), frozenset())
        for kind in UNSUPPORTED_GROUPS
        for name in kind.names
    }
    for command in COMMANDS.values():
        found[command.full_name] = _catalog_entry(command)
        for sub in command.subcommands:
            found[sub.full_name] = _catalog_entry(sub, command)
    return found


COMMAND_CATALOG: Final[Catalog] = _build_catalog()
SCRIPT_CALLABLE_COMMANDS: Final = [
    COMMAND_CATALOG[name.decode().lower()] for name in {**OF_STRINGS, **OF_DATA_TYPES}
]
"""The commands that `Selector.script_commands` may list. See also `KEYLESS_IN_SCRIPTS`."""


def accessed_keys(command: Command, argv: list[bytes]) -> list[KeyAccess]:
    """Return the keys that a command reads or writes. An invalid command has none; it is rejected anyway."""
    if not command.key_specs:
        return []
    try:
        found = keys_with_flags(command, argv)
    except CommandError:
        return []
    return [
        KeyAccess(key, "access" in uses, not {"insert", "update", "delete"}.isdisjoint(uses))
        for key, uses in found
    ]


def accessed_channels(command: Command, argv: list[bytes]) -> list[ChannelAccess]:
    """Return the channels that a command publishes or subscribes to."""
    if command.name in _PUBLISH_COMMANDS:
        return [ChannelAccess(argv[1])]
    if command.name in _SUBSCRIBE_COMMANDS:
        return [ChannelAccess(name, _SUBSCRIBE_COMMANDS[command.name]) for name in argv[1:]]
    return []
