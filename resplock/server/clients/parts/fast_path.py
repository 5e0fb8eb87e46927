"""The fast path: commands that a connection may propose directly, without the dispatcher.

I/O layer, but does no I/O. It makes no policy decisions: `Access` precomputes the user's permissions, and any
command that they do not clearly allow goes to the dispatcher. The node itself rejects operations above the
cluster's feature level.
"""

from msgspec.structs import replace

from resplock.errors import CommandError
from resplock.operations import Eval, Operation
from resplock.server.clients.access_control.access import Access
from resplock.types import key_of


def bind_write(access: Access, argv: list[bytes], db: int) -> Operation | None:
    """Bind a batchable write that the user may run. Return None for any other command.

    Raises CommandError.
    """
    bind, may_use_key = access.write_binders.get(argv[0]), access.may_use_key
    # For a user with key restrictions, `write_binders` has only commands whose one key is `argv[1]`.
    if bind is None or not (may_use_key is None or (len(argv) > 1 and may_use_key(argv[1]))):
        return None
    operation: Operation = bind(argv, db)
    return operation


def bind_script(access: Access, argv: list[bytes], db: int) -> Eval | None:
    """Bind a script that a restricted user may run. Return None for any other command."""
    bind, may_use_key = access.script_binders.get(argv[0]), access.may_use_key
    if bind is None or may_use_key is None:
        return None
    try:
        script: Eval = bind(argv, db)
    except CommandError:
        return None  # the dispatcher decides whether NOPERM takes precedence
    for name in script.names:
        if not may_use_key(key_of(name)):
            return None
    return replace(script, user=access.user.name)
