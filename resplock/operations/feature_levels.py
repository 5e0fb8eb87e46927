"""The feature levels of the log format: the level that introduced each request type and field.

Pure. A node of an older release crashes on an unknown type, and silently ignores an unknown field, so its
state would diverge. Each addition therefore declares its level where it is defined:

    @Since(levels.RELEASE_0_13, "LOCK.EXAMPLE")
    class Example(msgspec.Struct, ...):

    class Cancel(msgspec.Struct, ...):
        option: Annotated[bytes, Since(levels.RELEASE_0_13, "LOCK.CANCEL with OPTION")] = b""

A request needs the highest level of its type, of its fields that differ from their defaults, and of the
structs nested in it. `resplock.node.cluster.admission` keeps it out of the log until the cluster has that
level. The declarations do not affect the encoding. tests/release/formats/test_log_format.py fails if one
is missing. No leader serves below `levels.FLOOR`, so a declaration up to that level remains only if the
replay of a script depends on it.
"""

from functools import cache
from typing import Any, Final, NamedTuple

import msgspec

from resplock import levels


class Since(NamedTuple):
    """A feature level, declared as a class decorator or in the annotation of a field with a default.

    `feature` names the addition in the error that clients get below that level.
    """

    level: int
    feature: str = "this command"

    def __call__[Kind: type](self, kind: Kind) -> Kind:
        _BY_TYPE[kind] = self
        return kind


_BY_TYPE: Final[dict[type, Since]] = {}
_ALWAYS: Final = Since(levels.FIRST)


def type_level(kind: type) -> Since:
    """Return the level that a struct type declares. A subclass does not inherit it."""
    return _BY_TYPE.get(kind, _ALWAYS)


def field_level(field: msgspec.structs.FieldInfo) -> Since:
    """Return the level that a field's annotation declares."""
    declared = [each for each in getattr(field.type, "__metadata__", ()) if type(each) is Since]
    return max(declared, default=_ALWAYS)


def required_level(request: msgspec.Struct) -> Since:
    """Return the highest level that an operation or query needs.

    This visits all nested structs, so hot paths skip the call once the cluster has `levels.NEWEST`.
    """
    required = type_level(type(request))
    for name, default, declared in _relevant_fields(type(request)):
        value = getattr(request, name)
        # An older release that ignores the field behaves as if it had its default.
        if value == default:
            continue
        required = _higher(_higher(required, declared), _nested_level(value))
    return required


def _nested_level(value: object) -> Since:
    if isinstance(value, msgspec.Struct):
        return required_level(value)
    required = _ALWAYS
    if isinstance(value, tuple):
        for item in value:
            required = _higher(required, _nested_level(item))
    return required


def _higher(first: Since, second: Since) -> Since:
    return second if second.level > first.level else first


@cache
def _relevant_fields(kind: type[msgspec.Struct]) -> list[tuple[str, Any, Since]]:
    """Return the name, default and level of each field that declares a level or can contain a struct."""
    return [
        (field.name, field.default, field_level(field))
        for field in msgspec.structs.fields(kind)
        if field_level(field) is not _ALWAYS or _has_struct(field.type)
    ]


def _has_struct(annotation: Any) -> bool:
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        return True
    return any(map(_has_struct, getattr(annotation, "__args__", ())))
