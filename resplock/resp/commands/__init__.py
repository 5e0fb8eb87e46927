"""The command table: all command declarations, by name.

Pure. `find` and `Command.bind` turn a client's argv into an Operation, a Query or a LocalCall. Each
`*_commands` module declares one family of commands, and `collection_arguments` has the definitions shared by
the collection commands. README.md in this folder explains how to add a command or an option.
"""

from collections.abc import Iterator
from dataclasses import replace

from resplock.errors import CommandError
from resplock.redis.unsupported import explanation
from resplock.resp.binder import BoundCommand
from resplock.resp.command import Command, Group, Route
from resplock.resp.commands import (
    acl_commands,
    blocking_pop_commands,
    client_commands,
    cluster_commands,
    connection_commands,
    diagnostic_commands,
    hash_commands,
    keyspace_commands,
    list_commands,
    lock_commands,
    pubsub_commands,
    raft_commands,
    script_commands,
    sentinel_commands,
    server_commands,
    set_commands,
    sorted_set_commands,
    sorting_commands,
    string_commands,
    transaction_commands,
)
from resplock.resp.flags import Flag
from resplock.resp.local_call import LocalCall
from resplock.resp.quoting import QUOTED_BYTES_MAX, verbatim
from resplock.resp.suggestions import Suggestions

__all__ = [
    "COMMANDS",
    "BoundCommand",
    "LocalCall",
    "Command",
    "Flag",
    "Group",
    "Route",
    "find",
    "find_by_full_name",
]

_MODULES = (
    lock_commands,
    string_commands,
    hash_commands,
    set_commands,
    sorted_set_commands,
    list_commands,
    blocking_pop_commands,
    sorting_commands,
    keyspace_commands,
    script_commands,
    transaction_commands,
    connection_commands,
    client_commands,
    acl_commands,
    server_commands,
    diagnostic_commands,
    raft_commands,
    cluster_commands,
    sentinel_commands,
    pubsub_commands,
)


def _with_subcommands(declared: list[Command]) -> Iterator[Command]:
    """Yield the top-level commands, with each subcommand attached to its container."""
    by_container: dict[str, list[Command]] = {}
    for command in declared:
        container, _, subcommand = command.name.partition(" ")
        if subcommand:
            by_container.setdefault(container, []).append(command)
    for command in declared:
        if command.name in by_container:
            yield replace(command, subcommands=tuple(by_container[command.name]))
        elif " " not in command.name:
            yield command


COMMANDS: dict[bytes, Command] = {
    command.name.encode(): command
    for command in _with_subcommands([each for module in _MODULES for each in module.COMMANDS])
}
"""The top-level commands, by upper-case name. Subcommands are in their container's `children`."""


def find(argv: list[bytes]) -> Command:
    """Return the command or subcommand that `argv` invokes. `argv` must not be empty.

    Raises CommandError with Redis's message if the name is unknown. For an unsupported Redis command, the
    message also gives the reason (see `resplock.redis.unsupported`).
    """
    # Most clients send upper-case names, which avoids the second lookup.
    command = COMMANDS.get(argv[0]) or COMMANDS.get(argv[0].upper())
    if command is None:
        raise _unknown_command(argv)
    if command.children:
        return _find_subcommand(command, argv)
    return command


def _find_subcommand(container: Command, argv: list[bytes]) -> Command:
    if len(argv) == 1:
        if container.bare:
            return container
        raise container.wrong_arity()
    command = container.children.get(argv[1]) or container.children.get(argv[1].upper())
    if command is None:
        reason = explanation(argv[0], argv[1])
        text = f"unknown subcommand '{verbatim(argv[1])}'. Try {container.name} HELP."
        raise CommandError(f"{text} {reason}" if reason else text)
    return command


_SUGGESTIONS = Suggestions(COMMANDS)


def _unknown_command(argv: list[bytes]) -> CommandError:
    # Quote the arguments as Redis does: as C strings, and only until QUOTED_BYTES_MAX bytes are used.
    arguments = b""
    for word in argv[1:]:
        left = QUOTED_BYTES_MAX - len(arguments)
        if left <= 0:
            break
        arguments += b"'%b' " % word[:left].partition(b"\0")[0]
    name, shown = verbatim(argv[0]), verbatim(arguments, len(arguments))
    hint = explanation(argv[0]) or _SUGGESTIONS.hint(argv[0])
    return CommandError(f"unknown command '{name}', with args beginning with: {shown}{hint}")


def find_by_full_name(full_name: bytes) -> Command | None:
    """Look up a command by its COMMAND name, such as `client|id`, ignoring case. Return None if unknown."""
    name, bar, subcommand = full_name.upper().partition(b"|")
    command = COMMANDS.get(name)
    if command is None or not bar:
        return command
    return command.children.get(subcommand)
