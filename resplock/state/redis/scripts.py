"""Handlers for EVAL, FCALL, and the SCRIPT and FUNCTION subcommands.

Pure and deterministic. A script and all its commands run within the `apply` of one log entry, so scripts are
atomic. Error messages match Redis exactly.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias, assert_never

from resplock import glob, levels, limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.payloads import FUNCTIONS, seal
from resplock.script import (
    Dialect,
    ErrorReply,
    Library,
    Program,
    Reply,
    UnsupportedScript,
    dialects,
    encode,
    script_sha1,
)
from resplock.script.shebang import NO_WRITES
from resplock.state import undo
from resplock.state.ledger import Ledger
from resplock.state.libraries import Libraries
from resplock.state.redis import elements
from resplock.state.redis.native import NATIVES
from resplock.state.redis.script_commands import Caller, steps_for_elements
from resplock.types import key_of

_NIL_2: Final = b"$-1\r\n"
_NIL_3: Final = b"_\r\n"
_MAY_WRITE: Final = ops.Scripted(
    b"-ERR Can not execute a script with write flag using *_ro command.\r\n"
)
_NO_SCRIPT: Final = ops.Scripted(b"-NOSCRIPT No matching script. Please use EVAL.\r\n")
_NO_FUNCTION: Final = ops.Scripted(b"-ERR Function not found\r\n")
_DONE: Final = ops.Done()
_REFUSED_STEPS: Final = limits.SCRIPT_TOKEN_STEPS * limits.SCRIPT_TOKENS_MAX
_BUSY: Final = ops.Busy(f"scripts take more than {limits.SCRIPT_STEPS_PER_ENTRY} steps at once")


def evaluate(ledger: Ledger, operation: ops.Evaluate, index: int) -> ops.Scripted | ops.Busy:
    """Apply EVAL, EVALSHA or their _RO variants. A new script is added to the script cache."""
    if ledger.script_steps_left <= 0:
        return _BUSY
    try:
        if operation.by_sha:
            program = ledger.scripts.use(operation.script.lower())
        else:
            program = _learned(ledger, script_sha1(operation.script), operation.script)
    except UnsupportedScript as refusal:
        return _refused(refusal)
    if program is None:
        return _NO_SCRIPT
    flags = program.flags
    # Native scripts skip the per-command ACL checks, so restricted users need the interpreter.
    native = None if operation.user else NATIVES.get(program.shape)
    if native is not None and flags is None and not operation.read_only:
        done = native(ledger, operation, index)
        if done is not None:
            ledger.script_steps_left -= limits.SCRIPT_NATIVE_STEPS
            return done
    if operation.read_only and flags is not None and NO_WRITES not in flags:
        return _MAY_WRITE
    is_reader = operation.read_only or (flags is not None and NO_WRITES in flags)
    if ledger.feature_level >= levels.RELEASE_0_3:
        return _run(ledger, operation, is_reader, index, program.run)
    keys = [key_of(name) for name in operation.names]
    caller = Caller(ledger, operation, is_reader, index)
    # Charge the whole budget now and refund the unused steps later, because a `DryRun` may abort the script.
    most = limits.SCRIPT_STEPS_MAX + limits.SCRIPT_KEY_STEPS * len(keys)
    ledger.script_steps_left -= most
    arguments = list(operation.arguments)
    try:
        reply, steps = program.run(keys, arguments, caller.call, _dialect(ledger))
    finally:
        caller.finish()
    ledger.script_steps_left += most - steps
    return scripted(reply)


def _run(
    ledger: Ledger,
    operation: ops.Evaluate | ops.CallFunction,
    is_reader: bool,
    index: int,
    run: Callable[..., tuple[Reply, int]],
) -> ops.Scripted | ops.Busy:
    """Run a script or function, and roll back its changes if a limit aborts it."""
    if ledger.keys_left <= 0:
        return elements.BUSY
    most = limits.SCRIPT_STEPS_MAX + limits.SCRIPT_KEY_STEPS * len(operation.names)
    most += steps_for_elements(ledger, operation.names)
    most = min(most, limits.SCRIPT_STEPS_IN_ALL_MAX)
    if ledger.undo is not None:  # inside a transaction, which has one shared step budget
        most = min(most, ledger.script_steps_left)
    # Charge the whole budget now and refund the unused steps later, because a `DryRun` may abort the script.
    ledger.script_steps_left -= most
    savepoint = ledger.savepoint()
    caller = Caller(ledger, operation, is_reader, index, most)
    keys, arguments = [key_of(name) for name in operation.names], list(operation.arguments)
    try:
        reply, steps = run(keys, arguments, caller.call, _dialect(ledger), caller.begin)
    finally:
        caller.finish()
    ledger.script_steps_left += most - steps
    if savepoint is not None:
        if caller.was_stopped(reply):
            undo.roll_back(ledger, savepoint)
        undo.end(ledger, savepoint)
    return scripted(reply)


def load(ledger: Ledger, operation: ops.LoadScript, index: int) -> ops.Scripted | ops.Busy:
    """Apply SCRIPT LOAD."""
    if ledger.script_steps_left <= 0:
        return _BUSY
    sha = script_sha1(operation.script)
    try:
        _learned(ledger, sha, operation.script)
    except UnsupportedScript as refusal:
        return _refused(refusal)
    return scripted(sha)


def flush(ledger: Ledger, operation: ops.FlushScripts, index: int) -> ops.Done:
    """Apply SCRIPT FLUSH."""
    if ledger.undo is not None and ledger.undo.flushed is None:
        ledger.undo.flushed = ledger.scripts.sources()
    ledger.scripts.clear()
    return _DONE


def exist(ledger: Ledger, query: ops.ScriptsExist) -> ops.Scripted:
    """Evaluate SCRIPT EXISTS."""
    return scripted([int(digest.lower() in ledger.scripts) for digest in query.digests])


# --- functions -----------------------------------------------------------------------------------


def call_function(
    ledger: Ledger, operation: ops.CallFunction, index: int
) -> ops.Scripted | ops.Busy:
    """Apply FCALL or FCALL_RO."""
    if ledger.script_steps_left <= 0:
        return _BUSY
    found = ledger.libraries.find_function(operation.function)
    if found is None:
        return _NO_FUNCTION
    library, function = found
    writes = NO_WRITES not in library.functions[function].flags
    if writes and operation.read_only:
        return _MAY_WRITE
    if ledger.feature_level >= levels.RELEASE_0_3:
        return _run(ledger, operation, not writes, index, partial(library.call, function))
    caller = Caller(ledger, operation, not writes, index)
    keys = [key_of(name) for name in operation.names]
    arguments = list(operation.arguments)
    try:
        reply, steps = library.call(function, keys, arguments, caller.call, _dialect(ledger))
    finally:
        caller.finish()
    ledger.script_steps_left -= steps
    return scripted(reply)


def load_library(
    ledger: Ledger, operation: ops.LoadLibrary, index: int
) -> ops.Bulk | ops.Refused | ops.Busy:
    """Apply FUNCTION LOAD."""
    libraries = _compiled(ledger, (operation.source,))
    if not isinstance(libraries, list):
        return libraries
    why_not = ledger.libraries.add(libraries, replaces=operation.replaces)
    return ops.Refused(why_not) if why_not else ops.Bulk(libraries[0].name)


def restore_libraries(
    ledger: Ledger, operation: ops.RestoreLibraries, index: int
) -> ops.Done | ops.Refused | ops.Busy:
    """Apply FUNCTION RESTORE."""
    libraries = _compiled(ledger, operation.sources)
    if not isinstance(libraries, list):
        return libraries
    into = Libraries() if operation.flushes else ledger.libraries
    why_not = into.add(libraries, replaces=operation.replaces)
    if why_not:
        return ops.Refused(why_not)
    ledger.libraries = into
    return _DONE


def _compiled(ledger: Ledger, sources: Sequence[bytes]) -> list[Library] | ops.Refused | ops.Busy:
    """Compile libraries, and charge the log entry's script step budget."""
    libraries: list[Library] = []
    for source in sources:
        if ledger.script_steps_left <= 0:
            return _BUSY
        try:
            library = Library(source, _dialect(ledger))
        except UnsupportedScript as refusal:
            ledger.script_steps_left -= _REFUSED_STEPS
            return ops.Refused(refusal.reply)
        ledger.script_steps_left -= library.steps
        libraries.append(library)
    return libraries


def delete_library(
    ledger: Ledger, operation: ops.DeleteLibrary, index: int
) -> ops.Done | ops.Refused:
    """Apply FUNCTION DELETE."""
    if operation.library not in ledger.libraries:
        return ops.Refused("Library not found")
    ledger.libraries.delete(operation.library)
    return _DONE


def flush_libraries(ledger: Ledger, operation: ops.FlushLibraries, index: int) -> ops.Done:
    """Apply FUNCTION FLUSH."""
    ledger.libraries.clear()
    return _DONE


def answer(
    ledger: Ledger, query: ops.ScriptQuery
) -> ops.Scripted | ops.LibraryPage | ops.LibraryCounts | ops.Bulk:
    """Evaluate SCRIPT EXISTS, or FUNCTION LIST, STATS or DUMP. Raises CommandError."""
    match query:
        case ops.ScriptsExist():
            return exist(ledger, query)
        case ops.ListLibraries():
            return list_libraries(ledger, query)
        case ops.CountLibraries():
            return ops.LibraryCounts(len(ledger.libraries), ledger.libraries.functions)
        case ops.DumpLibraries():
            return dump_libraries(ledger)
        case _:
            assert_never(query)


def list_libraries(ledger: Ledger, query: ops.ListLibraries) -> ops.LibraryPage:
    """Evaluate FUNCTION LIST. Raises CommandError if the reply would be too large."""
    matches = glob.compile(query.pattern)
    wanted = [library for library in ledger.libraries if matches(library.name)]
    if query.with_code and sum(len(each.source) for each in wanted) > limits.VALUES_BYTES_MAX:
        raise CommandError(
            f"their code is together longer than {limits.VALUES_BYTES_MAX} bytes: use LIBRARYNAME"
        )
    return ops.LibraryPage(tuple([_info(library, query.with_code) for library in wanted]))


def _info(library: Library, with_code: bool) -> ops.LibraryInfo:
    functions = [
        ops.FunctionInfo(name, each.description, each.flags)
        for name, each in library.functions.items()
    ]
    return ops.LibraryInfo(library.name, tuple(functions), library.source if with_code else None)


def dump_libraries(ledger: Ledger) -> ops.Bulk:
    """Evaluate FUNCTION DUMP. Raises CommandError if the payload would be too large for FUNCTION RESTORE."""
    sources = [library.source for library in ledger.libraries]
    if sum(map(len, sources)) > limits.ARGUMENT_BYTES_MAX:
        raise CommandError(f"they are together longer than {limits.ARGUMENT_BYTES_MAX} bytes")
    return ops.Bulk(seal(FUNCTIONS, sources))


def scripted(reply: Reply) -> ops.Scripted:
    """Encode a reply for both RESP2 and RESP3."""
    resp2, resp3 = encode(reply, _NIL_2), encode(reply, _NIL_3)
    return ops.Scripted(resp2) if resp2 == resp3 else ops.Scripted(resp2, resp3)


def _refused(refusal: UnsupportedScript) -> ops.Scripted:
    text = f"ERR {refusal.reply}"
    return scripted(ErrorReply(text.encode().replace(b"\r", b" ").replace(b"\n", b" ")))


def _learned(ledger: Ledger, sha: bytes, source: bytes) -> Program:
    """Return a script from the cache, or compile and cache it, which costs steps.

    A script that fails to compile, or that a `DryRun` aborts, is charged as a script of the maximum length.
    """
    known = ledger.scripts.use(sha)
    if known is not None:
        return known
    ledger.script_steps_left -= _REFUSED_STEPS
    program = ledger.scripts.learn(sha, source, _dialect(ledger))
    ledger.script_steps_left += _REFUSED_STEPS - limits.SCRIPT_TOKEN_STEPS * program.tokens
    return program


def _dialect(ledger: Ledger) -> Dialect:
    return dialects.NEWEST if ledger.feature_level >= levels.RELEASE_0_3 else dialects.OF_0_1


Handler: TypeAlias = Callable[
    [Ledger, Any, int], "ops.Scripted | ops.Busy | ops.Done | ops.Bulk | ops.Refused"
]
HANDLERS: Final[dict[type, Handler]] = {
    ops.Evaluate: evaluate,
    ops.LoadScript: load,
    ops.FlushScripts: flush,
    ops.CallFunction: call_function,
    ops.LoadLibrary: load_library,
    ops.DeleteLibrary: delete_library,
    ops.FlushLibraries: flush_libraries,
    ops.RestoreLibraries: restore_libraries,
}
