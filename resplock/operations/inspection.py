"""The type of an operation or query, and the keys that it names.

Pure. This is a module of its own, without structs, so that it can be compiled.
"""

from typing import Any, Final, get_args

from resplock.operations.sorting import SortRo
from resplock.operations.transactions import Exec, LoggedQuery, Operation, Query
from resplock.types import LockName


def types_in(union: object) -> frozenset[type]:
    """Return the classes in a union and their subclasses, for a `type(value) in ...` test.

    `isinstance` tries each member of a union in turn, which takes microseconds for a union such as `Query`.
    """
    kinds: tuple[Any, ...] = get_args(union) or (union,)
    subclasses = [types_in(subclass) for kind in kinds for subclass in kind.__subclasses__()]
    return frozenset(kinds).union(*subclasses)


QUERY_TYPES: Final = types_in(Query)


def keys_read_by(query: Any) -> tuple[LockName, ...]:
    """Return the keys that a query or an operation reads; empty if it may read any key."""
    # BY and GET patterns can name any key.
    if type(query) is SortRo and (query.by_pattern is not None or query.get_patterns):
        return ()
    # When compiled, `getattr` with a default would create an AttributeError for most queries.
    names: tuple[LockName, ...] | None = query.names if hasattr(query, "names") else None
    if names is not None:
        return names
    name: LockName | None = getattr(query, "name", None)
    return () if name is None else (name,)


def keys_named_by(command: Operation | Query) -> list[LockName]:
    """Return the distinct keys that a command names, in order, including a transaction's watched keys."""
    if isinstance(command, LoggedQuery):
        return keys_named_by(command.query)
    if not isinstance(command, Exec):
        return list(dict.fromkeys(keys_read_by(command)))
    names = [name for name, _ in command.watched]
    names += [name for step in command.steps for name in keys_named_by(step)]
    return list(dict.fromkeys(names))
