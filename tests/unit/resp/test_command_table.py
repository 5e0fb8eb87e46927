"""The command table is consistent and complete, and matches Redis for the commands that they share."""

from typing import Any

import msgspec
import pytest

from resplock.operations import BlockingPop, Publish
from resplock.resp import introspection
from resplock.resp.arguments import Argument, Key, PureToken, format_syntax
from resplock.resp.command import Command, Flag, Group, Route
from resplock.resp.commands import COMMANDS
from resplock.resp.error_codes import ERROR_CODES
from resplock.resp.local_call import LocalCall
from resplock.resp.replies import encode
from resplock.resp.reply_schemas import RespType
from tests.framework.behaviors import documented_behaviors
from tests.unit.resp.real_redis import RealRedis, parsed

EVERY = [command for top in COMMANDS.values() for command in top.walk()]
CALLABLE = [command for command in EVERY if not command.subcommands or command.bare]

every = pytest.mark.parametrize("command", EVERY, ids=lambda command: command.full_name)
each_callable = pytest.mark.parametrize("command", CALLABLE, ids=lambda each: each.full_name)


def flatten(arguments: tuple[Argument, ...]) -> list[Argument]:
    return [each for one in arguments for each in (one, *flatten(one.parts))]


def test_command_names_are_upper_case_and_unique() -> None:
    assert all(name == command.name.encode() for name, command in COMMANDS.items())
    assert all(name == name.upper() for name in COMMANDS)
    names = [command.full_name for command in EVERY]
    assert len(set(names)) == len(names)


@every
def test_descriptions_are_formatted_as_sentences(command: Command) -> None:
    arguments = flatten(command.arguments)
    texts = [
        command.summary,
        *command.details,
        *(argument.summary for argument in arguments),
        *(reply.description for reply in command.replies),
        *(field.summary for reply in command.replies for field in reply.fields),
    ]
    for text in filter(None, texts):
        assert text == text.strip()
        assert text.endswith((".", "`", "1", "?")), text
        assert text[0].isupper() or text[0] in "`1", text


@every
def test_argument_declarations_are_well_formed(command: Command) -> None:
    targets = [
        each.field_name for each in flatten(command.arguments) if not isinstance(each, PureToken)
    ]
    values = [target for target in targets if target not in ("arguments", "new_format", "version")]
    assert len(set(values)) == len(values), "two values with one name"
    for argument in flatten(command.arguments):
        assert argument.token == argument.token.upper()
        assert argument.allowed_values
    optional = [argument.optional for argument in command.arguments]
    if command.name not in ("AUTH", "FUNCTION LOAD", "ZADD"):
        assert optional == sorted(optional), "required arguments come first"


@each_callable
def test_reply_and_error_declarations_are_well_formed(command: Command) -> None:
    names = [reply.name for reply in command.replies]
    assert len(set(names)) == len(names)
    assert names
    for reply in command.replies:
        assert reply.fields == () or reply.kind is RespType.MAP
        assert reply.result_type is None or command.route is not Route.LOCAL
    assert set(command.all_errors) <= set(ERROR_CODES)
    assert command.all_errors[0] == "ERR"


@each_callable
def test_command_flags_match_route(command: Command) -> None:
    wanted = {Route.LOG: {Flag.WRITE}, Route.READ: {Flag.READONLY}, Route.LOCAL: set()}
    if command.group is Group.TRANSACTIONS or command.binds_to is Publish:
        return  # Redis flags these as neither write nor readonly
    if command.group is not Group.SCRIPTING:  # Redis flags scripts as neither
        assert {Flag.WRITE, Flag.READONLY} & set(command.flags) == wanted[command.route]
    # A command that needs the cluster cannot be served while the node is loading.
    assert command.route is Route.LOCAL or not {Flag.LOADING, Flag.STALE} & set(command.flags)


def test_every_error_code_is_declared_by_a_command() -> None:
    """The exceptions depend on settings, and can apply to any command."""
    given = {code for command in CALLABLE for code in command.all_errors}
    assert given | {"DENIED", "NOPERM", "OOM"} == set(ERROR_CODES)


def test_every_operation_field_has_a_declared_argument() -> None:
    for command in CALLABLE:
        if command.binds_to is None or command.grammar is not None:
            continue
        targets = {each.field_name for each in flatten(command.arguments)}
        targets = {"name" if target == "key" else target for target in targets} | {"db"}
        fields = {field.name for field in msgspec.structs.fields(command.binds_to)}
        if command.nested is not None:
            nested = {field.name for field in msgspec.structs.fields(command.nested.struct_type)}
            fields = (fields | nested) - {command.nested.field, *command.nested.always}
        assert fields - targets <= FIELDS_WITHOUT_ARGUMENT.get(command.name, set()), command.name


def test_every_operation_field_has_a_default_or_a_required_argument() -> None:
    """Otherwise the binder, which calls no `default_factory`, would bind `msgspec.NODEFAULT`."""
    for command in CALLABLE:
        if command.binds_to is None or command.grammar is not None:
            continue
        given = {each.field_name for each in command.arguments if not each.optional}
        given = {"name" if target == "key" else target for target in given} | {"db"}
        fields = msgspec.structs.fields(command.binds_to)
        if command.nested is not None:
            fields += msgspec.structs.fields(command.nested.fullest_type)
            if command.nested.always:
                given |= {command.nested.field, *command.nested.always}
        needed = {field.name for field in fields if field.default is msgspec.NODEFAULT}
        assert needed <= given, command.name


FIELDS_WITHOUT_ARGUMENT = {
    "LOCK.ACQUIRE": {"client", "blocking"},  # supplied by the connection
    "LOCK.ENQUEUE": {"client"},
    "LOCK.CANCEL": {"user"},
    "LOCK.KEEPALIVE": {"user"},
    "RANDOMKEY": {"user"},
    "LOCK.GET": {"hides_addresses"},
    "LOCK.LIST": {"user", "hides_addresses"},
    "KEYS": {"user"},
    "SCAN": {"user"},
    "EVAL": {"user"},
    "EXEC": {"steps", "watched", "new_keys_max"},  # queued by the connection
    "LOCK.MACQUIRE": {
        *("client", "blocking"),
        *("metadata", "shared", "limit", "permits", "reentrant", "delay_ms"),
    },
}


@each_callable
def test_option_conflicts_name_existing_options_and_a_reason(command: Command) -> None:
    labels = {each.label for each in flatten(command.arguments)}
    for conflict in command.conflicts:
        assert {conflict.first, conflict.second} <= labels
        assert conflict.reason


def test_documented_behaviors_cover_every_command_once() -> None:
    kept = list(documented_behaviors())
    assert len(set(kept)) == len(kept)
    assert ("LOCK.ACQUIRE", "command", "LOCK.ACQUIRE") in kept
    assert ("LOCK.ACQUIRE", "reply", "held") in kept
    assert ("LOCK.RELEASE", "error", "STALE") in kept
    assert {promise.command for promise in kept} == {command.name for command in CALLABLE}
    assert {promise.kind for promise in kept} == {"command", "reply", "error"}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("LOCK.RELEASE", "LOCK.RELEASE key owner [VERSION version] [REQUEST id]"),
        ("LOCK.MACQUIRE", "LOCK.MACQUIRE n key [key ...] owner [TTL ms] [WAIT ms] [PRIORITY n] "),
        ("LOCK.KEEPALIVE", "LOCK.KEEPALIVE owner [TTL ms] [VERSIONS n key version [key version"),
        ("AUTH", "AUTH [username] password"),
        ("HELLO", "HELLO [protover [AUTH username password] [SETNAME clientname] [ASYNCWAIT]]"),
        ("SHUTDOWN", "SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]"),
        ("INFO", "INFO [section [section ...]]"),
    ],
)
def test_command_has_expected_syntax_line(name: str, expected: str) -> None:
    assert COMMANDS[name.encode()].syntax.startswith(expected)


@every
def test_syntax_line_matches_declared_arguments(command: Command) -> None:
    assert command.syntax == " ".join((command.name, *map(format_syntax, command.arguments)))
    assert command.grammar is None or command.grammar.arity == command.arity


def test_format_syntax_shows_repeated_option() -> None:
    expires = next(each for each in COMMANDS[b"LOCK.LIST"].arguments if each.token == "EXPIRES")
    one = "EXPIRES <BEFORE unix-ms | AFTER unix-ms>"
    assert format_syntax(expires) == f"[{one} [{one} ...]]"


def test_lock_and_raft_groups_match_name_prefixes() -> None:
    for command in EVERY:
        own = command.group in (Group.LOCK, Group.RAFT)
        assert own == command.name.startswith(("LOCK.", "RAFT.")), command.name


def test_local_call_refers_to_its_command() -> None:
    argv = [b"client", b"id"]
    call = COMMANDS[b"CLIENT"].children[b"ID"].bind(argv, 0)
    assert isinstance(call, LocalCall)
    assert repr(call.command) == "<Command CLIENT ID>"


# --- keys ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        (b"LOCK.ACQUIRE k o TTL 5", [b"k"]),
        (b"LOCK.MACQUIRE 2 a b o", [b"a", b"b"]),
        (b"LOCK.KEEPALIVE o", []),
        (b"LOCK.KEEPALIVE o VERSIONS 2 a 1 b 2", [b"a", b"b"]),
        (b"LOCK.KEEPALIVE o ttl 5 versions 1 a 1", [b"a"]),
        (b"LOCK.KEEPALIVE VERSIONS TTL 5 VERSIONS 1 a 1", [b"a"]),
        (b"LOCK.LIST MATCH a", []),
        (b"PING k", []),
        (b"SET k v PX 5", [b"k"]),
        (b"DEL a b c", [b"a", b"b", b"c"]),
        (b"SORT a", [b"a"]),
        (b"SORT a GET STORE LIMIT 0 store STORE b store c ASC", [b"a", b"c"]),
    ],
)
def test_keys_are_extracted_from_arguments(words: bytes, keys: list[bytes]) -> None:
    argv = words.split()
    assert COMMANDS[argv[0]].keys(argv) == keys


def test_arguments_named_as_keys_have_key_type() -> None:
    """Otherwise, the user's permission for the key would not be checked."""
    names = {"key", "key1", "key2", "newkey", "source", "destination"}
    for command in CALLABLE:
        for argument in flatten(command.arguments):
            if argument.name in names and command.route is not Route.LOCAL:
                assert isinstance(argument, Key), command.name


# --- comparison with Redis ------------------------------------------------------------------------

DIFFERENT = {
    "command|getkeys": "Redis 7.0 says 4 words at least, later ones 3",
    "command|getkeysandflags": "the same",
    "zrank": "Redis 7.2 has WITHSCORE",
    "zrevrank": "the same",
}


def in_any_order(info: list[object]) -> list[object]:
    """One element of COMMAND INFO, without its subcommands, with its sets sorted."""
    return [sorted(each) if isinstance(each, list) else each for each in info[:9]]


def as_map(spec: list[Any]) -> dict[Any, Any]:
    """A key specification without Redis's notes."""
    pairs = dict(zip(spec[::2], spec[1::2], strict=True))
    return {**pairs, b"flags": sorted(pairs[b"flags"]), b"notes": None}


def test_shared_commands_match_redis_command_info(real_redis: RealRedis) -> None:
    compared = 0
    for command in EVERY:
        (theirs,) = real_redis.ask("COMMAND", "INFO", command.full_name)
        if theirs is None:
            # Only redis-sentinel has the SENTINEL commands.
            assert command.group in (Group.LOCK, Group.RAFT, Group.SENTINEL) or command.name in (
                "CLIENT ALIVE",
                "CLIENT CAPA",  # Valkey's
                "DEBUG HELP",  # Redis declares no DEBUG subcommands
                "DEBUG SLEEP",
                "CLIENT SETINFO",  # since Redis 7.2
                "CLIENT NO-TOUCH",
                "CLUSTER MYSHARDID",
                "WAITAOF",
                "DELIFEQ",  # Valkey's
                "DELEX",  # since Redis 8.4
            )
            continue
        compared += 1
        name, arity, flags, first, last, step, categories, tips, specs = in_any_order(theirs)
        assert name == command.full_name.encode()
        is_help = command.name.endswith(" HELP")
        if (
            command.group is Group.SCRIPTING and not is_help
        ):  # Redis runs scripts on a stale replica too
            flags = [flag for flag in flags if flag != b"stale"]
        if command.binds_to is Publish:  # publishing goes through the log, which needs a quorum
            flags = [flag for flag in flags if flag not in (b"loading", b"stale")]
        if command.binds_to is BlockingPop:  # scripts can call it since Redis 7.2
            flags = [flag for flag in flags if flag != b"noscript"]
        assert sorted(str(flag).encode() for flag in command.all_flags) == flags
        if command.name not in (
            "SSUBSCRIBE",
            "SUNSUBSCRIBE",
            "SPUBLISH",
        ):  # Redis treats shard channels as keys
            ours = in_any_order(parsed(encode(introspection.command_info(command), 2)))
            assert [first, last, step] == ours[3:6]
            if command.group is not Group.GENERIC or "list" not in command.acl_categories:
                # Redis does not declare the positions of SORT's pattern and STORE keys.
                assert list(map(as_map, specs)) == list(map(as_map, ours[8])), command
        assert sorted(b"@" + each.encode() for each in command.acl_categories) == categories
        assert sorted(tip.encode() for tip in command.tips) == tips
        assert (command.arity == arity) == (command.full_name not in DIFFERENT), command
    assert compared > 25
