"""Lay out tables, sentences and shell commands for a terminal of a given width. Pure.

Invariants: no line is wider than the terminal, and the cells of a row are on one line. A cell that does not
fit is shortened, and repeated in full below its row.
"""

import shlex
import unicodedata
from collections.abc import Iterator, Sequence
from typing import NamedTuple

INDENT = "    "
_SEPARATOR = "  "
_ELLIPSIS = "..."
_NAME_WIDTHS = (("OWNER", 13), ("LOCK", 32), ("CLIENT", 40))
"""The columns that are narrowed first, in order, and the width of the longest cell that they then keep."""
_NAME_WIDTH_MIN = 13
_REMOVABLE = ("OWNER", "ADDRESS")
"""The columns that are removed, in order, if that is not enough."""


class Row(NamedTuple):
    """The cells of a row by column heading, and the lines below it, which must fit already."""

    cells: dict[str, str]
    details: Sequence[str] = ()
    minor: Sequence[str] = ()
    """The headings of the cells that are not worth repeating if they do not fit."""


def text_width(text: str) -> int:
    """Return the number of terminal columns that printable text occupies."""
    return len(text) if text.isascii() else sum(map(_character_width, text))


def _character_width(character: str) -> int:
    # The emoji selector has no width itself, but widens the character before it.
    if unicodedata.category(character) in ("Mn", "Me") and character != "\ufe0f":
        return 0
    return 2 if unicodedata.east_asian_width(character) in "WF" else 1


def _head(text: str, width: int) -> str:
    """Return the longest start of `text` that fits."""
    for index, character in enumerate(text):
        width -= _character_width(character)
        if width < 0:
            return text[:index]
    return text


def _shorten(text: str, width: int) -> str:
    """Remove the middle of text that does not fit, because similar names differ at their start or end."""
    if text_width(text) <= width:
        return text
    room = width - len(_ELLIPSIS)
    return _head(text, room - room // 2) + _ELLIPSIS + _head(text[::-1], room // 2)[::-1]


def wrap(text: str, width: int, indent: str = "", hanging: str = INDENT) -> Iterator[str]:
    """Break text at spaces, and inside words that are longer than a line."""
    while text_width(indent + text) > width:
        head = _head(text, width - len(indent))
        words, _, rest = text[: len(head) + 1].rpartition(" ")
        next_word = text[len(words) + 1 :].partition(" ")[0]
        if words and text_width(hanging + next_word) <= width:
            head, text = words, rest + text[len(head) + 1 :]
        else:
            text = text[len(head) :]
        yield indent + head
        indent = hanging
    yield indent + text


def wrap_command(words: Sequence[str], width: int) -> Iterator[str]:
    """Quote a command for a POSIX shell, and continue it with backslashes where it does not fit."""
    room, line = width - len(" \\"), INDENT[:-1]
    for word in words:
        if line.strip() and text_width(f"{line} {shlex.quote(word)}") > room:
            yield f"{line} \\"
            line = INDENT * 2
        else:
            line += " "
        while text_width(line + shlex.quote(word)) > room:
            piece = _head(word, room)
            while text_width(line + shlex.quote(piece)) > room:
                piece = piece[:-1]
            yield f"{line}{shlex.quote(piece)}\\"
            line, word = "", word[len(piece) :]  # an indent would end the word
        line += shlex.quote(word)
    yield line


def table(rows: Sequence[Row], width: int) -> Iterator[str]:
    """Yield the headings and the rows. All rows have the same headings; empty columns are omitted."""
    if not rows:
        return
    headings = [name for name in rows[0].cells if any(row.cells[name] for row in rows)]
    widths = _fit({name: [text_width(row.cells[name]) for row in rows] for name in headings}, width)
    for row in (Row({name: name for name in headings}, minor=headings), *rows):
        cells = [(_shorten(row.cells[name] or "-", size), size) for name, size in widths.items()]
        yield _SEPARATOR.join(
            text + " " * (size - text_width(text)) for text, size in cells
        ).rstrip()
        rest = [
            f"{name.lower()} {row.cells[name]}"
            for name in headings
            if text_width(row.cells[name]) > widths.get(name, 0) and name not in row.minor
        ]
        together = ", ".join(rest)
        for text in [together] if 0 < text_width(together) <= width - len(INDENT) else rest:
            yield from wrap(text, width, INDENT)
        yield from row.details


def _fit(cells: dict[str, list[int]], width: int) -> dict[str, int]:
    """Return the width of each column that is shown. cells: the widths of each column's cells."""

    def excess(widths: dict[str, int]) -> int:
        return sum(widths.values()) + len(_SEPARATOR) * (len(widths) - 1) - width

    for removed in range(len(_REMOVABLE) + 1):
        shown = [name for name in cells if name not in _REMOVABLE[:removed]]
        widths = {name: max(len(name), *cells[name]) for name in shown}
        for name, kept in _NAME_WIDTHS:
            if name in widths and excess(widths) > 0:
                # Longer cells are repeated anyway, so they need not take room from other columns.
                floor = max([_NAME_WIDTH_MIN, *(size for size in cells[name] if size <= kept)])
                widths[name] = max(widths[name] - excess(widths), min(floor, widths[name]))
        if excess(widths) <= 0:
            break
    while excess(widths) > 0:
        widths[max(widths, key=widths.__getitem__)] -= 1
    return widths
