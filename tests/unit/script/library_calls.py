"""Random calls of the pattern, format, JSON and math functions, as Lua expressions. Some are malformed."""

from collections.abc import Callable, Sequence
from random import Random


def literal(text: str) -> str:
    """Return a Lua string literal for text whose characters are bytes."""
    escaped = [c if " " <= c <= "~" and c not in "'\\" else f"\\{ord(c):03d}" for c in text]
    return f"'{''.join(escaped)}'"


def _some(rng: Random, parts: Sequence[str], count_max: int) -> str:
    return "".join([rng.choice(parts) for _ in range(rng.randint(0, count_max))])


# --- patterns ------------------------------------------------------------------------------------

_SUBJECT_PARTS = (*"aaabbc1 2:Z_-.%()[]^$\n\0\x7f\xe9", "ab", "(a)", "a" * 130)
_SINGLE_ITEMS = (
    *"aabc1:. ",
    *[f"%{letter}" for letter in "acdlpsuwxzACDLPSUWXZg.%-]("],
    *("[ab]", "[^a]", "[a-c1]", "[%d%s]", "[]]", "[^]a]", "[a-]", "[c-a]", "[%a-z]", "[+-%]]"),
)
_OTHER_ITEMS = ("()", "%1", "%2", "%b()", "%baa", "%f[%w]", "%f[^a]", "%f[%z]", "^", "$")
_MALFORMED_ITEMS = ("(", ")", "[", "[^", "[a", "%", "%b", "%f", "%0", "*", "-", "\0", "]")
_REPLACEMENTS = (
    *("''", "'x'", "'%0%0'", "'<%1>'", "'%2%1'", "'%%'", "'%x'", "'a%'", "7", "nil", "string.upper"),
    *("{a = 'A', b = false, ab = 1.5, 'one'}", "{a = {}}", "function() end", "function() return true end"),
    "function(a, b) return b and b .. a end",
    "function(a) return (string.gsub(a, '(.)', '%1%1', 2)) end",
)  # fmt: skip


def _pattern(rng: Random, depth: int = 1) -> str:
    pattern = ""
    for _ in range(rng.randint(0, 3)):
        chance = rng.random()
        if chance < 0.65:
            pattern += rng.choice(_SINGLE_ITEMS) + rng.choice(("", "", "*", "+", "-", "?"))
        elif chance < 0.8 and depth:
            pattern += f"({_pattern(rng, depth - 1)})"
        else:
            pattern += rng.choice(_OTHER_ITEMS if chance < 0.95 else _MALFORMED_ITEMS)
    return pattern


def pattern_call(rng: Random) -> str:
    """Return a call of `find`, `match`, `gmatch` or `gsub`."""
    pattern = rng.choice(("", "", "^")) + _pattern(rng) + rng.choice(("", "", "$"))
    both = f"{literal(_some(rng, _SUBJECT_PARTS, 8))}, {literal(pattern)}"
    number = rng.choice(("nil", "nil", "nil", "0", "1", "2", "'3'", "-2", "-99", "99"))
    return rng.choice(
        (
            f"string.find({both}, {number}, {rng.choice(('nil', 'nil', 'true'))})",
            f"string.match({both}, {number})",
            f"string.gsub({both}, {rng.choice(_REPLACEMENTS)}, {number})",
            (
                f"(function() local r = {{}} for a, b in string.gmatch({both}) do "
                "r[#r + 1] = {a, b} end return r end)()"
            ),
        )
    )


# --- formats -------------------------------------------------------------------------------------

_NUMBERS = (
    *("0", "1", "-1", "7", "65", "255", "0.5", "2.5", "-0.125", "0.1", "1e-7", "123456.789", "1e15"),
    *("1798300000123", "4294967361", "9007199254740993", "-9.3e18", "1e19", "1e300", "5e-324"),
    *("math.huge", "-math.huge", "tonumber('-0')", "'12'"),
)  # fmt: skip
_FORMATTED = (
    *_NUMBERS,
    "''",
    "'text'",
    "'a\\0b'",
    "'\"\\\\\\n\\r'",
    "('x\\0'):rep(50)",
    "nil",
    "{}",
)


def format_call(rng: Random) -> str:
    """Return a call of `string.format`."""
    template, values = "", []
    for _ in range(rng.randint(1, 2)):
        template += (
            rng.choice(("", "a", "%%", "\0")) + "%" + _some(rng, "-+ #0", rng.choice((0, 2, 2, 6)))
        )
        template += rng.choice(("", "", "", "1", "5", "12", "99", "100"))
        template += rng.choice(("", "", "", ".", ".0", ".1", ".3", ".17", ".99"))
        template += rng.choice((*"cddiouxXeEffgGqss", "l", ""))
        values.append(rng.choice(_FORMATTED))
    return f"string.format({', '.join([literal(template), *values])})"


# --- JSON ----------------------------------------------------------------------------------------

_JSON_STRING_PARTS = (
    *("a", "/", "\xe9", "\n", "\x7f", r"\n", r"\/", r"\"", r"\\", r"\b", r"\u0041", r"\u0000"),
    *(r"\u20aC", r"\ud83d\ude00"),
)  # fmt: skip
_JSON_SCALARS = (
    *("true", "false", "null", "0", "-0", "12", "-1.5", "1e3", "2E-2", "0.1", "1798300000123456"),
    *("0x10", "+1", "01", "1.", "-.5", "1e999", "-inf", "Infinity", "0x1.8p1"),
)  # fmt: skip
_JSON_NOISE = (*'{}[]:," \t\f\0\\-+.ex', r"\u", r"\ud800", r"\udc00", r"\q", "tru", "nul", "in")
_LUA_SCALARS = (*_FORMATTED, "true", "false", "cjson.null", "type", "'/\\1\\127\\200'")
_LUA_KEYS = ("'a'", "'\"/'", "1", "3", "10", "11", "0", "-1", "1.5", "1798300000123", "true")
_JSON_SETTINGS = (
    *("encode_sparse_array(true)", "encode_sparse_array(false, 0)", "encode_sparse_array('on', 1, 2)"),
    *("encode_max_depth(1)", "decode_max_depth(2)", "encode_number_precision(3)"),
    *("encode_invalid_numbers(true)", "encode_invalid_numbers('null')", "decode_invalid_numbers(false)"),
    *("encode_keep_buffer('off')", "encode_max_depth(0)", "decode_invalid_numbers('x')"),
)  # fmt: skip


def _json(rng: Random, depth: int) -> str:
    chance = rng.random() if depth else rng.random() / 2
    if chance < 0.3:
        return rng.choice(_JSON_SCALARS)
    if chance < 0.5:
        return f'"{_some(rng, _JSON_STRING_PARTS, 4)}"'
    if chance < 0.8:
        return f"[{', '.join([_json(rng, depth - 1) for _ in range(rng.randint(0, 3))])}]"
    # Redis writes keys in no particular order, so an object has at most one.
    return f'{{"k" :{_json(rng, depth - 1)}}}' if chance < 0.95 else "{ }"


def _lua_value(rng: Random, depth: int) -> str:
    chance = rng.random()
    if not depth or chance < 0.4:
        return rng.choice(_LUA_SCALARS)
    if chance < 0.7:
        return f"{{{', '.join([_lua_value(rng, depth - 1) for _ in range(rng.randint(0, 3))])}}}"
    return f"{{[{rng.choice(_LUA_KEYS)}] = {_lua_value(rng, depth - 1)}}}"


def json_call(rng: Random) -> str:
    """Return a call of `cjson.encode` or `cjson.decode`, or of a setting followed by one of them."""
    text = _json(rng, 3)
    if rng.random() < 0.4:
        at = rng.randint(0, len(text))
        text = text[:at] + _some(rng, _JSON_NOISE, 1) + text[at + rng.randint(0, 1) :]
    call = rng.choice((f"encode({_lua_value(rng, 3)})", f"encode(cjson.decode({literal(text)}))"))
    if rng.random() < 0.7:
        return f"cjson.{call}"
    setting = rng.choice(_JSON_SETTINGS)  # on a copy, because Redis would keep it
    return f"(function(cjson) return {{cjson.{setting}}}, cjson.{call} end)(cjson.new())"


# --- math ----------------------------------------------------------------------------------------

_MATH = (
    *("(%s) ^ (%s)", "math.pow(%s, %s)", "(%s) %% (%s)", "math.fmod(%s, %s)", "math.sqrt(%s)"),
    *("math.floor(%s)", "math.ceil(%s)", "math.modf(%s)", "select(2, math.modf(%s))", "math.frexp(%s)"),
    *("math.ldexp(%s, -1070)", "math.ldexp(%s, 30)", "math.deg(%s)", "math.rad(%s)"),
)  # fmt: skip


def math_call(rng: Random) -> str:
    """Return an expression for all digits of a math function's result. A NaN has no sign."""
    form = rng.choice(_MATH)
    operands = [f"tonumber({rng.choice(_NUMBERS)})" for _ in range(form.count("%s"))]
    return f"string.format('%.17g', {form % tuple(operands)}):gsub('^%-nan', 'nan'):lower()"


GENERATORS: tuple[Callable[[Random], str], ...] = (pattern_call, format_call, json_call, math_call)
