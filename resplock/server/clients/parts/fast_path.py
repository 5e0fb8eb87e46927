"""The fast path: commands that a connection may propose directly, without the dispatcher.

I/O layer, but does no I/O. It makes no policy decisions: `Access` precomputes the user's permissions, and any
command that they do not clearly allow goes to the dispatcher. The node itself rejects operations above the
cluster's feature level.
"""

from collections.abc import Callable
from typing import final

from msgspec.structs import replace

from resplock.errors import CommandError
from resplock.operations import Eval, Operation, Query
from resplock.server.clients.access_control.access import Access
from resplock.types import key_of


@final
class FastPath:
    """One connection's fast path binders."""

    __slots__ = (
        "_may_use_key",
        "_query_binders",
        "_script_binders",
        "_user_name",
        "_write_binders",
    )

    def __init__(self, access: Access) -> None:
        self.set_access(access)

    def set_access(self, access: Access) -> None:
        """Switch to a user's permissions."""
        self._write_binders = access.write_binders
        self._may_use_key = access.may_use_key
        self._query_binders = access.query_binders
        self._script_binders = access.script_binders
        self._user_name = access.user.name

    def binder(self, argv: list[bytes]) -> Callable[[list[bytes], int], Operation] | None:
        """Return the binder of a batchable write that the user may run, or None for any other command."""
        bind = self._write_binders.get(argv[0])
        may_use_key = self._may_use_key
        # For a user with key restrictions, `_write_binders` has only commands whose one key is `argv[1]`.
        if bind is None or may_use_key is None or (len(argv) > 1 and may_use_key(argv[1])):
            return bind
        return None

    def bind_script(self, argv: list[bytes], db: int) -> Eval | None:
        """Bind a script that a restricted user may run. Return None for any other command."""
        bind, may_use_key = self._script_binders.get(argv[0]), self._may_use_key
        if bind is None or may_use_key is None:
            return None
        try:
            script: Eval = bind(argv, db)
        except CommandError:
            return None  # the dispatcher decides whether NOPERM takes precedence
        for name in script.names:
            if not may_use_key(key_of(name)):
                return None
        return replace(script, user=self._user_name)

    def query_binder(self, argv: list[bytes]) -> Callable[[list[bytes], int], Query] | None:
        """Return the binder of a query that may follow operations into the log, or None."""
        return self._query_binders.get(argv[0])
