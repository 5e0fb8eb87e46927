"""Native scripts: Python implementations of the most common lock scripts, which bypass the interpreter.

Pure and deterministic. A script is recognized by its shape (`fingerprint_of`). For the arguments that lock
libraries pass, a native implementation has exactly the same effect as the script. For any other arguments, it
returns None without side effects, and the interpreter runs the script.

Native scripts cost fewer steps, and can run after an entry's step budget is spent. Adding one therefore
changes the result of `apply`, and needs a feature level.

Invariant: a native script checks no permissions, so it runs for a restricted user only if the interpreter
could deny none of its commands. The cost of that check does not depend on the data in the keys.
"""

from typing import Final

from resplock import limits
from resplock.acl.server_channels import SERVER_CHANNEL
from resplock.operations import Eval
from resplock.script import dialects, script_sha1
from resplock.script.fingerprint import fingerprint_of
from resplock.script.parser import parse
from resplock.state.redis import native_hashes, native_read_locks, native_strings
from resplock.state.redis.native_strings import NativeScript
from resplock.state.store import Store
from resplock.types import key_of

NATIVE_SCRIPTS: Final[tuple[tuple[str, NativeScript], ...]] = (
    *native_strings.NATIVE_SCRIPTS,
    *native_hashes.NATIVE_SCRIPTS,
    *native_read_locks.NATIVE_SCRIPTS,
)
"""Pairs of Lua source and native implementation."""
NATIVE_BY_SHAPE: Final[dict[bytes, NativeScript]] = {
    fingerprint_of(parse(source.encode(), dialects.NEWEST)[0]): native
    for source, native in NATIVE_SCRIPTS
}
"""Native implementations by script shape."""
ACTIONS: Final[dict[NativeScript, str]] = {
    native: "release" if "'del'" in source else "renew" for source, native in NATIVE_SCRIPTS
}
"""What a native script attempts if its owner has lost the lock, for the lock history."""
_COMMANDS: Final[dict[NativeScript, frozenset[bytes]]] = {
    **{native: native_strings.COMMANDS for _, native in native_strings.NATIVE_SCRIPTS},
    **{native: native_hashes.COMMANDS for _, native in native_hashes.NATIVE_SCRIPTS},
    native_read_locks.release: native_read_locks.COMMANDS,
}
"""The commands that a native script stands for."""
_READ_RELEASE: Final = native_read_locks.release
"""The only native script that has a loop, and that uses undeclared keys."""
_KEYS_MAX: Final = 3
"""The most keys that a script declares, except for the read lock's."""


def is_small_call(arguments: tuple[bytes, ...]) -> bool:
    """Return whether no argument is a large value, which needs the interpreter's checks and its rollback."""
    for argument in arguments:  # noqa: SIM110 - the compiled build runs a plain loop faster
        if len(argument) > limits.SCRIPT_STRING_BYTES_MAX:
            return False
    return True


def is_permitted(store: Store, native: NativeScript, operation: Eval) -> bool:
    """Return whether the operation's user may do everything that `native` can do."""
    if operation.new_keys_max is not None and ACTIONS[native] != "release":
        return False  # only the interpreter can roll back an acquire; see `quota`
    if not operation.user:
        return True
    if store.legacy.restricted_scripts_are_interpreted:
        return False
    is_read_release = native is _READ_RELEASE
    if len(operation.names) > (native_read_locks.KEYS if is_read_release else _KEYS_MAX):
        return False  # matching keys against patterns costs no steps here, so it needs a bound
    commands, keys = _COMMANDS[native], [key_of(name) for name in operation.names]
    prefixes = native_read_locks.timeout_key_prefixes(keys) if is_read_release else []
    channels: list[bytes] | None = []
    if b"PUBLISH" in commands:
        channels = keys[1:2]  # a native script publishes only on KEYS[2]
        if not store.legacy.scripts_publish_as_server and any(map(SERVER_CHANNEL.match, keys)):
            return False
        if store.legacy.restricted_users_have_fewer_native_scripts:
            if is_read_release:
                return False
            channels = None
    permissions = store.users.permissions(operation.user)
    return permissions.covers_script(commands, keys, prefixes, channels)


def is_cheap_call(store: Store, operation: Eval, bytes_max: int) -> bool:
    """Return whether an operation calls a cached lock script that its user may run natively.

    An entry has enough steps for any number of native calls, but not of interpreted ones. Unusual arguments
    still need the interpreter, but these scripts have no loops, so only long ones could make them expensive.

    bytes_max: the most bytes of arguments that count as short.
    """
    size_bytes = sum([len(each) + 1 for each in operation.arguments])
    if len(operation.names) > _KEYS_MAX or size_bytes > bytes_max:
        return False
    program = store.scripts.peek(
        operation.script if operation.by_sha else script_sha1(operation.script)
    )
    native = None if program is None else NATIVE_BY_SHAPE.get(program.fingerprint)
    return (
        native is not None
        and native is not _READ_RELEASE
        and is_permitted(store, native, operation)
    )
