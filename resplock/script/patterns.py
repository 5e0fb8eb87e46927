"""`string.find`, `match`, `gmatch` and `gsub`.

Pure. `matcher.py` parses and matches the patterns. Lua 5.1 manual, section 5.4.
"""

from typing import Final

from resplock import limits
from resplock.script.arguments import (
    Arguments,
    argument_error,
    integer_argument,
    optional_argument,
    string_argument,
)
from resplock.script.errors import BuiltinError, LuaError
from resplock.script.matcher import Pattern, parse_pattern
from resplock.script.run import Run
from resplock.script.values import Function, Table, Value, is_true, to_text, type_name

_SPECIALS: Final = b"^$*+?.([%-"
_CALL_STEPS: Final = 8
_REPLACEMENT_STEPS: Final = 6
_PLAIN_COMPARISONS_MAX: Final = 256
"""A plain search is charged for comparing at most this many bytes at each position. Python switches to a
linear algorithm for long needles.
"""
_CALLBACK_FRAMES: Final = 20
"""The call depth that a `gsub` callback uses up. In the compiled build, each one also nests Python's
evaluator on the C stack, whose limit depends on the version of Python.
"""


def _find(run: Run, arguments: Arguments) -> list[Value]:
    text, source, start = _search_arguments(run, arguments, "find")
    # Lua looks for special characters with `strpbrk`, which stops at the first NUL.
    head = source.partition(b"\0")[0]
    # Search for plain text if the `plain` argument is set, or the pattern has no special characters.
    if is_true(optional_argument(arguments, 3)) or head.translate(None, _SPECIALS) == head:
        found = text.find(source, start)
        positions = (len(text) if found < 0 else found) - start
        run.spend(
            positions * min(len(source), _PLAIN_COMPARISONS_MAX) // limits.SCRIPT_BYTES_PER_STEP
        )
        return [None] if found < 0 else [float(found + 1), float(found + len(source))]
    pattern = parse_pattern(run, source.removeprefix(b"^"))
    span = pattern.search(run, text, start, is_anchored=source.startswith(b"^"))
    if span is None:
        return [None]
    captures = pattern.captures(run, text, span) if pattern.capture_count else []
    return [float(span[0] + 1), float(span[1]), *captures]


def _match(run: Run, arguments: Arguments) -> list[Value]:
    text, source, start = _search_arguments(run, arguments, "match")
    pattern = parse_pattern(run, source.removeprefix(b"^"))
    span = pattern.search(run, text, start, is_anchored=source.startswith(b"^"))
    return [None] if span is None else pattern.captures(run, text, span)


def _search_arguments(run: Run, arguments: Arguments, name: str) -> tuple[bytes, bytes, int]:
    """Return the text, the pattern and the offset at which to start."""
    text, source = string_argument(arguments, 0, name), string_argument(arguments, 1, name)
    run.spend(_CALL_STEPS + len(source) // 32)
    first = integer_argument(arguments, 2, name, 1.0)
    start = first - 1 if first >= 0 else len(text) + first
    return text, source, max(0, min(start, len(text)))


def _gmatch(run: Run, arguments: Arguments) -> list[Value]:
    text = string_argument(arguments, 0, "gmatch")
    pattern = parse_pattern(run, string_argument(arguments, 1, "gmatch"))  # `^` is no anchor here
    run.spend(_CALL_STEPS)
    start = 0

    def following(run: Run, arguments: Arguments) -> list[Value]:
        nonlocal start
        span = pattern.search(run, text, start, is_anchored=False)
        if span is None:
            return []
        # After an empty match, advance by one byte so that the iteration ends.
        start = max(span[1], span[0] + 1)
        return pattern.captures(run, text, span)

    return [Function("gmatch", following)]


def _gsub(run: Run, arguments: Arguments) -> list[Value]:
    text, source = string_argument(arguments, 0, "gsub"), string_argument(arguments, 1, "gsub")
    # The default is the most matches possible: an empty one at each position, including the end.
    count_max = integer_argument(arguments, 3, "gsub", float(len(text) + 1))
    given = optional_argument(arguments, 2)
    replacement = given if isinstance(given, Table | Function) else to_text(given)
    if replacement is None:
        raise argument_error(2, "gsub", "string/function/table expected")
    run.spend(_CALL_STEPS)
    pattern, is_anchored = parse_pattern(run, source.removeprefix(b"^")), source.startswith(b"^")
    if is_anchored:
        count_max = min(count_max, 1)
    pieces: list[bytes] = []
    count = size = copied = start = 0
    while count < count_max and (span := pattern.search(run, text, start, is_anchored=is_anchored)):
        run.spend(_REPLACEMENT_STEPS)
        if isinstance(replacement, bytes):
            piece = _expand(run, replacement, pattern, text, span)
        else:
            piece = _look_up(run, replacement, pattern, text, span)
        pieces += text[copied : span[0]], piece
        size += span[0] - copied + len(piece)
        run.check_string(size)
        count, copied, start = count + 1, span[1], max(span[1], span[0] + 1)
    run.charge_string(size + len(text) - copied)
    return [b"".join([*pieces, text[copied:]]), float(count)]


def _expand(
    run: Run, template: bytes, pattern: Pattern, text: bytes, span: tuple[int, int]
) -> bytes:
    """Return a replacement string with its `%0` to `%9` filled in."""
    run.spend(len(template) // limits.SCRIPT_BYTES_PER_STEP)
    pieces: list[bytes] = []
    position = 0
    while (percent := template.find(b"%", position)) >= 0:
        run.spend(_REPLACEMENT_STEPS)
        piece = template[percent + 1 : percent + 2] or b"\0"  # Lua reads the string's terminator
        if piece == b"0":
            run.charge_memory(span[1] - span[0])
            piece = text[span[0] : span[1]]
        elif piece.isdigit():
            piece = to_text(pattern.capture(run, text, span, int(piece) - 1)) or b""
        pieces += template[position:percent], piece
        position = percent + 2
    return b"".join([*pieces, template[position:]])


def _look_up(
    run: Run, replacement: Table | Function, pattern: Pattern, text: bytes, span: tuple[int, int]
) -> bytes:
    """Return the replacement that a table or function gives. False and nil keep the match."""
    if isinstance(replacement, Table):
        value = replacement.get(pattern.capture(run, text, span, 0))
    else:
        value = _call_back(run, replacement, pattern.captures(run, text, span))
    if not is_true(value):
        return text[span[0] : span[1]]
    piece = to_text(value)
    if piece is None:
        raise BuiltinError(f"invalid replacement value (a {type_name(value)})".encode())
    return piece


def _call_back(run: Run, function: Function, captures: list[Value]) -> Value:
    run.spend(_CALL_STEPS)
    run.enter(_CALLBACK_FRAMES)
    try:
        results = function.call(run, captures)
    except BuiltinError as error:
        raise LuaError(error.text) from None  # its caller is `gsub`, which has no line number
    run.leave(_CALLBACK_FRAMES)
    return results[0] if results else None


_GMATCH: Final = Function("gmatch", _gmatch)

FUNCTIONS: Final[dict[str, Value]] = {
    "find": Function("find", _find),
    "match": Function("match", _match),
    "gmatch": _GMATCH,
    "gfind": _GMATCH,  # its name in Lua 5.0, which Redis keeps
    "gsub": Function("gsub", _gsub),
}
