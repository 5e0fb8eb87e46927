"""Implement COMMAND, its subcommands and the HELP commands from the command table.

Pure. `answer` is the entry point. The replies follow Redis 7 because clients parse them: redis-cli takes its
hints from COMMAND DOCS, and cluster clients take key positions from COMMAND.

Each command's description is built and encoded only once, because a single request can ask for it a thousand
times.
"""

from collections.abc import Callable
from functools import cache
from textwrap import wrap
from typing import Any

import msgspec

from resplock import glob
from resplock.errors import CommandError
from resplock.resp.arguments import (
    Argument,
    Block,
    Decimal,
    Integer,
    Key,
    OneOf,
    Pattern,
    PureToken,
    syntax,
)
from resplock.resp.binder import Call
from resplock.resp.command import Command
from resplock.resp.commands import COMMANDS, find, look_up
from resplock.resp.flags import Flag
from resplock.resp.keys import KeySpec
from resplock.resp.values import Constant, Members, Simple


def answer(call: Call) -> Any:
    """Return the reply to COMMAND, a COMMAND subcommand or a HELP command, as a value for `replies.encode`.

    Raises CommandError, or KeyError if the command is not in `ANSWERS`.
    """
    return ANSWERS[call.command.name](call)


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
        Members(command.tips),
        Members(tuple(_key_spec(spec, command) for spec in specs)),
        [command_info(sub) for sub in command.subcommands]
        or Members(()),  # Redis sends an empty set
    ]


def _simple_set(words: Any) -> Members:
    return Members(tuple(Simple(str(word)) for word in words))


def _fixed_keys(specs: tuple[KeySpec, ...]) -> tuple[int, int, int]:
    """Return (first key, last key, step) for the keys at fixed positions, or zeros if there are none."""
    fixed = [spec for spec in specs if not spec.keyword and not spec.counted]
    if not fixed:
        return 0, 0, 0
    last = fixed[-1]
    return fixed[0].index, last.last_key if last.many else last.index + last.more, last.step


def _key_spec(spec: KeySpec, command: Command) -> dict[str, Any]:
    if spec.keyword:
        begin = {"keyword": spec.keyword, "startfrom": spec.index}
    else:
        begin = {"index": spec.index}
    if spec.counted:
        found = {"keynumidx": 0, "firstkey": 1, "keystep": spec.step}
    else:
        found = {
            "lastkey": spec.last_key if spec.many else spec.more,
            "keystep": spec.step,
            "limit": 0,
        }
    return {
        "flags": _key_flags(command, spec),
        "begin_search": {"type": "keyword" if spec.keyword else "index", "spec": begin},
        "find_keys": {"type": "keynum" if spec.counted else "range", "spec": found},
    }


def key_uses(command: Command, spec: KeySpec) -> tuple[str, ...]:
    """Return the Redis key flags (RO, RW, access, update and so on) of a key specification."""
    reads = Flag.READONLY in command.flags
    implied = ("RO", "access") if reads else ("RW", "access", "update")
    return tuple((spec.does or command.key_flags).split()) or implied


def _key_flags(command: Command, spec: KeySpec) -> Members:
    return _simple_set(key_uses(command, spec))


def uses_of_keys(command: Command, argv: list[bytes]) -> list[tuple[bytes, tuple[str, ...]]]:
    """Return each key in `argv` with its Redis key flags. Raises CommandError."""
    found = command.keys_with_specs(argv)
    if "variable_flags" in command.key_flags:  # SET reads its key only with the GET option
        reads = b"GET" in (word.upper() for word in argv[3:])
        uses = ("RW", "access", "update") if reads else ("OW", "update")
        return [(key, uses) for key, _ in found]
    return [(key, key_uses(command, spec)) for key, spec in found]


def all_info() -> list[Constant]:
    """Return the reply to COMMAND."""
    return [command_info(command) for command in COMMANDS.values()]


def info(names: tuple[bytes, ...]) -> list[Constant | None]:
    """Return the reply to COMMAND INFO, with None for each unknown name."""
    if not names:
        return [*all_info()]
    found = map(look_up, names)
    return [command_info(command) if command else None for command in found]


# --- COMMAND DOCS --------------------------------------------------------------------------------


def docs(names: tuple[bytes, ...]) -> dict[str, Constant]:
    """Return the reply to COMMAND DOCS, omitting unknown names."""
    found = map(look_up, names) if names else COMMANDS.values()
    return {command.full_name: command_docs(command) for command in found if command}


@cache
def command_docs(command: Command) -> Constant:
    """Return a command's entry in the COMMAND DOCS reply."""
    return Constant(_command_docs(command))


def _command_docs(command: Command) -> dict[str, Any]:
    shown: dict[str, Any] = {
        "summary": command.summary,
        "since": command.since,
        "group": str(command.group),
        "complexity": command.complexity,
    }
    if command.arguments:
        shown["arguments"] = [
            each
            for argument, spec_index in zip(
                command.arguments, command.key_spec_indexes, strict=True
            )
            for each in _argument_docs(argument, spec_index)
        ]
    if command.subcommands:
        shown["subcommands"] = {sub.full_name: command_docs(sub) for sub in command.subcommands}
    return shown


def _docs_of_all(arguments: tuple[Argument, ...], spec_index: int | None) -> list[dict[str, Any]]:
    return [shown for argument in arguments for shown in _argument_docs(argument, spec_index)]


def _argument_docs(argument: Argument, spec_index: int | None) -> list[dict[str, Any]]:
    """Describe an argument in the format of COMMAND DOCS.

    That format has no counted lists, so such a list becomes an integer followed by the items.

    spec_index: the index of the key specification that covers the argument's keys, if it has any.
    """
    if not argument.counted:
        return [_flagged(argument, _typed(argument, spec_index))]
    items = _typed(argument, spec_index)
    number = {"name": argument.counted.name, "type": "integer"}
    inner = items.pop("arguments", None)
    items["flags"] = _simple_set(("multiple",))
    if inner:
        items["arguments"] = inner
    if not argument.token:
        return [number, items]
    block = {"name": argument.name, "type": "block"}
    return [_flagged(argument, block | {"arguments": [number, items]})]


def _typed(argument: Argument, spec_index: int | None) -> dict[str, Any]:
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
            parts = _docs_of_all(argument.arguments, spec_index)
            return {"name": name, "type": "oneof", "arguments": parts}
        case Block():
            parts = _docs_of_all(argument.arguments, spec_index)
            return {"name": name, "type": "block", "arguments": parts}
        case _:
            return {"name": name, "type": "string"}


def _flagged(argument: Argument, shown: dict[str, Any]) -> dict[str, Any]:
    """Add the argument's token and flags to its description, in Redis's field order."""
    inner = shown.pop("arguments", None)
    if argument.token:
        shown["token"] = argument.token
    flags = []
    if argument.optional:
        flags.append("optional")
    if argument.multiple:
        flags.append("multiple")
        if argument.token and isinstance(argument, OneOf):
            flags.append("multiple_token")
    if flags:
        shown["flags"] = _simple_set(flags)
    if inner:
        shown["arguments"] = inner
    return shown


# --- COMMAND LIST, GETKEYS, HELP -----------------------------------------------------------------


def names(category: bytes | None = None, pattern: bytes | None = None) -> list[str]:
    """Return the reply to COMMAND LIST, optionally filtered by ACL category or glob pattern."""
    commands = [each for command in COMMANDS.values() for each in command.walk()]
    if category is not None:
        wanted = category.decode("latin-1").lower()
        commands = [each for each in commands if wanted in each.acl_categories]
    if pattern is not None:
        matches = glob.compile(pattern.lower())
        commands = [each for each in commands if matches(each.full_name.encode())]
    return [each.full_name for each in commands]


def categories() -> list[str]:
    """Return all ACL categories in use."""
    commands = [each for command in COMMANDS.values() for each in command.walk()]
    return list(dict.fromkeys(name for each in commands for name in each.acl_categories))


def _list(call: Call) -> list[str]:
    values = call.values
    if values["module"] is not None:
        return []  # resplock has no modules
    return names(values["aclcat"], values["pattern"])


def keys(argv: list[bytes]) -> list[bytes]:
    """Return the reply to COMMAND GETKEYS for `argv`. Raises CommandError with Redis's message."""
    return [key for key, _ in _keys(argv)[1]]


def keys_and_flags(argv: list[bytes]) -> list[list[Any]]:
    """Return the reply to COMMAND GETKEYSANDFLAGS for `argv`. Raises CommandError like `keys`."""
    command, found = _keys(argv)
    return [[key, _simple_set(uses)] for key, uses in uses_of_keys(command, argv)] if found else []


def _keys(argv: list[bytes]) -> tuple[Command, list[tuple[bytes, KeySpec]]]:
    try:
        command = find(argv)
    except CommandError:
        raise CommandError("Invalid command specified") from None
    if not command.key_specs:
        raise CommandError("The command has no key arguments")
    given = len(argv)
    if given < command.least_words or (command.arity > 0 and given != command.arity):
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


def help_of(container: Command) -> list[Simple]:
    """Return the reply to a container command's HELP, such as CLIENT HELP."""
    lines = [f"{container.name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    if container.bare:
        lines += ["(no subcommand)", f"    {container.summary}"]
    for sub in container.subcommands:
        lines += _help_lines(sub, sub.syntax.removeprefix(container.name + " "))
    return [Simple(line) for line in lines]


def lock_help() -> list[Simple]:
    """Return the reply to LOCK.HELP."""
    lines = ["LOCK.<command> [<arg> [value] [opt] ...]. Commands are:"]
    for command in COMMANDS.values():
        if command.name.startswith("LOCK."):
            lines += _help_lines(command, command.syntax.removeprefix("LOCK."))
    return [Simple(line) for line in lines]


def _help_lines(command: Command, usage: str) -> list[str]:
    lines = [usage, f"    {command.summary}"]
    for argument in command.arguments:
        if argument.optional and argument.summary:
            shown = msgspec.structs.replace(argument, optional=False, multiple=False)
            lines.append(f"    * {syntax(shown)}")
            lines += wrap(argument.summary, 80, initial_indent="      ", subsequent_indent="      ")
    return lines


def _help(call: Call) -> list[Simple]:
    container = call.command.name.removesuffix(" HELP").encode()
    return help_of(COMMANDS[container])


ANSWERS: dict[str, Callable[[Call], Any]] = {
    "COMMAND": lambda _call: all_info(),
    "COMMAND COUNT": lambda _call: len(COMMANDS),
    "COMMAND DOCS": lambda call: docs(call.values["names"]),
    "COMMAND GETKEYS": lambda call: keys(call.argv[2:]),
    "COMMAND GETKEYSANDFLAGS": lambda call: keys_and_flags(call.argv[2:]),
    "COMMAND INFO": lambda call: info(call.values["names"]),
    "COMMAND LIST": _list,
    "LOCK.HELP": lambda _call: lock_help(),
    **{f"{name.decode()} HELP": _help for name, command in COMMANDS.items() if command.subcommands},
}
"""The handlers for `answer`, by command name."""
