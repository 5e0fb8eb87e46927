"""Parse a command's syntax line, in the notation of the Redis manual, into `Argument` objects.

    LOCK.KEEPALIVE owner [TTL ms] [VERSIONS n key version [key version ...]]

    owner                      a value
    WITHSCORES                 an upper-case word is a literal keyword (token)
    [...]                      optional
    <ON | OFF>, [NX | XX]      a choice
    [TTL ms]                   an option: a keyword and its values
    key [key ...]              a repetition; the brackets must repeat the preceding words
    n key [key ...]            a counted list, if the type of `n` is a `ListLength`

Pure. `arguments.format_syntax` is the inverse. Errors name the command and the position. Parsing is lazy, so
the tests parse every command to surface these errors.
"""

import re
from typing import Any, NoReturn

from msgspec.structs import replace

from resplock.resp.arguments import (
    Argument,
    Block,
    Decimal,
    Integer,
    ListLength,
    OneOf,
    PureToken,
    Text,
)
from resplock.resp.page_parser import ArgumentDoc, ArgumentTypes, Glossary, Page, parse_command_name

_WORDS = re.compile(r"\.\.\.|[][<>|]|[^][<>|\s]+")


def parse_arguments(page: Page, where: ArgumentTypes, glossary: Glossary) -> tuple[Argument, ...]:
    """Return a command's arguments. Raises ValueError if the declaration is invalid.

    where: the command's own argument types, which override the glossary.
    """
    name = parse_command_name(page.syntax)
    words = _WORDS.findall(page.syntax, len(name))
    items = _SyntaxParser(name, words, {**glossary.types, **where}).parse()
    builder = _ArgumentBuilder(name, page.argument_docs, where, glossary)
    arguments = tuple([builder.build(item, "") for item in items])
    builder.check_all_used()
    return arguments


class _SyntaxNode:
    """A node of the syntax tree: a value, a keyword, a choice or a sequence."""

    def __init__(self, start: int, name: str = "") -> None:
        self.start = start
        """The index of the node's first word in the syntax line."""
        self.name = name
        self.token = ""
        """The keyword that introduces the node, if any."""
        self.children: list[_SyntaxNode] = []
        self.is_choice = False
        self.optional = False
        self.multiple = False
        self.count: ListLength | None = None
        """The allowed length, if the node is a counted list."""

    @property
    def label(self) -> str:
        """The label that identifies the item in `*` lines and in `ArgumentTypes`."""
        if self.token:
            return self.token
        separator = " | " if self.is_choice else " "
        label = self.name or separator.join(each.label for each in self.children)
        return f"{label} ..." if self.multiple or self.count else label


class _SyntaxParser:
    """A recursive descent parser that turns the words of a syntax line into `_SyntaxNode` trees."""

    def __init__(self, command: str, words: list[str], types: ArgumentTypes) -> None:
        self._command = command
        self._words = words
        self._types = types
        self._position = 0

    def parse(self) -> list[_SyntaxNode]:
        items = self._parse_items("")
        if self._position < len(self._words):
            self._fail(f"unexpected {self._next!r}")
        return items

    def _fail(self, reason: str) -> NoReturn:
        before = " ".join((self._command, *self._words[: self._position]))
        raise ValueError(f"{self._command}: {reason} after {before!r}")

    @property
    def _next(self) -> str:
        return self._words[self._position] if self._position < len(self._words) else ""

    def _parse_items(self, token: str) -> list[_SyntaxNode]:
        """Parse items up to the end of a bracket or an alternative. `token` is the preceding keyword."""
        items: list[_SyntaxNode] = []
        while self._next not in ("", "]", ">", "|", "..."):
            start = self._position
            if self._next not in ("[", "<"):
                items.append(_SyntaxNode(start, self._next))
                self._position += 1
            elif item := self._parse_bracket():
                items.append(item)
            else:
                self._mark_repeated(items, start)
        return self._merge_counted_lists(items, token)

    def _parse_bracket(self) -> _SyntaxNode | None:
        """Parse `[...]` or `<...>`. Return None if it is a repetition of the preceding items."""
        opened = self._next
        self._position += 1
        item = self._parse_alternative()
        if self._next == "|":
            choice = _SyntaxNode(item.start)
            choice.is_choice = True
            choice.children.append(item)
            while self._next == "|":
                self._position += 1
                choice.children.append(self._parse_alternative())
            item = choice
        repeats = self._next == "..."
        self._position += repeats
        closed = "]" if opened == "[" else ">"
        if self._next != closed:
            self._fail(f"{closed!r} is missing")
        self._position += 1
        item.optional = opened == "["
        return None if repeats else item

    def _parse_alternative(self) -> _SyntaxNode:
        """Parse one alternative, or the whole content of a bracket without alternatives."""
        start, token = self._position, ""
        if self._next.isupper():
            token = self._next
            self._position += 1
        items = self._parse_items(token)
        if not items and not token:
            self._fail("a word is missing")
        if len(items) == 1 and not (token and items[0].token):
            item = items[0]
        else:
            item = _SyntaxNode(start)
            item.children = items
        if token and item.multiple and item.start == start and not item.is_choice:
            # In `GET pattern [GET pattern ...]` the keyword repeats too, so wrap the option in a block.
            item.multiple, item.token = False, token
            whole = _SyntaxNode(start)
            whole.children, whole.multiple = [item], True
            return whole
        item.start, item.token = start, item.token or token
        return item

    def _mark_repeated(self, items: list[_SyntaxNode], start: int) -> None:
        """Mark as repeatable the trailing items that the bracket at `start` repeats."""
        # The words between `[` and the final `...` and `]`.
        repeated_words = self._words[start + 1 : self._position - 2]
        first = start - len(repeated_words)
        repeated = [item for item in items if item.start >= first]
        if self._words[max(first, 0) : start] != repeated_words or not repeated:
            self._fail("the repetition does not match the preceding words")
        item = repeated[0]
        if len(repeated) > 1:
            item = _SyntaxNode(first)
            item.children = repeated
        item.start, item.multiple = first, True
        items[-len(repeated) :] = [item]

    def _merge_counted_lists(self, items: list[_SyntaxNode], token: str) -> list[_SyntaxNode]:
        """Merge each repeated item with a preceding `ListLength` into a counted list."""
        for at in range(len(items) - 1, 0, -1):
            name = items[at - 1].name
            if items[at].multiple and name:
                count = self._types.get(f"{token} {name}", self._types.get(name))
                if isinstance(count, ListLength):
                    items[at].count, items[at].multiple = replace(count, name=name), False
                    del items[at - 1]
        return items


class _ArgumentBuilder:
    """Builds `Argument` objects from syntax items, their declared types and their descriptions."""

    def __init__(
        self,
        command: str,
        argument_docs: dict[str, list[ArgumentDoc]],
        where: ArgumentTypes,
        glossary: Glossary,
    ) -> None:
        self._command = command
        self._argument_docs = argument_docs
        self._where = where
        self._glossary = glossary
        self._used: dict[str, int] = {}
        """The labels that matched an item, each with the number of times that its `*` lines were used."""

    def check_all_used(self) -> None:
        """Raise ValueError if a declared type or a `*` line matches nothing in the syntax line."""
        counts = {label for label, kind in self._where.items() if isinstance(kind, ListLength)}
        for label in {*self._where, *self._argument_docs} - counts - set(self._used):
            raise ValueError(f"{self._command}: its syntax has no {label!r}")

    def build(self, item: _SyntaxNode, option: str) -> Argument:
        """Return the argument for an item. `option` is the keyword of the enclosing option, if any."""
        labels = (f"{option} {item.label}", item.label)
        kinds: tuple[type[Argument], ...] = (OneOf,) if item.is_choice else (Block,)
        if not item.children:
            kinds = (Text, Integer, Decimal, Block) if item.name else (PureToken,)
        doc, declared, shared = self._page_doc(labels), self._declared_type(labels), ArgumentDoc()
        if declared is None:
            declared, shared = self._glossary_entry(labels)
        declared = declared or kinds[0]()
        if not isinstance(declared, kinds):
            kind = type(declared).__name__
            raise ValueError(f"{self._command}: {item.label!r} cannot be of type {kind}")
        name = doc.name or declared.name or shared.name or item.name or item.token.lower()
        if not name and not item.multiple:
            raise ValueError(f"{self._command}: unnamed argument; add `* {item.label} as ...`")
        changes: dict[str, Any] = {
            "name": name or "data",
            "summary": doc.summary or declared.summary or shared.summary,
            "absent": doc.absent or declared.absent or shared.absent,
            "token": item.token,
            "optional": item.optional,
            "multiple": item.multiple,
            "counted": item.count,
        }
        if item.children:
            parts = [self.build(each, item.token or option) for each in item.children]
            changes["arguments"] = tuple(parts)
        elif item.name and item.token and not declared.field:
            changes["field"] = _option_field(item)
        return replace(declared, **changes)

    def _page_doc(self, labels: tuple[str, ...]) -> ArgumentDoc:
        """Return the page's `*` line for an item. Repeated labels use their lines in order."""
        for label in labels:
            if doc := self._argument_docs.get(label):
                times = self._used[label] = self._used.get(label, 0) + 1
                return doc[min(times, len(doc)) - 1]
        return ArgumentDoc()

    def _declared_type(self, labels: tuple[str, ...]) -> Argument | None:
        """Return the command's own type for an item, which overrides the glossary's type and description."""
        for label in labels:
            kind = self._where.get(label)
            if isinstance(kind, Argument):
                self._used.setdefault(label, 0)
                return kind
        return None

    def _glossary_entry(self, labels: tuple[str, ...]) -> tuple[Argument | None, ArgumentDoc]:
        """Return the glossary's type and description for an item."""
        types, argument_docs = self._glossary.types, self._glossary.argument_docs
        kind = next((types[label] for label in labels if label in types), None)
        doc = next(
            (argument_docs[label] for label in labels if label in argument_docs), ArgumentDoc()
        )
        return kind if isinstance(kind, Argument) else None, doc


def _option_field(item: _SyntaxNode) -> str:
    """Return the field name for an option's value: `ttl_ms` for `TTL ms`, and `count` for `COUNT n`."""
    field = item.token.lower().replace("-", "_")
    return f"{field}_ms" if item.name == "ms" else field
