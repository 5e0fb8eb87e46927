"""Implement COMMAND, its subcommands and the HELP commands from the command table.

Pure. `handle` is the entry point. The replies follow Redis 7 because clients parse them: redis-cli takes its
hints from COMMAND DOCS, and cluster clients take key positions from COMMAND.

Each command's description is built and encoded only once, because a single request can ask for it a thousand
times.
"""

from collections.abc import Callable
from functools import cache
from textwrap import wrap
from typing import Any

import msgspec

from resplock.errors import CommandError
from resplock.keys import glob
from resplock.resp.arguments import (
    Argument,
    Block,
    Decimal,
    Integer,
    Key,
    OneOf,
    Pattern,
    PureToken,
    format_syntax,
)
from resplock.resp.command import Command
from resplock.resp.commands import COMMANDS, find, find_by_full_name
from resplock.resp.flags import Flag
from resplock.resp.keys import KeySpec
from resplock.resp.local_call import LocalCall
from resplock.resp.values import Constant, RespSet, SimpleString


def handle(call: LocalCall) -> Any:
    """Return the reply to COMMAND, a COMMAND subcommand or a HELP command, as a value for `replies.encode`.

    Raises CommandError, or KeyError if the command is not in `HANDLERS`.
    """
    return HANDLERS[call.command.name](call)


# --- COMMAND -------------------------------------------------------------------------------------


@cache
def command_info(command: Command) -> Constant:
    """Return a command's entry in the COMMAND reply."""
    return Constant(_command_info(command))


def _command_info(command: Command) -> list[Any]:
    specs = command.key_specs
    first, last, step = _fixed_keys(specs)
    return [
        command.full_name,
        command.arity,
        _simple_set(command.all_flags),
        first,
        last,
        step,
        _simple_set("@" + category for category in command.acl_categories),
        RespSet(command.tips),
        RespSet(tuple(_key_spec(spec, command) for spec in specs)),
        [command_info(sub) for sub in command.subcommands]
        or RespSet(()),  # Redis sends an empty set
    ]


def _simple_set(words: Any) -> RespSet:
    return RespSet(tuple(SimpleString(str(word)) for word in words))


def _fixed_keys(specs: tuple[KeySpec, ...]) -> tuple[int, int, int]:
    """Return (first key, last key, step) for the keys at fixed positions, or zeros if there are none."""
    fixed = [spec for spec in specs if not spec.keyword and not spec.counted]
    if not fixed:
        return 0, 0, 0
    last = fixed[-1]
    return fixed[0].index, last.last_key if last.variadic else last.index + last.more, last.step


def _key_spec(spec: KeySpec, command: Command) -> dict[str, Any]:
    if spec.keyword:
        begin = {"keyword": spec.keyword, "startfrom": spec.index}
    else:
        begin = {"index": spec.index}
    if spec.counted:
        found = {"keynumidx": 0, "firstkey": 1, "keystep": spec.step}
    else:
        found = {
            "lastkey": spec.last_key if spec.variadic else spec.more,
            "keystep": spec.step,
            "limit": 0,
        }
    return {
        "flags": _key_flags(command, spec),
        "begin_search": {"type": "keyword" if spec.keyword else "index", "spec": begin},
        "find_keys": {"type": "keynum" if spec.counted else "range", "spec": found},
    }


def key_flags_of(command: Command, spec: KeySpec) -> tuple[str, ...]:
    """Return the Redis key flags (RO, RW, access, update and so on) of a key specification."""
    reads = Flag.READONLY in command.flags
    implied = ("RO", "access") if reads else ("RW", "access", "update")
    return tuple((spec.key_flags or command.key_flags).split()) or implied


def _key_flags(command: Command, spec: KeySpec) -> RespSet:
    return _simple_set(key_flags_of(command, spec))


def keys_with_flags(command: Command, argv: list[bytes]) -> list[tuple[bytes, tuple[str, ...]]]:
    """Return each key in `argv` with its Redis key flags. Raises CommandError."""
    found = command.keys_with_specs(argv)
    if "variable_flags" in command.key_flags:  # SET reads its key only with the GET option
        reads = b"GET" in (word.upper() for word in argv[3:])
        uses = ("RW", "access", "update") if reads else ("OW", "update")
        return [(key, uses) for key, _ in found]
    return [(key, key_flags_of(command, spec)) for key, spec in found]


def command_reply() -> list[Constant]:
    """Return the reply to COMMAND."""
    return [command_info(command) for command in COMMANDS.values()]


def command_info_reply(names: tuple[bytes, ...]) -> list[Constant | None]:
    """Return the reply to COMMAND INFO, with None for each unknown name."""
    if not names:
        return [*command_reply()]
    found = map(find_by_full_name, names)
    return [command_info(command) if command else None for command in found]


# --- COMMAND DOCS --------------------------------------------------------------------------------


def command_docs_reply(names: tuple[bytes, ...]) -> dict[str, Constant]:
    """Return the reply to COMMAND DOCS, omitting unknown names."""
    found = map(find_by_full_name, names) if names else COMMANDS.values()
    return {command.full_name: command_docs(command) for command in found if command}


@cache
def command_docs(command: Command) -> Constant:
    """Return a command's entry in the COMMAND DOCS reply."""
    return Constant(_command_docs(command))


def _command_docs(command: Command) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "summary": command.summary,
        "since": command.since,
        "group": str(command.group),
        "complexity": command.complexity,
    }
    if command.arguments:
        entry["arguments"] = [
            each
            for argument, spec_index in zip(
                command.arguments, command.key_spec_indexes, strict=True
            )
            for each in _argument_docs(argument, spec_index)
        ]
    if command.subcommands:
        entry["subcommands"] = {sub.full_name: command_docs(sub) for sub in command.subcommands}
    return entry


def _all_argument_docs(
    arguments: tuple[Argument, ...], spec_index: int | None
) -> list[dict[str, Any]]:
    return [entry for argument in arguments for entry in _argument_docs(argument, spec_index)]


def _argument_docs(argument: Argument, spec_index: int | None) -> list[dict[str, Any]]:
    """Describe an argument in the format of COMMAND DOCS.

    That format has no counted lists, so such a list becomes an integer followed by the items.

    spec_index: the index of the key specification that covers the argument's keys, if it has any.
    """
    if not argument.counted:
        return [_with_token_and_flags(argument, _type_docs(argument, spec_index))]
    items = _type_docs(argument, spec_index)
    number = {"name": argument.counted.name, "type": "integer"}
    # Reinsert `arguments` after `flags`, to keep Redis's field order.
    inner = items.pop("arguments", None)
    items["flags"] = _simple_set(("multiple",))
    if inner:
        items["arguments"] = inner
    if not argument.token:
        return [number, items]
    block = {"name": argument.name, "type": "block"}
    return [_with_token_and_flags(argument, block | {"arguments": [number, items]})]


def _type_docs(argument: Argument, spec_index: int | None) -> dict[str, Any]:
    name = argument.name
    match argument:
        case Key():
            assert spec_index is not None, f"{name} has no key specification"
            return {"name": name, "type": "key", "key_spec_index": spec_index}
        case Pattern():
            return {"name": name, "type": "pattern"}
        case Integer(unix_time=True):
            return {"name": name, "type": "unix-time"}
        case Integer():
            return {"name": name, "type": "integer"}
        case Decimal():
            return {"name": name, "type": "double"}
        case PureToken():
            return {"name": name, "type": "pure-token"}
        case OneOf():
            parts = _all_argument_docs(argument.arguments, spec_index)
            return {"name": name, "type": "oneof", "arguments": parts}
        case Block():
            parts = _all_argument_docs(argument.arguments, spec_index)
            return {"name": name, "type": "block", "arguments": parts}
        case _:
            return {"name": name, "type": "string"}


def _with_token_and_flags(argument: Argument, entry: dict[str, Any]) -> dict[str, Any]:
    """Add the argument's token and flags to its description, in Redis's field order."""
    inner = entry.pop("arguments", None)
    if argument.token:
        entry["token"] = argument.token
    flags = []
    if argument.optional:
        flags.append("optional")
    if argument.multiple:
        flags.append("multiple")
        if argument.token and isinstance(argument, OneOf):
            flags.append("multiple_token")
    if flags:
        entry["flags"] = _simple_set(flags)
    if inner:
        entry["arguments"] = inner
    return entry


# --- COMMAND LIST, GETKEYS, HELP -----------------------------------------------------------------


def command_names(category: bytes | None = None, pattern: bytes | None = None) -> list[str]:
    """Return the reply to COMMAND LIST, optionally filtered by ACL category or glob pattern."""
    commands = [each for command in COMMANDS.values() for each in command.walk()]
    if category is not None:
        wanted = category.decode("latin-1").lower()
        commands = [each for each in commands if wanted in each.acl_categories]
    if pattern is not None:
        matches = glob.compile(pattern.lower())
        commands = [each for each in commands if matches(each.full_name.encode())]
    return [each.full_name for each in commands]


def acl_categories() -> list[str]:
    """Return all ACL categories in use."""
    commands = [each for command in COMMANDS.values() for each in command.walk()]
    return list(dict.fromkeys(name for each in commands for name in each.acl_categories))


def _handle_list(call: LocalCall) -> list[str]:
    values = call.values
    if values["module"] is not None:
        return []  # resplock has no modules
    return command_names(values["aclcat"], values["pattern"])


def getkeys_reply(argv: list[bytes]) -> list[bytes]:
    """Return the reply to COMMAND GETKEYS for `argv`. Raises CommandError with Redis's message."""
    return [key for key, _ in _find_keys(argv)[1]]


def getkeysandflags_reply(argv: list[bytes]) -> list[list[Any]]:
    """Return the reply to COMMAND GETKEYSANDFLAGS for `argv`. Raises CommandError like `getkeys_reply`."""
    command, found = _find_keys(argv)
    return (
        [[key, _simple_set(uses)] for key, uses in keys_with_flags(command, argv)] if found else []
    )


def _find_keys(argv: list[bytes]) -> tuple[Command, list[tuple[bytes, KeySpec]]]:
    try:
        command = find(argv)
    except CommandError:
        raise CommandError("Invalid command specified") from None
    if not command.key_specs:
        raise CommandError("The command has no key arguments")
    given = len(argv)
    if given < command.min_argc or (command.arity > 0 and given != command.arity):
        raise CommandError("Invalid number of arguments specified for command")
    try:
        found = command.keys_with_specs(argv)
    except CommandError:
        if Flag.NO_MANDATORY_KEYS in command.flags:
            return command, []  # even if the number of keys is invalid
        raise
    if not found:
        raise CommandError("The command has no key arguments")
    return command, found


def container_help(container: Command) -> list[SimpleString]:
    """Return the reply to a container command's HELP, such as CLIENT HELP."""
    lines = [f"{container.name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    if container.bare:
        lines += ["(no subcommand)", f"    {container.summary}"]
    for sub in container.subcommands:
        lines += _help_lines(sub, sub.syntax.removeprefix(container.name + " "))
    return [SimpleString(line) for line in lines]


def lock_help() -> list[SimpleString]:
    """Return the reply to LOCK.HELP."""
    lines = ["LOCK.<command> [<arg> [value] [opt] ...]. Commands are:"]
    for command in COMMANDS.values():
        if command.name.startswith("LOCK."):
            lines += _help_lines(command, command.syntax.removeprefix("LOCK."))
    return [SimpleString(line) for line in lines]


def _help_lines(command: Command, usage: str) -> list[str]:
    lines = [usage, f"    {command.summary}"]
    for argument in command.arguments:
        if argument.optional and argument.summary:
            entry = msgspec.structs.replace(argument, optional=False, multiple=False)
            lines.append(f"    * {format_syntax(entry)}")
            lines += wrap(argument.summary, 80, initial_indent="      ", subsequent_indent="      ")
    return lines


def _handle_help(call: LocalCall) -> list[SimpleString]:
    container = call.command.name.removesuffix(" HELP").encode()
    return container_help(COMMANDS[container])


HANDLERS: dict[str, Callable[[LocalCall], Any]] = {
    "COMMAND": lambda _call: command_reply(),
    "COMMAND COUNT": lambda _call: len(COMMANDS),
    "COMMAND DOCS": lambda call: command_docs_reply(call.values["names"]),
    "COMMAND GETKEYS": lambda call: getkeys_reply(call.argv[2:]),
    "COMMAND GETKEYSANDFLAGS": lambda call: getkeysandflags_reply(call.argv[2:]),
    "COMMAND INFO": lambda call: command_info_reply(call.values["names"]),
    "COMMAND LIST": _handle_list,
    "LOCK.HELP": lambda _call: lock_help(),
    **{
        f"{name.decode()} HELP": _handle_help
        for name, command in COMMANDS.items()
        if command.subcommands
    },
}
"""The handlers for `handle`, by command name."""
