"""The basic functions that the extended dialect corrects, and `table.getn`.

Pure. Lua 5.1 manual, section 5.1.
"""

from typing import Final

from resplock.script import stdlib
from resplock.script.arguments import Arguments, integer_argument, optional_argument, table_argument
from resplock.script.errors import BuiltinError, LuaError
from resplock.script.run import Run
from resplock.script.values import Function, Table, Value, to_text

_NEXT_STEPS: Final = 2


class _Traversal:
    """Every key that `next` has seen in one table, so that it can continue after a key is deleted."""

    __slots__ = ("keys", "positions")

    def __init__(self) -> None:
        self.keys: list[Value] = []
        self.positions: dict[object, int] = {}
        """The index of the key that follows each key."""

    def add_new_keys(self, run: Run, table: Table) -> None:
        run.spend(len(table.items) + len(table.hash_part))
        for key, _ in table.pairs():
            if (hashable := _hashable(key)) not in self.positions:
                self.keys.append(key)
                self.positions[hashable] = len(self.keys)


def _hashable(key: Value) -> object:
    return (key,) if type(key) is bool else key  # a dict takes True for 1.0


def _next(run: Run, arguments: Arguments) -> list[Value]:
    table, previous = table_argument(arguments, "next"), optional_argument(arguments, 1)
    traversal: _Traversal | None = run.library_state.get(table)
    if traversal is None:
        traversal = run.library_state[table] = _Traversal()
    # List the table only at the start or for an unknown key, so that a traversal takes linear time.
    if previous is None or _hashable(previous) not in traversal.positions:
        traversal.add_new_keys(run, table)
    start = 0 if previous is None else traversal.positions.get(_hashable(previous))
    if start is None:
        raise LuaError(b"invalid key to 'next'")
    for index in range(start, len(traversal.keys)):
        run.spend(_NEXT_STEPS)
        key = traversal.keys[index]
        if (value := table.get(key)) is not None:
            return [key, value]
    return [None]


def _error(run: Run, arguments: Arguments) -> list[Value]:
    """Raise an error. Level 1 adds the position of this call, level 2 that of the call to the caller."""
    value, level = optional_argument(arguments, 0), integer_argument(arguments, 1, "error", 1.0)
    text = to_text(value)
    if text is None or level < 1:
        raise LuaError(value)
    if level == 1:
        raise BuiltinError(text)
    raise LuaError(text, level=level)


def _getn(run: Run, arguments: Arguments) -> list[Value]:
    return [float(len(table_argument(arguments, "getn").items))]


FUNCTIONS: Final[dict[str, Value]] = {
    "next": Function("next", _next),
    "error": Function("error", _error),
    "tostring": Function("tostring", stdlib.tostring_with_addresses),
    "tonumber": Function("tonumber", stdlib.tonumber_of_any_length),
}
GETN: Final = Function("getn", _getn)
