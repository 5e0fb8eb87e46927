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

_STAR, _ANY, _OPEN, _CLOSE, _RANGE, _ESCAPE = b"*?[]-\\"

_METACHARACTERS = b"*?[\\"
_ALL_BYTES = frozenset(range(256))

type Matcher = Callable[[bytes], bool]


def steps_per_byte(pattern: bytes) -> int:
    """Return the worst-case matching cost per byte of text, in steps of about 40 ns.

    The cost is 0 if one comparison suffices for any text. Otherwise it grows with the pattern's length,
    because the shift-and state is wider, or `find` makes more failed comparisons.
    """
    body = pattern.removesuffix(b"*")
    if not any(char in body for char in _METACHARACTERS):
        return 0
    return 1 + len(pattern) // 128


def ends_with_star(pattern: bytes) -> bool:
    """Return whether a pattern ends with a star that is neither escaped nor part of a class."""
    return pattern.endswith(b"*") and parse(pattern)[-1] is None


@lru_cache(maxsize=64)
def compile(pattern: bytes) -> Matcher:  # named as in `re`
    """Return a function that tests whether the pattern matches an entire text.

    The pattern b"" matches every text. Any length works, but the cost grows with it, so commands accept at
    most `limits.PATTERN_BYTES_MAX` bytes.
    """
    elements = parse(pattern)
    if not pattern or elements == [None]:
        return lambda _text: True
    segments = _literal_segments(elements)
    if segments is None:
        return _shift_and_matcher(elements)
    # Shortcuts for a pattern without a star, and for `prefix*`.
    if len(segments) == 1:
        return segments[0].__eq__
    if len(segments) == 2 and not segments[1]:
        prefix = segments[0]
        return lambda text: text.startswith(prefix)
    return _segment_matcher(segments)


def parse(pattern: bytes) -> list[frozenset[int] | None]:
    """Parse a pattern into elements: the set of bytes allowed at each position, or None for a star."""
    elements: list[frozenset[int] | None] = []
    pos, end = 0, len(pattern)
    while pos < end:
        byte = pattern[pos]
        pos += 1
        if byte == _STAR:
            # Consecutive stars are equivalent to one.
            if not elements or elements[-1] is not None:
                elements.append(None)
        elif byte == _ANY:
            elements.append(_ALL_BYTES)
        elif byte == _OPEN:
            allowed, pos = _parse_class(pattern, pos)
            elements.append(allowed)
        else:
            if byte == _ESCAPE and pos < end:
                byte = pattern[pos]
                pos += 1
            elements.append(frozenset((byte,)))
    return elements


def _parse_class(pattern: bytes, pos: int) -> tuple[frozenset[int], int]:
    """Parse the class that starts at `pos`, just after `[`. Return its bytes and the position after it."""
    end = len(pattern)
    negated = pattern[pos : pos + 1] == b"^"
    pos += negated
    allowed: set[int] = set()
    while pos < end and pattern[pos] != _CLOSE:
        byte = pattern[pos]
        if byte == _ESCAPE and pos + 1 < end:
            allowed.add(pattern[pos + 1])
            pos += 2
        elif pos + 2 < end and pattern[pos + 1] == _RANGE:
            # As in Redis, a reversed range such as `[z-a]` is swapped.
            first, last = sorted((byte, pattern[pos + 2]))
            allowed.update(range(first, last + 1))
            pos += 3
        else:
            allowed.add(byte)
            pos += 1
    return (_ALL_BYTES - allowed if negated else frozenset(allowed)), pos + 1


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


def _segment_matcher(segments: list[bytes]) -> Matcher:
    """Return a matcher for star-separated segments, which matches each at its leftmost occurrence."""
    prefix, *middle, suffix = segments
    min_length = sum(map(len, segments))

    def matches(text: bytes) -> bool:
        if len(text) < min_length or not text.startswith(prefix) or not text.endswith(suffix):
            return False
        pos, end = len(prefix), len(text) - len(suffix)
        for segment in middle:
            pos = text.find(segment, pos, end)
            if pos < 0:
                return False
            pos += len(segment)
        return True

    return matches


def _shift_and_matcher(elements: list[frozenset[int] | None]) -> Matcher:
    """Return a shift-and matcher, which updates one integer of state per byte of text.

    Bit n of the state is set if the text read so far matches the pattern's first n non-star elements.
    """
    stars = 0
    default_mask = 0  # elements that match most bytes; saves 256 iterations for each `?`
    includes, excludes = [0] * 256, [0] * 256  # exceptions to `default_mask`, indexed by byte
    positions = 0
    for element in elements:
        bit = 1 << positions
        if element is None:
            stars |= bit  # a star keeps the next element's bit set, and takes no position
            continue
        positions += 1
        if len(element) > 128:
            default_mask |= bit
            for byte in _ALL_BYTES - element:
                excludes[byte] |= bit
        else:
            for byte in element:
                includes[byte] |= bit
    transitions = tuple(
        default_mask & ~refuse | take for take, refuse in zip(includes, excludes, strict=True)
    )
    accepted = 1 << positions
    min_length = positions

    def matches(text: bytes) -> bool:
        if len(text) < min_length:
            return False
        state = 1
        for byte in text:
            state = (state & transitions[byte]) << 1 | state & stars
            if not state:
                return False
        return state & accepted != 0

    return matches
