"""The built-ins of the extended dialect: those of `stdlib.py`, with additions and corrections.

Pure. Scripts can list these tables, so they must not change once their feature level is released.
"""

from typing import Final

from resplock.script import basic, cjson, exact_math, patterns, stdlib, string_format
from resplock.script.values import Table, Value, read_only_table


def _extend(library: str, additions: dict[str, Value]) -> Table:
    base = stdlib.GLOBALS[library]
    assert isinstance(base, Table)
    fields = {name.decode(): value for name, value in base.hash_part.items()}
    return read_only_table(**(fields | additions))


_ADDITIONS: Final[dict[str, dict[str, Value]]] = {
    "string": {**patterns.FUNCTIONS, "format": string_format.FORMAT},
    "table": {"getn": basic.GETN},
    "math": exact_math.FIELDS,
}

STRING: Final = _extend("string", _ADDITIONS["string"])
GLOBALS: Final[dict[str, Value]] = {
    **stdlib.GLOBALS,
    **basic.FUNCTIONS,
    "string": STRING,
    "table": _extend("table", _ADDITIONS["table"]),
    "math": _extend("math", _ADDITIONS["math"]),
    "cjson": cjson.LIBRARY,
}

_ADDED_FIELDS: Final = stdlib.UNSUPPORTED_FIELDS.intersection(
    f"{library}.{name}" for library, fields in _ADDITIONS.items() for name in fields
)
"""The functions and constants that older dialects reject, as "library.name"."""
UNSUPPORTED_FIELDS: Final = stdlib.UNSUPPORTED_FIELDS - _ADDED_FIELDS
