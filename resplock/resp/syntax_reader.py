"""Parse a command's syntax line, in the notation of the Redis manual, into `Argument` objects.

    LOCK.KEEPALIVE owner [TTL ms] [VERSIONS n key version [key version ...]]

    owner                      a value
    WITHSCORES                 an upper-case word is a literal keyword (token)
    [...]                      optional
    <ON | OFF>, [NX | XX]      a choice
    [TTL ms]                   an option: a keyword and its values
    key [key ...]              a repetition; the brackets must repeat the preceding words
    n key [key ...]            a counted list, if the type of `n` is a `Count`

Pure. `arguments.syntax` is the inverse. Errors name the command and the position. Parsing is lazy, so the
tests parse every command to surface these errors.
"""

from __future__ import annotations

import re
from typing import Any, NoReturn

from msgspec.structs import replace

from resplock.resp.arguments import Argument, Block, Count, Decimal, Integer, OneOf, PureToken, Text
from resplock.resp.notation import Explained, Glossary, Page, Types, name_in

_WORDS = re.compile(r"\.\.\.|[][<>|]|[^][<>|\s]+")


def read_arguments(page: Page, where: Types, glossary: Glossary) -> tuple[Argument, ...]:
    """Return a command's arguments. Raises ValueError if the declaration is invalid.

    where: the command's own argument types, which override the glossary.
    """
    name = name_in(page.syntax)
    words = _WORDS.findall(page.syntax, len(name))
    items = _Reader(name, words, {**glossary.types, **where}).read()
    maker = _Maker(name, page.explained, where, glossary)
    arguments = tuple([maker.argument(item, "") for item in items])
    maker.check()
    return arguments


class _Item:
    """A node of the syntax tree: a value, a keyword, a choice or a sequence."""

    def __init__(self, begin: int, name: str = "") -> None:
        self.begin = begin
        self.name = name
        self.token = ""
        self.inside: list[_Item] = []
        self.is_choice = False
        self.optional = False
        self.multiple = False
        self.count: Count | None = None

    @property
    def label(self) -> str:
        """The label that identifies the item in `*` lines and in `Types`."""
        if self.token:
            return self.token
        joint = " | " if self.is_choice else " "
        label = self.name or joint.join(each.label for each in self.inside)
        return f"{label} ..." if self.multiple or self.count else label


class _Reader:
    """A recursive descent parser that turns the words of a syntax line into `_Item` trees."""

    def __init__(self, command: str, words: list[str], types: Types) -> None:
        self._command = command
        self._words = words
        self._types = types
        self._at = 0

    def read(self) -> list[_Item]:
        items = self._items("")
        if self._at < len(self._words):
            self._fail(f"unexpected {self._next!r}")
        return items

    def _fail(self, why: str) -> NoReturn:
        before = " ".join((self._command, *self._words[: self._at]))
        raise ValueError(f"{self._command}: {why} after {before!r}")

    @property
    def _next(self) -> str:
        return self._words[self._at] if self._at < len(self._words) else ""

    def _items(self, token: str) -> list[_Item]:
        """Parse items up to the end of a bracket or an alternative. `token` is the preceding keyword."""
        items: list[_Item] = []
        while self._next not in ("", "]", ">", "|", "..."):
            begin = self._at
            if self._next not in ("[", "<"):
                items.append(_Item(begin, self._next))
                self._at += 1
            elif item := self._bracket():
                items.append(item)
            else:
                self._repeat(items, begin)
        return self._counted(items, token)

    def _bracket(self) -> _Item | None:
        """Parse `[...]` or `<...>`. Return None if it is a repetition of the preceding items."""
        opened = self._next
        self._at += 1
        item = self._row()
        if self._next == "|":
            choice = _Item(item.begin)
            choice.is_choice = True
            choice.inside.append(item)
            while self._next == "|":
                self._at += 1
                choice.inside.append(self._row())
            item = choice
        repeats = self._next == "..."
        self._at += repeats
        closed = "]" if opened == "[" else ">"
        if self._next != closed:
            self._fail(f"{closed!r} is missing")
        self._at += 1
        item.optional = opened == "["
        return None if repeats else item

    def _row(self) -> _Item:
        """Parse one alternative, or the whole content of a bracket without alternatives."""
        begin, token = self._at, ""
        if self._next.isupper():
            token = self._next
            self._at += 1
        items = self._items(token)
        if not items and not token:
            self._fail("a word is missing")
        if len(items) == 1 and not (token and items[0].token):
            item = items[0]
        else:
            item = _Item(begin)
            item.inside = items
        if token and item.multiple and item.begin == begin and not item.is_choice:
            # In `GET pattern [GET pattern ...]` the keyword repeats too, so wrap the option in a block.
            item.multiple, item.token = False, token
            whole = _Item(begin)
            whole.inside, whole.multiple = [item], True
            return whole
        item.begin, item.token = begin, item.token or token
        return item

    def _repeat(self, items: list[_Item], begin: int) -> None:
        """Mark as repeatable the trailing items that the bracket at `begin` repeats."""
        again = self._words[begin + 1 : self._at - 2]
        first = begin - len(again)
        repeated = [item for item in items if item.begin >= first]
        if self._words[max(first, 0) : begin] != again or not repeated:
            self._fail("the repetition does not match the preceding words")
        item = repeated[0]
        if len(repeated) > 1:
            item = _Item(first)
            item.inside = repeated
        item.begin, item.multiple = first, True
        items[-len(repeated) :] = [item]

    def _counted(self, items: list[_Item], token: str) -> list[_Item]:
        """Merge each repeated item with a preceding `Count` into a counted list."""
        for at in range(len(items) - 1, 0, -1):
            name = items[at - 1].name
            if items[at].multiple and name:
                count = self._types.get(f"{token} {name}", self._types.get(name))
                if isinstance(count, Count):
                    items[at].count, items[at].multiple = replace(count, name=name), False
                    del items[at - 1]
        return items


class _Maker:
    """Builds `Argument` objects from syntax items, their declared types and their descriptions."""

    def __init__(
        self, command: str, explained: dict[str, list[Explained]], where: Types, glossary: Glossary
    ) -> None:
        self._command = command
        self._explained = explained
        self._where = where
        self._glossary = glossary
        self._used: dict[str, int] = {}

    def check(self) -> None:
        """Raise ValueError if a declared type or a `*` line matches nothing in the syntax line."""
        counts = {label for label, kind in self._where.items() if isinstance(kind, Count)}
        for label in {*self._where, *self._explained} - counts - set(self._used):
            raise ValueError(f"{self._command}: its syntax has no {label!r}")

    def argument(self, item: _Item, option: str) -> Argument:
        """Return the argument for an item. `option` is the keyword of the enclosing option, if any."""
        labels = (f"{option} {item.label}", item.label)
        kinds: tuple[type[Argument], ...] = (OneOf,) if item.is_choice else (Block,)
        if not item.inside:
            kinds = (Text, Integer, Decimal, Block) if item.name else (PureToken,)
        said, declared, shared = self._said(labels), self._declared(labels), Explained()
        if declared is None:
            declared, shared = self._known(labels)
        declared = declared or kinds[0]()
        if not isinstance(declared, kinds):
            kind = type(declared).__name__
            raise ValueError(f"{self._command}: {item.label!r} cannot be of type {kind}")
        name = said.name or declared.name or shared.name or item.name or item.token.lower()
        if not name and not item.multiple:
            raise ValueError(f"{self._command}: unnamed argument; add `* {item.label} as ...`")
        changes: dict[str, Any] = {
            "name": name or "data",
            "summary": said.summary or declared.summary or shared.summary,
            "absent": said.absent or declared.absent or shared.absent,
            "token": item.token,
            "optional": item.optional,
            "multiple": item.multiple,
            "counted": item.count,
        }
        if item.inside:
            parts = [self.argument(each, item.token or option) for each in item.inside]
            changes["arguments"] = tuple(parts)
        elif item.name and item.token and not declared.field:
            changes["field"] = _field_of(item)
        return replace(declared, **changes)

    def _said(self, labels: tuple[str, ...]) -> Explained:
        """Return the page's `*` line for an item. Repeated labels use their lines in order."""
        for label in labels:
            if said := self._explained.get(label):
                times = self._used[label] = self._used.get(label, 0) + 1
                return said[min(times, len(said)) - 1]
        return Explained()

    def _declared(self, labels: tuple[str, ...]) -> Argument | None:
        """Return the command's own type for an item, which overrides the glossary's type and description."""
        for label in labels:
            kind = self._where.get(label)
            if isinstance(kind, Argument):
                self._used.setdefault(label, 0)
                return kind
        return None

    def _known(self, labels: tuple[str, ...]) -> tuple[Argument | None, Explained]:
        """Return the glossary's type and description for an item."""
        types, explained = self._glossary.types, self._glossary.explained
        kind = next((types[label] for label in labels if label in types), None)
        said = next((explained[label] for label in labels if label in explained), Explained())
        return kind if isinstance(kind, Argument) else None, said


def _field_of(item: _Item) -> str:
    """Return the field name for an option's value: `ttl_ms` for `TTL ms`, and `count` for `COUNT n`."""
    field = item.token.lower().replace("-", "_")
    return f"{field}_ms" if item.name == "ms" else field
