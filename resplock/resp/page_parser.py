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

Pure. The first line is the syntax (see `syntax_parser.py`), which continues on lines that start with `[` or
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

import re
from collections.abc import Iterator, Mapping
from functools import cached_property
from types import MappingProxyType
from typing import NamedTuple

from msgspec.structs import replace

from resplock.resp.arguments import Argument, ListLength
from resplock.resp.reply_schemas import Field, Reply, RespType

type ArgumentTypes = Mapping[str, Argument | ListLength]
"""Argument types, by the labels that `*` lines use. The page supplies the remaining fields of each argument.
An unlisted value is a `Text`, and a `ListLength` is the length that precedes a list.
"""
_NO_TYPES: ArgumentTypes = MappingProxyType({})

_RESP_TYPES = "|".join(RespType)
_NAME = re.compile(r"\s*([A-Z][A-Z0-9_.-]+(?: [A-Z][A-Z0-9_.-]+)*)")
_SYNTAX = re.compile(r"\s*.*(?:\n\s*[\[<].*)*")
_ARGUMENT_DOC = re.compile(r"\* (.+?)(?: as ([\w-]+))?(?: \(default (.+?)\))?(?:: (.+))?")
_REPLY = re.compile(rf"-> ({_RESP_TYPES})(?: ([\w-]+))?: (.+)")
_FIELD = re.compile(rf"- (\w+) \(({_RESP_TYPES})( or nil)?(, optional)?\): (.+)")
_COMPLEXITY = ("O(", "Depends on ")
_TIPS = "Tips: "
_ENTRY_MARKERS = ("* ", "-> ", "- ", _TIPS, *_COMPLEXITY)


class ArgumentDoc(NamedTuple):
    """The content of a `*` line: an argument's name override, documented default and description."""

    name: str = ""
    absent: str = ""
    summary: str = ""


class Glossary:
    """Argument descriptions (`*` lines) and types that several commands share."""

    def __init__(self, text: str = "", types: ArgumentTypes = _NO_TYPES) -> None:
        self._text = text
        self.types = types

    def extended(self, text: str, types: ArgumentTypes = _NO_TYPES) -> Glossary:
        """Return a copy of the glossary with additional or overriding entries."""
        return Glossary(f"{self._text}\n{text}", {**self.types, **types})

    @cached_property
    def argument_docs(self) -> dict[str, ArgumentDoc]:
        """The parsed `*` lines, by label."""
        found = [
            _match_entry(_ARGUMENT_DOC, block, "a glossary") for block in _split_entries(self._text)
        ]
        return {label: ArgumentDoc(*groups) for label, *groups in found}


class Page:
    """A command's parsed page."""

    def __init__(self, text: str) -> None:
        syntax = _SYNTAX.match(text)
        assert syntax is not None  # the pattern matches any text
        self.syntax = " ".join(syntax[0].split())
        self.complexity = "O(1)"
        self.tips: tuple[str, ...] = ()
        self.argument_docs: dict[str, list[ArgumentDoc]] = {}
        self.replies: list[Reply] = []
        paragraphs = []
        for block in _split_entries(text[syntax.end() :]):
            if block.startswith("* "):
                label, *groups = _match_entry(_ARGUMENT_DOC, block, self.syntax)
                self.argument_docs.setdefault(label, []).append(ArgumentDoc(*groups))
            elif block.startswith("-> "):
                kind, name, when = _match_entry(_REPLY, block, self.syntax)
                self.replies.append(Reply(name or kind, RespType(kind), when))
            elif block.startswith("- "):
                reply = self.replies[-1]
                field = _field(*_match_entry(_FIELD, block, self.syntax))
                self.replies[-1] = replace(reply, fields=(*reply.fields, field))
            elif block.startswith(_COMPLEXITY):
                self.complexity = block
            elif block.startswith(_TIPS):
                self.tips = tuple(block.removeprefix(_TIPS).split())
            else:
                paragraphs.append(block)
        self.summary = paragraphs[0] if paragraphs else ""
        self.details = tuple(paragraphs[1:])


def parse_command_name(text: str) -> str:
    """Return the command name: the leading upper-case words of `text`. Raises ValueError if there are
    none."""
    found = _NAME.match(text)
    if found is None:
        raise ValueError(f"{text[:60]!r} does not start with a command name")
    return found[1]


def _split_entries(text: str) -> Iterator[str]:
    """Split the text into paragraphs and marked entries (`*`, `->` and so on), each joined into one line."""
    block: list[str] = []
    for line in map(str.strip, text.splitlines()):
        if block and (not line or line.startswith(_ENTRY_MARKERS)):
            yield " ".join(block)
            block = []
        if line:
            block.append(line)
    if block:
        yield " ".join(block)


def _match_entry(pattern: re.Pattern[str], block: str, context: str) -> tuple[str, ...]:
    """Return the regex groups of a `*`, `->` or `-` line. Raises ValueError if it is malformed."""
    found = pattern.fullmatch(block)
    if found is None:
        raise ValueError(f"{context}: cannot parse {block!r}, see {__name__}")
    return found.groups("")


def _field(name: str, kind: str, nullable: str, optional: str, summary: str) -> Field:
    return Field(name, RespType(kind), summary, bool(nullable), optional=bool(optional))
