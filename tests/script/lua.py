"""Building blocks for random Lua scripts."""

NUMBERS = ("3", "1", "2", "-1", "2.5", "10", "1e3", "0.1", "1e15", "0x1F", "1e300")
STRINGS = ("''", "'a'", "'b'", "'10'", "' 7 '", "'1e1'", "'0x1f'", "[[a\\n]]", "'abc'")
NAMES = (
    *("nil", "true", "false", "x", "y", "s", "t", "t.k", "t[1]", "t[x]", "#t", "{}"),
    *(f"ARGV[{at}]" for at in range(1, 6)),
    *("KEYS[1]", "#KEYS", "#ARGV"),
)
OPERATORS = ("+", "-", "*", "/", "..", "==", "~=", "<", "<=", ">", ">=", "and", "or")


def split(forms: str) -> list[str]:
    """Split `forms` at semicolons and newlines."""
    return [form.strip() for line in forms.split("\n") for form in line.split(";") if form.strip()]


EXPRESSIONS = split("""
    (%s);not %s;-(%s);#(%s);{%s, %s};{%s, k = %s};({%s, %s})[1];type(%s);tostring(%s == nil)
    tonumber(%s);tonumber(%s, 16);math.floor(%s);math.max(%s, %s);string.sub(%s, 2)
    string.sub(%s, 1, -2);string.sub('hello', %s, %s);string.rep('ab', 3);string.len(%s)
    string.upper(%s);table.concat({%s, %s}, ',');(select('#', %s, %s));f(%s, %s);({f(%s)})[2]
    redis.call('GET', %s);redis.pcall('EXISTS', %s);redis.call('SET', KEYS[1], %s)
    redis.pcall('GET');redis.call('STRLEN', KEYS[2]);redis.error_reply(%s);redis.status_reply(%s)
    redis.sha1hex(%s);pcall(f, %s);({pcall(error, (%s))})[2];unpack({%s, %s});assert(%s, %s)
    ({[(%s)] = %s, %s})[1];({%s, [2] = %s, %s})[2]
    tostring(tonumber(%s));(function(n) return n or x end)(%s);next({%s});math.ceil(%s)
""")
"""%s is any expression."""

STATEMENTS = (
    "x = %e",
    "y, s = %e",
    "t[#t + 1] = %e",
    "t.k = %e",
    "t[(%e)] = 1",
    "x[(%e)] = redis.call('SET', KEYS[1], 'z')",
    "x, t.k, x = 5, 6, %e",
    "local y = %e %b",
    "if %e then %b else x = 1 end",
    "if %e then return %e elseif x then %b end",
    "for i = 1, 3 do %b x = i end",
    "for i = 3, 1, -2 do x = i if %e then break end end",
    "for i, v in ipairs({1, %e, 3}) do x = v %b end",
    "for k, v in pairs({k = %e}) do t[k] = v end",
    "local n = 0 while n < 3 do n = n + 1 %b end",
    "local n = 0 repeat n = n + 1 local z = %e until n > 2 or z",
    "do local x = %e %b end",
    "local function g(a, b) %b return a, %e end x, y = g(x, %e)",
    "table.insert(t, 1, (%e) or 0)",  # inserting nil would leave the length undefined
    "s = 'x' .. tostring(x == %e)",
    "redis.call('SET', KEYS[2], %e)",
    "local ok, e = pcall(function() %b return %e end) x = ok",
    "%b %b",
)
"""%e is any expression, and %b any statement."""

BEFORE = "local x, y, s, t = 1, 'z', 'str', {5, 'six', k = 7} local f = function(a, b) return b, a, x end "
"""The declarations that the expressions and statements rely on."""
