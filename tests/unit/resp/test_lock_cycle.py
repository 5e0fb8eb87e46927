"""The binders of the official clients' commands give the same results as the generated ones."""

from itertools import product

import pytest

from resplock import limits
from resplock.errors import CommandError
from resplock.resp import lock_cycle
from resplock.resp.commands import COMMANDS

NUMBERS = [b"", b"0", b"1", b"01", b"-1", b"+1", b" 1", b"1_0", b"1.0", b"9" * 5_000] + [
    b"%d" % (limit + excess)
    for limit in (limits.TTL_MS_MAX, limits.VERSION_MAX)
    for excess in (0, 1)
]


def around(limit):
    return [b"", b"x", b"x" * limit, b"x" * (limit + 1)]


def outcome(bind, argv):
    try:
        return bind(argv, 3)
    except CommandError as error:
        return error.code, error.text


def variants(argv, choices):
    """Yield the command with each pair of arguments replaced by each of their choices."""
    for first, second in product(choices, repeat=2):
        for one, other in product(choices[first], choices[second]):
            changed = {first: one, second: other}
            yield [changed.get(position, word) for position, word in enumerate(argv)]
    yield from (argv[:-1], [*argv, b"SHARED"])


KEYWORDS = [b"TTL", b"ttl", b"REQUEST", b"VERSION", b"WAIT", b"SEQUENCE"]
IDS = around(limits.REQUEST_BYTES_MAX)


@pytest.mark.parametrize(
    ("line", "options"),
    [
        (b"LOCK.ACQUIRE k me TTL 1 REQUEST 1", {3: KEYWORDS, 4: NUMBERS, 5: KEYWORDS, 6: IDS}),
        (b"LOCK.ACQUIRE k me REQUEST 1 TTL 1", {3: KEYWORDS, 4: IDS, 5: KEYWORDS, 6: NUMBERS}),
        (b"LOCK.RELEASE k me VERSION 1", {3: KEYWORDS, 4: NUMBERS}),
    ],
)
def test_fast_binder_matches_generated_binder(line, options, monkeypatch):
    argv = line.split()
    fast, generated = lock_cycle.BINDERS[argv[0]], COMMANDS[argv[0]].bind
    choices = {1: around(limits.KEY_BYTES_MAX), 2: around(limits.OWNER_BYTES_MAX), **options}
    for each in variants(argv, choices):
        expected = outcome(generated, each)  # first, so that the fast binder knows the TTL
        assert outcome(fast, each) == expected
    for name in ("_bind_any_acquire", "_bind_any_release"):
        monkeypatch.setitem(vars(lock_cycle), name, None)
    assert fast(argv, 3) == generated(argv, 3), "the usual form needs no generated binder"
