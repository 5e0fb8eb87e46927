"""Declarations and argument parsers of the scripting commands, such as EVAL, SCRIPT, FCALL and FUNCTION.

Pure. Each script run is one log entry.
"""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.payloads import FUNCTIONS, decode_payload
from resplock.redis.strings import Grammar, Parse, parse_int64
from resplock.resp.arguments import Key, ListLength, Pattern
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.commands.keyspace_commands import FLUSH_MODE_DOCS
from resplock.resp.flags import Flag
from resplock.resp.page_parser import Glossary
from resplock.resp.quoting import verbatim
from resplock.types import DB_PREFIXES, LockName, lock_name

_SHA_BYTES = 40
"""The length of a SHA1 in hex. Redis checks this length before it validates the keys."""


def _eval_parser(*, by_sha: bool = False, read_only: bool = False) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.Eval:
        try:
            names, arguments = _parse_keys_and_arguments(argv, db)
        except CommandError:
            # Redis checks the length of the SHA1 before the keys, so that error takes precedence.
            if by_sha and len(argv[1]) != _SHA_BYTES:
                raise CommandError("No matching script. Please use EVAL.", "NOSCRIPT") from None
            raise
        # Key names include their database, so `db` is needed only without keys.
        if not names:
            return ops.Eval(argv[1], names, arguments, by_sha, read_only, db=db)
        if DB_PREFIXES[db] in names:  # the name of the empty key
            return ops.Eval(argv[1], names, arguments, by_sha, read_only, has_empty_key=True)
        return ops.Eval(argv[1], names, arguments, by_sha, read_only)

    return parse


def _parse_keys_and_arguments(
    argv: list[bytes], db: int
) -> tuple[tuple[LockName, ...], tuple[bytes, ...]]:
    if (
        argv[2] == b"1" and len(argv) > 3 and 0 < len(argv[3]) <= limits.KEY_BYTES_MAX
    ):  # fast path: one key
        return (lock_name(db, argv[3]),), tuple(argv[4:])
    count = parse_int64(argv[2])
    if count > len(argv) - 3:
        raise CommandError("Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("Number of keys can't be negative")
    keys = argv[3 : 3 + count]
    for key in keys:
        if len(key) > limits.KEY_BYTES_MAX:
            raise CommandError(f"key must be 1 to {limits.KEY_BYTES_MAX} bytes, got {len(key)}")
    return tuple([lock_name(db, key) for key in keys]), tuple(argv[3 + count :])


def _parse_script_flush(argv: list[bytes], db: int) -> ops.ScriptFlush:
    if not _has_valid_flush_mode(argv):
        raise CommandError("SCRIPT FLUSH only support SYNC|ASYNC option")
    return ops.ScriptFlush()


def _has_valid_flush_mode(argv: list[bytes]) -> bool:
    return len(argv) < 3 or (len(argv) == 3 and argv[2].upper() in (b"ASYNC", b"SYNC"))


def _fcall_parser(*, read_only: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> ops.FCall:
        try:
            parse_int64(argv[2])
        except CommandError:
            raise CommandError("Bad number of keys provided") from None
        names, arguments = _parse_keys_and_arguments(argv, db)
        # Key names include their database, so `db` is needed only without keys.
        return ops.FCall(
            argv[1],
            names,
            arguments,
            read_only,
            db=0 if names else db,
            has_empty_key=DB_PREFIXES[db] in names,
        )

    return parse


def _parse_function_load(argv: list[bytes], db: int) -> ops.FunctionLoad:
    for word in argv[2:-1]:
        if word.upper() != b"REPLACE":
            raise CommandError(f"Unknown option given: {verbatim(word)}")
    return ops.FunctionLoad(argv[-1], replaces=len(argv) > 3)


def _parse_function_flush(argv: list[bytes], db: int) -> ops.FunctionFlush:
    if not _has_valid_flush_mode(argv):
        raise CommandError("FUNCTION FLUSH only supports SYNC|ASYNC option")
    return ops.FunctionFlush()


def _parse_function_restore(argv: list[bytes], db: int) -> ops.FunctionRestore:
    policy = argv[3].upper() if len(argv) == 4 else b"APPEND"
    if len(argv) > 4 or policy not in (b"APPEND", b"REPLACE", b"FLUSH"):
        raise CommandError(
            "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    sources = tuple(decode_payload(FUNCTIONS, argv[2]))
    if sum(map(len, sources)) > limits.ARGUMENT_BYTES_MAX:
        raise CommandError(f"the libraries have more than {limits.ARGUMENT_BYTES_MAX} bytes")
    return ops.FunctionRestore(sources, policy == b"REPLACE", policy == b"FLUSH")


def _parse_function_list(argv: list[bytes], db: int) -> ops.FunctionList:
    pattern, with_code = b"*", False
    words = iter(argv[2:])
    for word in words:
        match word.upper():
            case b"WITHCODE" if not with_code:
                with_code = True
            case b"LIBRARYNAME":
                given = next(words, None)
                if given is None:
                    raise CommandError("library name argument was not given")
                pattern = given[: limits.PATTERN_BYTES_MAX]
            case _:
                raise CommandError(f"Unknown argument {verbatim(word)}")
    return ops.FunctionList(pattern, with_code)


# --- declarations --------------------------------------------------------------------------------

_EVALSHA_ERRORS = ("NOSCRIPT", "WRONGTYPE")
_EVAL_FLAGS = (Flag.NOSCRIPT, Flag.SKIP_MONITOR, Flag.NO_MANDATORY_KEYS)
_EVAL_RO_FLAGS = (*_EVAL_FLAGS, Flag.READONLY)
_WRITE = (Flag.WRITE, Flag.NOSCRIPT)
_WRITE_DENYOOM = (*_WRITE, Flag.DENYOOM)
_GLOSSARY = Glossary(
    f"""
    * key ...: The keys that the script can access, as KEYS.
    * arg ...: The arguments of the script, as ARGV.
    * script: The source of the script.
    * sha1: The SHA1 digest of the script, in hex.
    * function: The name of the function.
    {FLUSH_MODE_DOCS}
    """,
    {"numkeys": ListLength(0, limits.ARGUMENTS_MAX), "key ...": Key(), "LIBRARYNAME": Pattern()},
)
_BUDGET_NOTE = (
    "Every node runs the script, so it has a budget of steps and bytes. A script that exceeds the budget "
    "fails, and its writes are rolled back. After any other error, earlier writes remain, as in Redis."
)
_LUA_SUBSET_NOTE = (
    "Scripts are written in the subset of Lua 5.1 that lock libraries use. A script that uses any other "
    "feature is rejected before it runs, with an error that names the feature."
)
_LIBRARY_STATE_NOTE = (
    "Each call runs the library's top-level code and then the function, so changes to the library's "
    "variables do not persist between calls."
)

_command = partial(command, group=Group.SCRIPTING, flags=(Flag.NOSCRIPT,), glossary=_GLOSSARY)
_script = partial(
    command,
    ops.Eval,
    group=Group.SCRIPTING,
    flags=_EVAL_FLAGS,
    errors=("WRONGTYPE",),
    batchable=True,
    glossary=_GLOSSARY,
    notes=(_BUDGET_NOTE, _LUA_SUBSET_NOTE),
)
_function = partial(
    command,
    ops.FCall,
    group=Group.SCRIPTING,
    flags=_EVAL_FLAGS,
    errors=("WRONGTYPE",),
    batchable=True,
    glossary=_GLOSSARY,
    notes=(_LIBRARY_STATE_NOTE,),
)

COMMANDS = (
    _script(grammar=Grammar("EVAL", -3, _eval_parser()))("""
        EVAL script numkeys key [key ...] [arg [arg ...]]
        Runs a Lua script atomically.

        Unlike in Redis, a script cannot call these commands, whose results depend on the node or the
        connection: KEYS, SCAN, RANDOMKEY, INFO, WAIT, WAITAOF, LASTSAVE, OBJECT, MEMORY, PUBSUB, SLOWLOG,
        COMMAND, CLUSTER, ASKING, READONLY and READWRITE. Nor can it call the slow commands FLUSHDB, FLUSHALL,
        DUMP and RESTORE.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    _script(errors=_EVALSHA_ERRORS, grammar=Grammar("EVALSHA", -3, _eval_parser(by_sha=True)))("""
        EVALSHA sha1 numkeys key [key ...] [arg [arg ...]]
        Runs a cached Lua script, identified by its SHA1 digest.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    _script(flags=_EVAL_RO_FLAGS, grammar=Grammar("EVAL_RO", -3, _eval_parser(read_only=True)))("""
        EVAL_RO script numkeys key [key ...] [arg [arg ...]]
        Runs a Lua script that is not allowed to write.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    _script(
        flags=_EVAL_RO_FLAGS,
        errors=_EVALSHA_ERRORS,
        grammar=Grammar("EVALSHA_RO", -3, _eval_parser(by_sha=True, read_only=True)),
    )("""
        EVALSHA_RO sha1 numkeys key [key ...] [arg [arg ...]]
        Runs a cached Lua script that is not allowed to write, identified by its SHA1 digest.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    command(group=Group.SCRIPTING)("""
        SCRIPT
        Manages the script cache.
    """),
    _command(
        ops.ScriptLoad, grammar=Grammar("script|load", 3, lambda argv, db: ops.ScriptLoad(argv[2]))
    )("""
        SCRIPT LOAD script
        Loads a script into the script cache of all nodes, without running it.
        -> bulk string: The SHA1 digest of the script, in hex.
        O(N) where N is the length of the script
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    _command(
        ops.ScriptExists,
        grammar=Grammar("script|exists", -3, lambda argv, db: ops.ScriptExists(tuple(argv[2:]))),
    )("""
        SCRIPT EXISTS sha1 [sha1 ...]
        Checks whether scripts are in the script cache.
        * sha1 ...: The SHA1 digests of the scripts.
        -> array: For each digest, 1 if the script is cached, otherwise 0.
        O(N) where N is the number of digests
        Tips: request_policy:all_shards response_policy:agg_logical_and
    """),
    _command(ops.ScriptFlush, grammar=Grammar("script|flush", -2, _parse_script_flush))("""
        SCRIPT FLUSH [ASYNC | SYNC]
        Empties the script cache.
        -> simple string: OK.
        O(N) where N is the number of cached scripts
        Tips: request_policy:all_nodes response_policy:all_succeeded
    """),
    help_subcommand("SCRIPT", Group.SCRIPTING),
    _function(grammar=Grammar("FCALL", -3, _fcall_parser(read_only=False)))("""
        FCALL function numkeys key [key ...] [arg [arg ...]]
        Runs a function from a loaded library.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    _function(
        flags=_EVAL_RO_FLAGS, grammar=Grammar("FCALL_RO", -3, _fcall_parser(read_only=True))
    )("""
        FCALL_RO function numkeys key [key ...] [arg [arg ...]]
        Runs a read-only function from a loaded library.
        -> bulk string: The value that the script returns, of any type.
        O(N) where N is the number of steps executed
    """),
    command(group=Group.SCRIPTING)("""
        FUNCTION
        Manages function libraries.
    """),
    _command(
        ops.FunctionLoad,
        flags=_WRITE_DENYOOM,
        grammar=Grammar("function|load", -3, _parse_function_load),
    )(f"""
        FUNCTION LOAD [REPLACE] function-code
        Loads a function library on all nodes.

        {_LUA_SUBSET_NOTE}

        There can be at most {limits.LIBRARIES_MAX} libraries.
        * REPLACE: Replace an existing library of the same name.
        * function-code: The source of the library: `#!lua name=...`, then code that registers its functions.
        -> bulk string: The library's name.
        O(N+M) where N is the length of the code and M the number of functions in all libraries
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command(
        ops.FunctionDelete,
        flags=_WRITE,
        grammar=Grammar("function|delete", 3, lambda argv, db: ops.FunctionDelete(argv[2])),
    )("""
        FUNCTION DELETE library-name
        Removes a library, including its functions.
        * library-name: The name of the library.
        -> simple string: OK.
        O(N) where N is the number of functions in the library
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command(
        ops.FunctionFlush,
        flags=_WRITE,
        grammar=Grammar("function|flush", -2, _parse_function_flush),
    )("""
        FUNCTION FLUSH [ASYNC | SYNC]
        Removes every library.
        -> simple string: OK.
        O(N) where N is the number of functions
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    _command(ops.FunctionList, grammar=Grammar("function|list", -2, _parse_function_list))("""
        FUNCTION LIST [LIBRARYNAME library-name-pattern] [WITHCODE]
        Lists the libraries and their functions.
        * LIBRARYNAME (default any): Only libraries whose name matches this glob pattern.
        * WITHCODE: Include the source of each library.
        -> array: A map for each library.
        O(N) where N is the number of functions
        Tips: nondeterministic_output_order
    """),
    _command(
        ops.FunctionStats,
        flags=(Flag.NOSCRIPT, Flag.ALLOW_BUSY),
        grammar=Grammar("function|stats", 2, lambda argv, db: ops.FunctionStats()),
    )("""
        FUNCTION STATS
        Returns the number of libraries and functions.
        -> map: `running_script`, which is always nil, and `engines`, with the counts.
        Tips: nondeterministic_output request_policy:all_shards response_policy:special
    """),
    _command(
        ops.FunctionDump, grammar=Grammar("function|dump", 2, lambda argv, db: ops.FunctionDump())
    )("""
        FUNCTION DUMP
        Serializes all libraries, for FUNCTION RESTORE.
        -> bulk string: The payload, for `FUNCTION RESTORE`.
        O(N) where N is the length of the payload
    """),
    _command(
        ops.FunctionRestore,
        flags=_WRITE_DENYOOM,
        grammar=Grammar("function|restore", -3, _parse_function_restore),
    )("""
        FUNCTION RESTORE serialized-value [FLUSH | APPEND | REPLACE]
        Loads the libraries that FUNCTION DUMP serialized.
        * serialized-value: The payload that `FUNCTION DUMP` returned.
        * FLUSH | APPEND | REPLACE as policy (default APPEND): How to handle existing libraries: FLUSH deletes
          them all first, APPEND keeps them and fails if a name is taken, REPLACE replaces those of the same
          name.
        * FLUSH: Delete all existing libraries first.
        * APPEND: Keep existing libraries, and fail if a name is taken.
        * REPLACE: Replace existing libraries of the same name.
        -> simple string: OK.
        O(N) where N is the length of the payload
        Tips: request_policy:all_shards response_policy:all_succeeded
    """),
    help_subcommand("FUNCTION", Group.SCRIPTING),
)
