"""Detect text in a key that would differ between processes or Python versions.

A check needs evidence in both the text and the value. The text alone would condemn a string that looks like
an address, and the value alone would condemn an object that has a set but does not print it.
"""

import dataclasses
import re
from collections import OrderedDict
from collections.abc import Iterable
from enum import Enum, Flag, IntEnum, IntFlag
from ipaddress import IPv6Address
from typing import Any
from uuid import UUID

from resplock.client.decorator.references import is_a, reachable

UNNAMED_FLAG = "the text of combined or empty flags depends on the Python version; use their .value"
_ADDRESS = "it contains a memory address; use a stable attribute, such as an ID"
_SET = "the order of a set differs between processes; sort it in a key function"
_MIXED_ENUM = (
    "the text of this enum depends on the Python version; to keep the key that str.format gives, "
    "use {field!s} on Python 3.11 or later, and {field.value} on earlier versions"
)

_PLAIN_TYPES = frozenset({str, bytes, int, float, bool, type(None), UUID})
_OBJECTS_MAX = 2000
"""How many objects are inspected, in addition to one for each character of the text."""
_LONG_NUMBER = re.compile(r"[0-9a-fA-F]{8,}")
_REPR_ADDRESS = re.compile(r"\bat (0x[0-9a-fA-F]{6,})")
_NESTED_TEXT = re.compile(r"[<{(]|::ffff:")
"""Matches the text of every value that `_nested_problem` rejects."""


def find_problem(value: Any, conversion: str | None, text: str) -> str | None:
    """Return why `text` is unstable and what to do about it, or None.

    `text` is the result of formatting `value`, with the conversion "s", "r" or "a", or with none.
    """
    if type(value) in _PLAIN_TYPES:
        return None
    if hasattr(type(value), "_get_current_object"):  # a proxy of Werkzeug or Celery
        value = value._get_current_object()
    # The default text is `<Name object at 0x...>`.
    if all(_inherits(value, each, object) for each in ("__repr__", "__str__", "__format__")):
        return _ADDRESS
    if isinstance(value, Enum) and (problem := _enum_problem(value, conversion)):
        return problem
    # Skip the costly walk if the text has nothing that could be unstable.
    if not any(each.search(text) for each in (_NESTED_TEXT, _LONG_NUMBER, _REPR_ADDRESS)):
        return None
    parts = _parts([value], text)
    if _has_id(text, parts) or _has_unexplained_address(text, parts):
        return _ADDRESS
    return next(filter(None, (_nested_problem(each, text) for each in parts)), None)


def contains_address_of(text: str, values: Iterable[Any]) -> bool:
    """Return whether `text` shows the address of one of the values, or of an object inside them."""
    # Without "0x", inspecting all arguments for every key with a UUID would cost too much.
    return "0x" in text and _has_id(text, _parts(values, text))


def is_unnamed_flag(value: Any) -> bool:
    """Return whether `value` is a combination of flags that has no name in its class."""
    return is_a(value, Flag) and value._name_ not in type(value).__members__


def _parts(values: Iterable[Any], text: str) -> list[Any]:
    # A collection with more items than the text has characters cannot be shown in full.
    return list(reachable(values, limit=_OBJECTS_MAX + len(text), width=256 + 2 * len(text)))


def _has_id(text: str, parts: list[Any]) -> bool:
    """Return whether the text has the `id` of one of the parts, in hexadecimal or decimal."""
    numbers = set()
    for digits in _LONG_NUMBER.findall(text):
        numbers.add(int(digits, 16))
        if digits.isdigit() and len(digits) <= 20:  # the longest 64-bit address
            numbers.add(int(digits))
    # A low address could equal an application's number by chance.
    return any(id(each) in numbers and id(each) >= 2**32 for each in parts)


def _has_unexplained_address(text: str, parts: list[Any]) -> bool:
    """Return whether the text has an "at 0x..." that does not come from a string or number in the value."""
    return any(
        not any(_explains(each, address) for each in parts)
        for address in _REPR_ADDRESS.findall(text)
    )


def _explains(part: Any, address: str) -> bool:
    """Return whether an address (`0x...`) is this part's own data, and therefore stable."""
    if is_a(part, str):
        return str.__contains__(part, address[2:])
    if is_a(part, (bytes, bytearray)):
        return address[2:].encode() in part
    return type(part) is int and part == int(address, 16)


def _nested_problem(part: Any, text: str) -> str | None:
    """Check an object that may or may not be shown in the text."""
    # A set of one item has only one order, and one with more items than characters is not shown in full.
    if is_a(part, (set, frozenset)):
        if (
            "{" in text
            and _inherits(part, "__repr__", set, frozenset)
            and 1 < len(part) < len(text)
        ):
            return _SET if _shows_set(text, part) else None
    elif is_a(part, Enum):
        if is_unnamed_flag(part) and _inherits(part, "__repr__", Flag) and repr(part) in text:
            return UNNAMED_FLAG
        if dataclasses.is_dataclass(part) and repr(part) in text:
            return "the repr of a dataclass enum depends on the Python version; use its .name"
    elif is_a(part, OrderedDict):
        name = type(part).__name__
        if _inherits(part, "__repr__", OrderedDict) and (
            f"{name}([(" in text or f"{name}({{" in text
        ):
            return "the text of an OrderedDict depends on the Python version; use its items"
    elif is_a(part, IPv6Address) and part.ipv4_mapped is not None and str(part) in text:
        return "the text of an IPv4-mapped address depends on the Python version; use .ipv4_mapped"
    return None


def _shows_set(text: str, items: Any) -> bool:
    try:
        return "{" + ", ".join(map(repr, items)) + "}" in text
    except Exception:  # noqa: BLE001 (a set that cannot be printed is not in the text)
        return False


def _enum_problem(member: Enum, conversion: str | None) -> str | None:
    """Check for the changes of Python 3.11 to the `format` and `str` of enums."""
    if any(base.__module__ == "django.db.models.enums" for base in type(member).__mro__):
        return None  # Django's choices print their value on every version
    is_int_enum = isinstance(member, (IntEnum, IntFlag))
    if conversion == "s" and is_int_enum and _inherits(member, "__str__", IntEnum, IntFlag):
        return (
            "str() of an IntEnum or IntFlag depends on the Python version; use its .value or .name"
        )
    if conversion in ("r", "a") or not _inherits(member, "__str__", Enum, Flag):
        return None
    if conversion is None:
        if is_int_enum or not _inherits(member, "__format__", Enum):
            return None
        # An enum with a mixed-in type, such as `(str, Enum)`, formatted as its value before Python 3.11.
        if getattr(type(member), "_member_type_", object) is not object:
            return UNNAMED_FLAG if is_unnamed_flag(member) else _MIXED_ENUM
    return UNNAMED_FLAG if is_unnamed_flag(member) else None


def _inherits(value: Any, method: str, *bases: type) -> bool:
    """Return whether the value's class has the same `method` as one of the bases."""
    return any(getattr(type(value), method) is getattr(base, method) for base in bases)
