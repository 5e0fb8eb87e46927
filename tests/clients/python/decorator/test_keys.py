"""The keys of `locked`: the text of `str.format`, or TypeError if that text is not the same everywhere."""

import datetime
import functools
import ipaddress
import threading
import weakref
from collections import OrderedDict, deque, namedtuple
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum, Flag, IntEnum, IntFlag
from http import HTTPStatus
from pathlib import PurePosixPath
from types import MappingProxyType, SimpleNamespace
from typing import Any
from unittest.mock import Mock
from uuid import UUID

import pytest

from resplock.client.decorator.keys import compile_key

pytestmark = pytest.mark.fast


class Order:
    id = 7

    def ship(self) -> None: ...


@dataclass
class Box:
    item: Any
    hidden: Any = field(default=None, repr=False)


class Printed:
    """Has the text that a function computes from its value."""

    def __init__(self, value: Any, show: Any) -> None:
        self.value, self.show = value, show

    def __repr__(self) -> str:
        return self.show(self.value)


class Named:
    """Has a stable `str`, but the default `repr`."""

    def __str__(self) -> str:
        return "named"


class Text(str):
    pass


class Color(Enum):
    RED = "red"


class Region(str, Enum):  # noqa: UP042 (the mixin is under test)
    EU = "eu"


class Zone(str, Enum):  # noqa: UP042 (the mixin is under test)
    A = "a"
    __str__ = str.__str__


class Level(IntEnum):
    HIGH = 2


class Access(Flag):
    READ = 1
    WRITE = 2
    RUN = 4
    EDIT = 3


class Mode(IntFlag):
    READ = 1
    WRITE = 2


Pair = namedtuple("Pair", "left right")
LOOKALIKE = "<Order object at 0x7f3a5c2b1d90>"
TAGS = frozenset("abcdefgh")
ORDER = Order()


def nested(value: Any, depth: int) -> Any:
    return functools.reduce(lambda inner, _: [inner], range(depth), value)


def cycle() -> list[Any]:
    made: list[Any] = [1]
    made.append(made)
    return made


STABLE = [
    ("o/{x}", 42, "o/42"),
    ("{{{x:05d}}}", 42, "{00042}"),
    ("{x!r:>6}", "é", "   'é'"),
    ("{x!a}", ["é"], "['\\xe9']"),
    ("{x}", b"a", "b'a'"),
    ("{x}", (None, True, 1.5), "(None, True, 1.5)"),
    ("{x}", Decimal("1.50"), "1.50"),
    ("{x}", [UUID(int=1)], "[UUID('00000000-0000-0000-0000-000000000001')]"),
    ("{x:%Y/%m}", datetime.date(2024, 2, 3), "2024/02"),
    ("{x}", ipaddress.ip_address("2001:db8::1"), "2001:db8::1"),
    ("{x.ipv4_mapped}", ipaddress.ip_address("::ffff:1.2.3.4"), "1.2.3.4"),
    ("{x}", {"b": 1, "a": [2]}, "{'b': 1, 'a': [2]}"),
    ("{x}", Pair(1, Box("a")), "Pair(left=1, right=Box(item='a'))"),
    ("{x}", cycle(), "[1, [...]]"),
    ("{x}", int, "<class 'int'>"),
    ("{x.id}", ORDER, "7"),
    ("{x[0].item.id}", [Box(ORDER)], "7"),
    ("{x[a]}", {"a": 1, "b": ORDER, "c": TAGS}, "1"),
    ("{x.left:0{x.right}}", Pair(5, 3), "005"),
    ("{x}", Named(), "named"),
    # Data that looks like an address or a set
    ("{x}", LOOKALIKE, LOOKALIKE),
    ("{x}", Text(LOOKALIKE), LOOKALIKE),
    ("{x}", [Box(LOOKALIKE)], f"[Box(item='{LOOKALIKE}')]"),
    ("{x}", {LOOKALIKE: 1}, f"{{'{LOOKALIKE}': 1}}"),
    ("{x}", [LOOKALIKE.encode()], f"[b'{LOOKALIKE}']"),
    ("{x}", PurePosixPath("/dump at 0x7f3a5c2b1d90"), "/dump at 0x7f3a5c2b1d90"),
    ("{x:#x}", 0x7F3A5C2B1D90, "0x7f3a5c2b1d90"),
    ("{x}", Printed(0x40001000, "<port at {:#x}>".format), "<port at 0x40001000>"),
    ("{x}", ["{'a', 'b'}"], "[\"{'a', 'b'}\"]"),
    # Unstable parts that the text does not show
    ("{x}", Box({1: 2}, [ORDER, TAGS]), "Box(item={1: 2})"),
    ("{x}", Printed({"b", "a"}, lambda tags: str(sorted(tags))), "['a', 'b']"),
    ("{x}", [set(), {"a"}], "[set(), {'a'}]"),
    # Enums
    ("{x} {x!s} {x!r}", Color.RED, "Color.RED Color.RED <Color.RED: 'red'>"),
    ("{x.value} {x.name} {x!s} {x!r}", Region.EU, "eu EU Region.EU <Region.EU: 'eu'>"),
    ("{x}", [Region.EU], "[<Region.EU: 'eu'>]"),
    ("{x} {x!s} {x:>2}", Zone.A, "a a  a"),
    ("{x} {x:03d} {x!r}", Level.HIGH, "2 002 <Level.HIGH: 2>"),
    ("{x}", HTTPStatus.OK, "200"),
    ("{x} {x!r} {x.name}", Access.EDIT, "Access.EDIT <Access.EDIT: 3> EDIT"),
    ("{x.value}", Access.READ | Access.RUN, "5"),
    ("{x}", Mode.READ | Mode.WRITE, "3"),
    ("{x}", Region.EU, "Region.EU"),
    ("{x!s}", Level.HIGH, "2"),
    ("{x} {x.name}", Access.READ | Access.RUN, "Access.READ|RUN READ|RUN"),
    ("{x}", [OrderedDict(a=1)], "[OrderedDict({'a': 1})]"),
    ("{x}", ipaddress.ip_address("::ffff:1.2.3.4"), "::ffff:1.2.3.4"),
]
"""Templates, arguments, and their keys, which must be the same on every supported Python."""

UNSTABLE = [
    ("{x}", ORDER, "address"),
    ("{x}", [ORDER], "address"),
    ("{x}", Box(ORDER), "address"),
    ("{x}", {"a": (Pair(1, deque([SimpleNamespace(b=ORDER)])),)}, "address"),
    ("{x}", {ORDER: 1}, "address"),
    ("{x}", MappingProxyType({1: ORDER}), "address"),
    ("{x}", nested(ORDER, 200), "address"),
    ("{x}", [*range(20000), ORDER], "address"),
    ("{x}", [LOOKALIKE, ORDER], "address"),
    ("{x}", [repr(ORDER), ORDER], "address"),
    ("{x}", ValueError(ORDER), "address"),
    ("{x}", ORDER.ship, "address"),
    ("{x.ship}", ORDER, "address"),
    ("{x.upper}", "a", "address"),
    ("{x[0].item}", [Box([ORDER])], "address"),
    ("{x}", nested, "address"),
    ("{x}", functools.partial(nested, 1), "address"),
    ("{x}", iter([1]), "address"),
    ("{x}", weakref.ref(ORDER), "address"),
    ("{x}", memoryview(b"a"), "address"),
    ("{x}", threading.Lock(), "address"),
    ("{x}", Mock(), "address"),
    ("{x}", Printed(ORDER, lambda order: f"order-{id(order):X}"), "address"),
    ("{x}", Printed(None, lambda _: repr(object())), "address"),
    ("{x!r}", Named(), "address"),
    ("{x!a}", Named(), "address"),
    ("{x}", [Named()], "address"),
    ("{x!s:>80}", [ORDER], "address"),
    ("{x!r:.52}", [ORDER], "address"),
    ("{x}", set(TAGS), "set"),
    ("{x!r}", TAGS, "set"),
    ("{x!a}", {"é", *TAGS}, "set"),
    ("{x}", {0, 8}, "set"),
    ("{x}", Box({"tags": [TAGS]}), "set"),
    ("{x}", Box(nested(TAGS, 200), list(range(20000))), "set"),
    ("{x.item}", Box(TAGS), "set"),
]
"""Templates, arguments, and why their text is not the same in every process."""


def key_of(key: Any, value: Any) -> Any:
    return compile_key(key, lambda x: None)(value)


@pytest.mark.parametrize(("template", "value", "key"), STABLE, ids=range(len(STABLE)))
def test_stable_key_keeps_its_text(template: str, value: Any, key: str) -> None:
    assert key_of(template, value) == key


@pytest.mark.parametrize(("template", "value", "cause"), UNSTABLE, ids=range(len(UNSTABLE)))
def test_unstable_key_is_rejected(template: str, value: Any, cause: str) -> None:
    with pytest.raises(TypeError, match=rf"^\{{x.*no stable text: .*{cause}"):
        key_of(template, value)


def test_unstable_key_from_variadic_arguments_is_rejected() -> None:
    key_for = compile_key("{args}/{kwargs}", lambda *args, **kwargs: None)
    assert key_for(1, kwargs=2) == "(1,)/{'kwargs': 2}"
    with pytest.raises(TypeError, match=r"\{kwargs\}.*address"):
        key_for(1, order=ORDER)


def test_field_may_name_an_extra_keyword_argument() -> None:
    key_for = compile_key("o/{pk}", lambda request, **kwargs: None)
    assert key_for(None, pk=3) == "o/3"
    with pytest.raises(ValueError, match=r"\{pk\} .* not an argument .* request, kwargs"):
        key_for(None)


def test_key_function_with_an_arguments_address_is_rejected() -> None:
    assert key_of(lambda x: f"o/{x}", LOOKALIKE) == f"o/{LOOKALIKE}"
    for key_function in (lambda x: f"o/{x}", lambda x: ["a", str(x.item).encode()]):
        with pytest.raises(TypeError, match="address"):
            key_of(key_function, Box(ORDER))


def test_key_function_without_a_result_is_rejected() -> None:
    with pytest.raises(TypeError, match="returned None"):
        key_of(lambda x: None, 1)
