"""Generate random calls from the command declarations. Most are valid, and they use only a few keys."""

import random
from functools import cache

from resplock.resp.arguments import (
    Argument,
    Block,
    Decimal,
    Integer,
    Key,
    OneOf,
    Pattern,
    PureToken,
)
from resplock.resp.command import Command, Group
from tests import ROOT
from tests.release.formats.commands import scripts_in

UNIT_TESTS = ROOT / "tests" / "unit"
KEYS = {
    Group.HASH: (b"h", b"{h}", b"{h}b"),
    Group.SET: (b"s", b"{s}", b"{s}b"),
    Group.SORTED_SET: (b"z", b"{z}", b"{z}b"),
    Group.LIST: (b"l", b"{l}", b"{l}b"),
}
"""The usual keys of each command group, so that WRONGTYPE errors are rare."""
OTHER_KEYS = (b"a", b"b", b"{a}", b"{a}b")
SPECIAL = (b"", b"redisson_lock_token:", b"redisson_lock_queue:", b"redisson_lock_timeout:")
"""Key prefixes that the state machine treats specially. Each is combined with the suffixes below."""
ENDINGS = (b"", b"a", b"ab", b"{}", b"{a}", b"{a}b", b"a:UUID:1:rwlock_timeout:1")
KEYS_OF_LIBRARIES = tuple(first + last for first in SPECIAL for last in ENDINGS if first + last)
TEXTS = (b"a", b"b", b"1", b"10", b"-5", b"3.0", b"", b"\xff\x00", b"x" * 1_100, b"9" * 19)
INTEGERS = (b"0", b"1", b"2", b"-1", b"-2", b"5", b"100", b"1000", b"9223372036854775807", b"x")
DECIMALS = (b"0", b"1", b"-1.5", b"2.5", b"1e3", b"inf", b"-inf", b"0.1", b"1e300", b"nan", b"x")
BOUNDS = (b"-", b"+", b"(a", b"[a", b"(1", b"-inf", b"+inf", b"1", b"0", b"-1")
PATTERNS = (b"*", b"a*", b"[ab]", b"?", b"\\")


@cache
def scripts() -> list[bytes]:
    """Return all scripts and function libraries in the tests, including those of lock libraries."""
    return [*scripts_in(UNIT_TESTS / "script"), *scripts_in(UNIT_TESTS / "state")]


class Calls:
    """Generates random command calls."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._keys = OTHER_KEYS

    def call(self, command: Command) -> list[bytes]:
        """Return a random call of the command, including its name."""
        self._keys = KEYS.get(command.group, OTHER_KEYS)
        if self._rng.random() < 0.2:
            self._keys = self._rng.choice((*[KEYS_OF_LIBRARIES] * 3, *KEYS.values()))
        words = [word.encode() for word in command.words]
        for argument in command.arguments:
            words += self._argument(argument)
        if len(words) > 1 and self._rng.random() < 0.02:
            words.pop()
        return words

    def _argument(self, argument: Argument) -> list[bytes]:
        rng = self._rng
        if argument.optional and rng.random() < 0.7:
            return []
        words = [argument.token.encode()] if argument.token else []
        if isinstance(argument, PureToken):
            return words
        if argument.counted is not None:
            count = max(argument.counted.minimum, rng.choice((0, 1, 1, 2, 3)))
            return [*words, b"%d" % count, *(self._value(argument) * count)]
        count = rng.choice((1, 1, 2, 3)) if argument.multiple else 1
        for _ in range(count):
            words += self._value(argument)
        return words

    def _value(self, argument: Argument) -> list[bytes]:
        rng = self._rng
        match argument:
            case OneOf():
                return self._argument(rng.choice(argument.arguments))
            case Block():
                return [word for part in argument.arguments for word in self._argument(part)]
            case Key():
                return [rng.choice(self._keys)]
            case Integer():
                return [rng.choice(INTEGERS)]
            case Decimal():
                return [rng.choice(DECIMALS)]
            case Pattern():
                return [rng.choice(PATTERNS)]
        if argument.name in ("script", "function-code"):
            return [rng.choice(scripts())]
        return [rng.choice(BOUNDS if argument.name in ("min", "max") else TEXTS)]
