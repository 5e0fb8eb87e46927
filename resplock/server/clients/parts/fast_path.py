"""The fast path: commands that a connection may propose directly, without the dispatcher.

I/O layer, but does no I/O. It makes no policy decisions: `Access` precomputes the user's permissions, and any
command that they do not clearly allow goes to the dispatcher. The node itself rejects operations above the
cluster's feature level.
"""

from collections.abc import Callable
from typing import Any, final

from msgspec.structs import replace

from resplock.errors import CommandError
from resplock.operations import Eval, Operation, Query
from resplock.resp.repeated_command import RepeatedCommand, cache_template
from resplock.server.clients.access_control.access import Access
from resplock.types import key_of


@final
class FastPath:
    """One connection's fast path binders and cached `RepeatedCommand`s."""

    __slots__ = (
        "_cache",
        "_may_use_key",
        "_query_binders",
        "_script_binders",
        "_templates",
        "_user_name",
        "_write_binders",
    )

    def __init__(self, access: Access) -> None:
        self.set_access(access)

    def set_access(self, access: Access) -> None:
        """Switch to a user's permissions, and clear the cached commands."""
        self._cache: dict[bytes, RepeatedCommand] = {}
        self._templates: list[RepeatedCommand] = []
        """The values of `_cache`. Comparing a few heads is cheaper than slicing and hashing a prefix."""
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

    def cache_command(self, argv: list[bytes], operation: Operation) -> None:
        """Cache this command, so that repetitions of it can bypass the parser."""
        cache_template(self._cache, argv, operation)
        self._templates = list(self._cache.values())

    def find(self, data: bytes) -> RepeatedCommand | None:
        """Return the cached command whose head (the bytes before its key) starts `data`, or None."""
        for template in self._templates:
            if data.startswith(template.head):
                return template
        return None

    def decode(self, repeated: RepeatedCommand, data: bytes, db: int) -> list[Operation] | None:
        """Return the operations that `data` encodes as repetitions of a cached command.

        Return None if `data` contains anything else, or a key that the user may not use.
        """
        decoded: Any = repeated.match(data, db)
        if decoded is None:
            return None
        operations: list[Any] = decoded if isinstance(decoded, list) else [decoded]
        may_use_key = self._may_use_key
        if may_use_key is not None:
            for operation in operations:
                if not may_use_key(key_of(operation.name)):
                    return None
        return operations
