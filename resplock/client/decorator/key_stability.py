"""Detect text in a key that would differ between processes.

A check needs evidence in both the text and the value. The text alone would condemn a string that looks like
an address, and the value alone would condemn an object that has a set but does not print it.
"""

import re
from collections.abc import Iterable
from typing import Any
from uuid import UUID

from resplock.client.decorator.references import is_a, reachable

_ADDRESS = "it contains a memory address; use a stable attribute, such as an ID"
_SET = "the order of a set differs between processes; sort it in a key function"

_PLAIN_TYPES = frozenset({str, bytes, int, float, bool, type(None), UUID})
_OBJECTS_MAX = 2000
"""How many objects are inspected, in addition to one for each character of the text."""
_LONG_NUMBER = re.compile(r"[0-9a-fA-F]{8,}")
_REPR_ADDRESS = re.compile(r"\bat (0x[0-9a-fA-F]{6,})")


def find_problem(value: Any, text: str) -> str | None:
    """Return why `text` is unstable and what to do about it, or None.

    `text` is the result of formatting `value`, with or without a conversion.
    """
    if type(value) in _PLAIN_TYPES:
        return None
    if hasattr(type(value), "_get_current_object"):  # a proxy of Werkzeug or Celery
        value = value._get_current_object()
    # The default text is `<Name object at 0x...>`.
    if all(_inherits(value, each, object) for each in ("__repr__", "__str__", "__format__")):
        return _ADDRESS
    # Skip the costly walk if the text has nothing that could be unstable.
    if "{" not in text and not _LONG_NUMBER.search(text) and not _REPR_ADDRESS.search(text):
        return None
    parts = _parts([value], text)
    if _has_id(text, parts) or _has_unexplained_address(text, parts):
        return _ADDRESS
    return _SET if "{" in text and any(_shows_set(text, each) for each in parts) else None


def contains_address_of(text: str, values: Iterable[Any]) -> bool:
    """Return whether `text` shows the address of one of the values, or of an object inside them."""
    # Without "0x", inspecting all arguments for every key with a UUID would cost too much.
    return "0x" in text and _has_id(text, _parts(values, text))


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


def _shows_set(text: str, part: Any) -> bool:
    """Return whether `part` is a set whose items the text shows in iteration order."""
    if not (is_a(part, (set, frozenset)) and _inherits(part, "__repr__", set, frozenset)):
        return False
    # A set of one item has only one order, and one with more items than characters is not shown in full.
    if not 1 < len(part) < len(text):
        return False
    try:
        return "{" + ", ".join(map(repr, part)) + "}" in text
    except Exception:  # noqa: BLE001 (a set that cannot be printed is not in the text)
        return False


def _inherits(value: Any, method: str, *bases: type) -> bool:
    """Return whether the value's class has the same `method` as one of the bases."""
    return any(getattr(type(value), method) is getattr(base, method) for base in bases)
