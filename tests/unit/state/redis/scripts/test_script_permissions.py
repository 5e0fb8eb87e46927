"""The interpreter's shortcut for permitted keys decides as the full permission check does."""

from itertools import product
from unittest.mock import patch

import pytest

from resplock.acl.permissions import KeyAccess, SelectorChecker
from resplock.operations import Eval, ScriptReply
from resplock.redis.key_access import key_access
from tests.unit.state.harness import new_table
from tests.unit.state.redis.scripts.native_comparison import user_with

CALL_EACH = b"""
    local denied = {}
    for at, line in ipairs(ARGV) do
        local words = {}
        for word in string.gmatch(line, '%S+') do words[#words + 1] = word end
        local reply = redis.pcall(unpack(words))
        denied[at] = type(reply) == 'table' and string.find(reply.err or '', 'ACL') and 1 or 0
    end
    return denied
"""
CALLS = [
    *(f"{command} {key}" for command, key in product(("get", "DEL", "Incr"), "abc")),
    *(f"{command} {one} {other}" for command, one, other in product(("mget", "del"), "abc", "abc")),
]


@pytest.mark.parametrize(
    "rules",
    [
        "~a ~b +@all",
        "~* +@all -del",
        "~a %R~b %W~c +@all",
        "~a +@all (~b_+@all)",
        "~a +get (~a_~b_+del_+mget)",
        "~a ~b +incr (~b_~c_+@all_-incr)",
        "",
    ],
)
def test_each_call_is_denied_as_by_the_full_check(rules: str) -> None:
    table = new_table()
    calls = [call.encode() for call in CALLS]
    [_, answer] = table.apply(1, 1, [user_with(rules), Eval(CALL_EACH, (), (*calls,), user=b"app")])
    permissions = table.users.permissions(b"app")
    expected = b"*%d\r\n" % len(calls)
    for argv in map(bytes.split, calls):
        keys = [KeyAccess(key, *key_access(argv)) for key in argv[1:]]
        expected += b":%d\r\n" % (
            permissions.denial_in_script(argv[0].upper(), keys, ()) is not None
        )
    assert answer == ScriptReply(expected)


def test_permitted_key_is_matched_once_per_run_when_patched() -> None:
    table = new_table()
    script = Eval(b"for n = 1, 100 do redis.call('incr', 'a') end return 1", (), user=b"app")
    with (
        patch.object(SelectorChecker, "allows_key", side_effect=AssertionError("per call")),
        patch.object(SelectorChecker, "allows_any_use", return_value=True) as matched,
    ):
        answers = table.apply(1, 1, [user_with("~a +@all"), script, script])
    assert answers[1:] == [ScriptReply(b":1\r\n")] * 2
    assert matched.call_count == 2
