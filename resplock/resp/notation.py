"""Parse a command's page: the text of its declaration, written in the style of the Redis manual.

    LPOS key element [RANK rank] [COUNT num-matches]
    Returns the index of matching items in a list.

    Later paragraphs appear only in the command reference.
    * RANK (default 1): The match to start from: 1 is the first, and -1 is the last.
    * COUNT (default one match): The maximum number of indexes, or 0 for all.
    -> integer: The index of the match.
    -> array: With COUNT, the indexes.
    O(N) where N is the length of the list
    Tips: nondeterministic_output

Pure. The first line is the syntax (see `syntax_reader.py`), which continues on lines that start with `[` or
`<`. The complexity defaults to O(1). The tips are Redis command tips for cluster clients.

**A `*` line** describes an argument. It starts with the argument's label:

    key              a value
    key ...          a repeated value
    TTL              an option
    LIMIT count      a value inside an option, if `count` has another meaning elsewhere
    NX | XX          a choice, labeled by the first word of each alternative
    field value ...  values that are repeated together

The label may be followed by `as NAME`, which overrides the argument's name in COMMAND DOCS, and then by
`(default TEXT)`.

**A `->` line** describes a reply: its `RespType`, and when it is sent. Two replies of the same type need
names: `-> integer unblocked: ...`. A map's fields follow on lines such as `- leader (bulk string or nil):
...`, and a field that may be absent is marked as in `(map, optional)`.

The page uses a format that readers already know. Operations, ranges and flags are declared in Python instead,
where mypy and editors can follow the names; see `command.py`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cached_property
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from resplock.resp.arguments import Argument, Count
from resplock.resp.shapes import Field, Reply, RespType

Types: TypeAlias = Mapping[str, Argument | Count]
"""Argument types, by the labels that `*` lines use. The page supplies the remaining fields of each argument.
An unlisted value is a `Text`, and a `Count` is the length that precedes a list.
"""
_NOTHING: Types = MappingProxyType({})

_KINDS = "|".join(RespType)
_NAME = re.compile(r"\s*([A-Z][A-Z0-9_.-]+(?: [A-Z][A-Z0-9_.-]+)*)")
_SYNTAX = re.compile(r"\s*.*(?:\n\s*[\[<].*)*")
_EXPLAINED = re.compile(r"\* (.+?)(?: as ([\w-]+))?(?: \(default (.+?)\))?(?:: (.+))?")
_REPLY = re.compile(rf"-> ({_KINDS})(?: ([\w-]+))?: (.+)")
_FIELD = re.compile(rf"- (\w+) \(({_KINDS})( or nil)?(, optional)?\): (.+)")
_COMPLEXITY = ("O(", "Depends on ")
_TIPS = "Tips: "
_BEGINNINGS = ("* ", "-> ", "- ", _TIPS, *_COMPLEXITY)


class Explained(NamedTuple):
    """The content of a `*` line: an argument's name override, documented default and description."""

    name: str = ""
    absent: str = ""
    summary: str = ""


class Glossary:
    """Argument descriptions (`*` lines) and types that several commands share."""

    def __init__(self, text: str = "", types: Types = _NOTHING) -> None:
        self._text = text
        self.types = types

    def extended(self, text: str, types: Types = _NOTHING) -> Glossary:
        """Return a copy of the glossary with additional or overriding entries."""
        return Glossary(f"{self._text}\n{text}", {**self.types, **types})

    @cached_property
    def explained(self) -> dict[str, Explained]:
        """The parsed `*` lines, by label."""
        found = [_parts(_EXPLAINED, block, "a glossary") for block in _blocks(self._text)]
        return {what: Explained(*said) for what, *said in found}


class Page:
    """A command's parsed page."""

    def __init__(self, text: str) -> None:
        syntax = _SYNTAX.match(text)
        assert syntax is not None  # the pattern matches any text
        self.syntax = " ".join(syntax[0].split())
        self.complexity = "O(1)"
        self.tips: tuple[str, ...] = ()
        self.explained: dict[str, list[Explained]] = {}
        self.replies: list[Reply] = []
        paragraphs = []
        for block in _blocks(text[syntax.end() :]):
            if block.startswith("* "):
                what, *said = _parts(_EXPLAINED, block, self.syntax)
                self.explained.setdefault(what, []).append(Explained(*said))
            elif block.startswith("-> "):
                kind, name, when = _parts(_REPLY, block, self.syntax)
                self.replies.append(Reply(name or kind, RespType(kind), when))
            elif block.startswith("- "):
                reply = self.replies[-1]
                field = _field(*_parts(_FIELD, block, self.syntax))
                self.replies[-1] = replace(reply, fields=(*reply.fields, field))
            elif block.startswith(_COMPLEXITY):
                self.complexity = block
            elif block.startswith(_TIPS):
                self.tips = tuple(block.removeprefix(_TIPS).split())
            else:
                paragraphs.append(block)
        self.summary = paragraphs[0] if paragraphs else ""
        self.details = tuple(paragraphs[1:])


def name_in(text: str) -> str:
    """Return the command name: the leading upper-case words of `text`. Raises ValueError if there are
    none."""
    found = _NAME.match(text)
    if found is None:
        raise ValueError(f"{text[:60]!r} does not start with a command name")
    return found[1]


def _blocks(text: str) -> Iterator[str]:
    """Split the text into paragraphs and marked entries (`*`, `->` and so on), each joined into one line."""
    block: list[str] = []
    for line in map(str.strip, text.splitlines()):
        if block and (not line or line.startswith(_BEGINNINGS)):
            yield " ".join(block)
            block = []
        if line:
            block.append(line)
    if block:
        yield " ".join(block)


def _parts(pattern: re.Pattern[str], block: str, place: str) -> tuple[str, ...]:
    """Return the regex groups of a `*`, `->` or `-` line. Raises ValueError if it is malformed."""
    found = pattern.fullmatch(block)
    if found is None:
        raise ValueError(f"{place}: cannot parse {block!r}, see {__name__}")
    return found.groups("")


def _field(name: str, kind: str, nullable: str, optional: str, summary: str) -> Field:
    return Field(name, RespType(kind), summary, bool(nullable), optional=bool(optional))
