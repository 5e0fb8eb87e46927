"""Redis-style glob matching on bytes, in bounded time for any pattern.

Pure. `*` matches any number of bytes, `?` any single byte, and `[abc]`, `[a-z]` and `[^a-z]` one byte from a
class. A backslash escapes the next byte, also inside a class. Edge cases follow Redis (util.c,
stringmatchlen): an unclosed class extends to the end of the pattern, `[]` matches nothing, `[^]` matches any
byte, and a trailing backslash is literal. One difference: bytes in a range are unsigned here, but signed in
Redis on x86.

Redis's matcher is recursive, and polynomial in the number of stars. Here, a pattern is compiled once. A
pattern without classes or `?` becomes a chain of `bytes.find` calls. Any other pattern uses the bit-parallel
shift-and algorithm (Baeza-Yates and Gonnet, "A New Approach to Text Searching", 1992), which reads each byte
of the text at most once.
"""

from collections.abc import Callable
from functools import lru_cache

from resplock.limits import PATTERN_BYTES_MAX

_STAR, _ANY, _OPEN, _CLOSE, _RANGE, _ESCAPE = b"*?[]-\\"

_SIGNS = b"*?[\\"
_EVERY_BYTE = frozenset(range(256))

Matcher = Callable[[bytes], bool]


def steps_per_byte(pattern: bytes) -> int:
    """Return the worst-case matching cost per byte of text, in steps of about 40 ns.

    The cost is 0 if one comparison suffices for any text. Otherwise it grows with the pattern's length,
    because the shift-and state is wider, or `find` makes more failed comparisons.
    """
    body = pattern.removesuffix(b"*")
    if not any(sign in body for sign in _SIGNS):
        return 0
    return 1 + len(pattern) // 128


@lru_cache(maxsize=64)
def compile(pattern: bytes) -> Matcher:  # named as in `re`
    """Return a function that tests whether the pattern matches an entire text.

    The pattern b"" matches every text. The caller must check that a client's pattern is at most
    `PATTERN_BYTES_MAX` bytes long.
    """
    assert len(pattern) <= PATTERN_BYTES_MAX
    elements = _parse(pattern)
    if not pattern or elements == [None]:
        return lambda _text: True
    segments = _literal_segments(elements)
    if segments is None:
        return _shift_and(elements)
    if len(segments) == 1:
        return segments[0].__eq__
    if len(segments) == 2 and not segments[1]:
        prefix = segments[0]
        return lambda text: text.startswith(prefix)
    return _chain(segments)


def _parse(pattern: bytes) -> list[frozenset[int] | None]:
    """Parse a pattern into elements: the set of bytes allowed at each position, or None for a star."""
    elements: list[frozenset[int] | None] = []
    at, end = 0, len(pattern)
    while at < end:
        byte = pattern[at]
        at += 1
        if byte == _STAR:
            if not elements or elements[-1] is not None:
                elements.append(None)
        elif byte == _ANY:
            elements.append(_EVERY_BYTE)
        elif byte == _OPEN:
            wanted, at = _parse_class(pattern, at)
            elements.append(wanted)
        else:
            if byte == _ESCAPE and at < end:
                byte = pattern[at]
                at += 1
            elements.append(frozenset((byte,)))
    return elements


def _parse_class(pattern: bytes, at: int) -> tuple[frozenset[int], int]:
    """Parse the class that starts at `at`, just after `[`. Return its bytes and the position after it."""
    end = len(pattern)
    negated = pattern[at : at + 1] == b"^"
    at += negated
    wanted: set[int] = set()
    while at < end and pattern[at] != _CLOSE:
        byte = pattern[at]
        if byte == _ESCAPE and at + 1 < end:
            wanted.add(pattern[at + 1])
            at += 2
        elif at + 2 < end and pattern[at + 1] == _RANGE:
            first, last = sorted((byte, pattern[at + 2]))
            wanted.update(range(first, last + 1))
            at += 3
        else:
            wanted.add(byte)
            at += 1
    return (_EVERY_BYTE - wanted if negated else frozenset(wanted)), at + 1


def _literal_segments(elements: list[frozenset[int] | None]) -> list[bytes] | None:
    """Return the literal segments between the stars; None if the pattern has other wildcards."""
    segments = [bytearray()]
    for element in elements:
        if element is None:
            segments.append(bytearray())
        elif len(element) == 1:
            segments[-1].extend(element)
        else:
            return None
    return [bytes(segment) for segment in segments]


def _chain(segments: list[bytes]) -> Matcher:
    """Return a matcher for star-separated segments, which matches each at its leftmost occurrence."""
    prefix, *middle, suffix = segments
    shortest = sum(map(len, segments))

    def matches(text: bytes) -> bool:
        if len(text) < shortest or not text.startswith(prefix) or not text.endswith(suffix):
            return False
        at, end = len(prefix), len(text) - len(suffix)
        for segment in middle:
            at = text.find(segment, at, end)
            if at < 0:
                return False
            at += len(segment)
        return True

    return matches


def _shift_and(elements: list[frozenset[int] | None]) -> Matcher:
    """Return a shift-and matcher, which updates one integer of state per byte of text.

    Bit n of the state is set if the text read so far matches the pattern's first n non-star elements.
    """
    stars = 0
    mostly = 0  # elements that match most bytes; saves 256 iterations for each `?`
    takes, refuses = [0] * 256, [0] * 256  # exceptions to `mostly`, indexed by byte
    positions = 0
    for element in elements:
        bit = 1 << positions
        if element is None:
            stars |= bit  # a star keeps the next element's bit set, and takes no position
            continue
        positions += 1
        if len(element) > 128:
            mostly |= bit
            for byte in _EVERY_BYTE - element:
                refuses[byte] |= bit
        else:
            for byte in element:
                takes[byte] |= bit
    moves = tuple(mostly & ~refuse | take for take, refuse in zip(takes, refuses, strict=True))
    accepted = 1 << positions
    shortest = positions

    def matches(text: bytes) -> bool:
        if len(text) < shortest:
            return False
        state = 1
        for byte in text:
            state = (state & moves[byte]) << 1 | state & stars
            if not state:
                return False
        return state & accepted != 0

    return matches
