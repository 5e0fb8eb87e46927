"""A backtracking matcher for Lua patterns that charges steps for all of its work.

Pure. Python's `re` is not used, because a match could be neither metered nor interrupted. Character classes
are those of ASCII. As in Lua, a pattern ends at a zero byte, and a malformed item is an error only when
matching reaches it. Lua 5.1 manual, section 5.4.1.
"""

import string
from typing import Final

from resplock import limits
from resplock.script.errors import BuiltinError
from resplock.script.run import Run
from resplock.script.values import Value

type _Item = tuple[int, bytes, int]
"""A pattern item: its kind, a byte set or text, and the index of a capture. A byte set is a table of 256
bytes, with 1 for a member and 0 otherwise.
"""
_ONE, _OPTIONAL, _GREEDY, _LAZY, _OPEN, _CLOSE, _BACK_REFERENCE = range(7)
_BALANCED, _FRONTIER, _AT_END, _MALFORMED, _ACCEPT = range(7, 12)
_QUANTIFIERS: Final = {b"?": _OPTIONAL, b"*": _GREEDY, b"+": _GREEDY, b"-": _LAZY}
_CAPTURES_MAX: Final = 32

_PARSE_STEPS: Final = 6
"""The cost of parsing an item, or a member of a set."""
_ITEM_STEPS: Final = 2
"""The cost of trying an item at one position."""
_SCAN_BYTES: Final = 128
_SCAN_STEPS: Final = 3
"""The cost of scanning up to `_SCAN_BYTES` for the members of a set."""
_CAPTURE_STEPS: Final = 3

# --- byte sets -----------------------------------------------------------------------------------


def _mask(members: bytes) -> int:
    """Return a byte set as an integer, which makes unions fast."""
    return sum(1 << 8 * member for member in members)


def _byte_set(mask: int) -> bytes:
    return mask.to_bytes(256, "little")


_ALL: Final = _mask(bytes(range(256)))
_CLASSES: Final = {
    "a": string.ascii_letters,
    "c": "".join(map(chr, (*range(32), 127))),
    "d": string.digits,
    "l": string.ascii_lowercase,
    "p": string.punctuation,
    "s": string.whitespace,
    "u": string.ascii_uppercase,
    "w": string.ascii_letters + string.digits,
    "x": string.hexdigits,
    "z": "\0",
}
_ESCAPE_MASKS: Final = (
    {byte: 1 << 8 * byte for byte in range(256)}
    | {ord(name): _mask(members.encode()) for name, members in _CLASSES.items()}
    | {ord(name.upper()): _ALL ^ _mask(members.encode()) for name, members in _CLASSES.items()}
)
"""What `%` matches when it is followed by each byte."""
_ESCAPE_SETS: Final = [_byte_set(_ESCAPE_MASKS[byte]) for byte in range(256)]
_PLAIN_SETS: Final = [_byte_set(_ALL if byte == ord(".") else 1 << 8 * byte) for byte in range(256)]
_PERCENT, _DASH, _CLOSING_BRACKET = b"%-]"


def _parse_set(run: Run, source: bytes, start: int) -> tuple[bytes, int]:
    """Parse the set whose `[` is just before `start`. Return it and its end. Raises BuiltinError."""
    is_negated = source.startswith(b"^", start)
    at = end = start + is_negated
    # A `]` in the first position is a member of the set, not its end.
    while end < len(source) and (end == at or source[end] != _CLOSING_BRACKET):
        run.spend(_PARSE_STEPS)
        end += 2 if source[end] == _PERCENT else 1
    if end >= len(source):
        raise BuiltinError(b"malformed pattern (missing ']')")
    mask = 0
    while at < end:
        if source[at] == _PERCENT:
            mask |= _ESCAPE_MASKS[source[at + 1]]
            at += 2
        elif source[at + 1] == _DASH and at + 2 < end:
            low, high = source[at], source[at + 2]
            # Shift out the members above `high`, then clear those below `low`.
            mask |= _ALL >> 8 * (255 - high) >> 8 * low << 8 * low
            at += 3
        else:
            mask |= 1 << 8 * source[at]
            at += 1
    return _byte_set(mask ^ _ALL if is_negated else mask), end + 1


def _scan(run: Run, text: bytes, start: int, members: bytes, wanted: int) -> int:
    """Return the first position from `start` whose byte has the entry `wanted` in a set, or the end."""
    while start < len(text):
        run.spend(_SCAN_STEPS)
        offset = text[start : start + _SCAN_BYTES].translate(members).find(wanted)
        if offset >= 0:
            return start + offset
        start += _SCAN_BYTES
    return len(text)


# --- patterns ------------------------------------------------------------------------------------


def parse_pattern(run: Run, source: bytes) -> Pattern:
    """Return the pattern for a source without an anchor. Each run pays for parsing it only once."""
    run.spend(_ITEM_STEPS + len(source) // limits.SCRIPT_BYTES_PER_STEP)
    pattern: Pattern | None = run.library_state.get(source)
    if pattern is None:
        pattern = run.library_state[source] = Pattern(run, source.partition(b"\0")[0])
    return pattern


class Pattern:
    """A parsed pattern, and the captures of its latest match."""

    __slots__ = ("_ends", "_first_set", "_items", "_positions", "_starts", "_unclosed")

    def __init__(self, run: Run, source: bytes) -> None:
        self._items: list[_Item] = []
        self._starts: list[int] = []
        """Each capture's start offset in the latest match. `_ends` has the end offsets."""
        self._ends: list[int] = []
        self._unclosed: list[int] = []
        """The captures whose `)` has not been parsed. Reading one that remains open is an error."""
        self._positions: list[int] = []
        """The captures that are written `()`, and yield a position."""
        run.spend(2 * _PARSE_STEPS)
        at = 0
        try:
            while at < len(source):
                run.spend(_PARSE_STEPS)
                at = self._parse_item(run, source, at)
            self._items.append((_ACCEPT, b"", 0))
        except BuiltinError as error:
            # Defer the error: Lua raises it only if matching reaches this item.
            self._items.append((_MALFORMED, error.text, 0))
        kind, members, _ = next(item for item in self._items if item[0] != _OPEN)
        self._first_set = members if kind == _ONE else None
        """The bytes with which a match can start, if that is known."""

    def _parse_item(self, run: Run, source: bytes, at: int) -> int:
        """Append the item at `at`, and return its end. Raises BuiltinError."""
        first, second = source[at : at + 1], source[at + 1 : at + 2]
        if first == b"(":
            self._open_capture(is_position=second == b")")
            return at + 1 + (second == b")")
        if first == b")":
            if not self._unclosed:
                raise BuiltinError(b"invalid pattern capture")
            self._items.append((_CLOSE, b"", self._unclosed.pop()))
            return at + 1
        if first == b"$" and not second:
            self._items.append((_AT_END, b"", 0))
            return at + 1
        if first == b"[":
            members, end = _parse_set(run, source, at + 1)
        elif first != b"%":
            members, end = _PLAIN_SETS[source[at]], at + 1
        elif not second:
            raise BuiltinError(b"malformed pattern (ends with '%')")
        elif second in b"bf0123456789":
            return self._parse_special(run, source, at + 2)
        else:
            members, end = _ESCAPE_SETS[second[0]], at + 2
        quantifier = source[end : end + 1]
        kind = _QUANTIFIERS.get(quantifier, _ONE)
        # `x+` is matched as `xx*`.
        if quantifier == b"+":
            self._items.append((_ONE, members, 0))
        self._items.append((kind, members, 0))
        return end + (kind != _ONE)

    def _open_capture(self, *, is_position: bool) -> None:
        index = len(self._starts)
        if index == _CAPTURES_MAX:
            raise BuiltinError(b"too many captures")
        self._starts.append(0)
        self._ends.append(0)
        (self._positions if is_position else self._unclosed).append(index)
        self._items.append((_OPEN, b"", index))

    def _parse_special(self, run: Run, source: bytes, at: int) -> int:
        """Append the item whose `%b`, `%f` or `%1` ends at `at`, and return its end."""
        letter = source[at - 1 : at]
        if letter == b"b":
            if at + 2 > len(source):
                raise BuiltinError(b"unbalanced pattern")
            self._items.append((_BALANCED, source[at : at + 2], 0))
            return at + 2
        if letter == b"f":
            if not source.startswith(b"[", at):
                raise BuiltinError(b"missing '[' after '%f' in pattern")
            members, end = _parse_set(run, source, at + 1)
            self._items.append((_FRONTIER, members, 0))
            return end
        index = int(letter) - 1
        if not 0 <= index < len(self._starts) or index in self._unclosed:
            raise BuiltinError(b"invalid capture index")
        self._items.append((_BACK_REFERENCE, b"", index))
        return at

    def search(
        self, run: Run, text: bytes, start: int, *, is_anchored: bool
    ) -> tuple[int, int] | None:
        """Return the range of the first match from `start` on. Raises BuiltinError and BudgetExceeded."""
        first_set = None if is_anchored else self._first_set
        while start <= len(text):
            if first_set is not None:
                start = _scan(run, text, start, first_set, 1)
            end = self._match(run, text, start)
            if end >= 0:
                return start, end
            if is_anchored:
                break
            start += 1
        return None

    def _match(self, run: Run, text: bytes, at: int) -> int:
        """Return the end of the match that starts at `at`, or -1.

        Each choice is an item to resume at, a position, and the lowest position left to try after it.
        Captures need no undoing, because every path to the end of the pattern sets all of them.
        """
        items, size, index = self._items, len(text), 0
        choices: list[tuple[int, int, int]] = []
        while True:
            run.spend(_ITEM_STEPS)
            kind, members, capture = items[index]
            index += 1
            if kind == _ONE:
                at = at + 1 if at < size and members[text[at]] else -1
            elif kind == _OPEN:
                self._starts[capture] = at
            elif kind == _CLOSE:
                self._ends[capture] = at
            elif kind == _ACCEPT:
                return at
            # The remaining kinds above `_LAZY` are the special items; those up to it are repetitions.
            elif kind > _LAZY:
                at = self._match_special(run, text, at, items[index - 1])
            elif at == size or not members[text[at]]:
                pass  # a repetition matches nothing
            elif kind == _LAZY:
                choices.append((index - 1, at + 1, at + 1))
            else:
                end = _scan(run, text, at, members, 0) if kind == _GREEDY else at + 1
                choices.append((index, end - 1, at))
                at = end
            if at < 0:
                if not choices:
                    return -1
                index, at, lowest = choices.pop()
                if at > lowest:
                    choices.append((index, at - 1, lowest))

    def _match_special(self, run: Run, text: bytes, at: int, item: _Item) -> int:
        """Return the end of an item that is neither a byte set nor a capture, or -1."""
        kind, operand, capture = item
        run.spend(1)
        if kind == _AT_END:
            return at if at == len(text) else -1
        if kind == _FRONTIER:
            # As in Lua, a frontier sees a NUL before the start and after the end of the text.
            before, after = text[at - 1] if at else 0, text[at] if at < len(text) else 0
            return at if operand[after] and not operand[before] else -1
        if kind == _BALANCED:
            return _match_balanced(run, text, at, operand[0], operand[1])
        if kind == _MALFORMED:
            raise BuiltinError(operand)
        captured = text[self._starts[capture] : self._ends[capture]]
        run.spend(1 + len(captured) // limits.SCRIPT_BYTES_PER_STEP)
        # A position capture has no text, so a back reference to it never matches.
        is_match = capture not in self._positions and text.startswith(captured, at)
        return at + len(captured) if is_match else -1

    @property
    def capture_count(self) -> int:
        """The number of captures in the pattern."""
        return len(self._starts)

    def capture(self, run: Run, text: bytes, span: tuple[int, int], index: int) -> bytes | float:
        """Return a capture of the latest match. Without captures, the first is the whole match, `span`."""
        run.spend(_CAPTURE_STEPS)
        if index in self._positions:
            return float(self._starts[index] + 1)
        if index in self._unclosed:
            raise BuiltinError(b"unfinished capture")
        if index < len(self._starts):
            span = self._starts[index], self._ends[index]
        elif index:
            raise BuiltinError(b"invalid capture index")
        run.charge_string(span[1] - span[0])
        return text[span[0] : span[1]]

    def captures(self, run: Run, text: bytes, span: tuple[int, int]) -> list[Value]:
        """Return all captures of the latest match, or the whole match if the pattern has none."""
        return [self.capture(run, text, span, index) for index in range(len(self._starts) or 1)]


def _match_balanced(run: Run, text: bytes, at: int, opening: int, closing: int) -> int:
    """Return the end of the text from an opening byte to the closing byte that balances it, or -1."""
    if at == len(text) or text[at] != opening:
        return -1
    depth = 1
    for position in range(at + 1, len(text)):
        run.spend(1)
        if text[position] == closing:
            depth -= 1
            if not depth:
                return position + 1
        elif text[position] == opening:
            depth += 1
    return -1
