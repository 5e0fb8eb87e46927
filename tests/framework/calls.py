"""Generate random calls from a command's syntax, with random options and mostly valid values."""

import random
import re
from collections import deque

from resplock.resp.commands import COMMANDS, Command, Route

_PARTS = re.compile(r"\.\.\.|[][<>|]|[^][<>|\s]+")
_VALUES = {
    "numkeys": "1",
    "cursor": "0",
    "timeout": "0.01",
    "serialized-value": "x",
    "script": "return redis.call('get', KEYS[1])",
    "function": "f",
    "function-code": "#!lua name=l\nredis.register_function('f', function() return 1 end)",
    "pattern": "*",
    "owner": "me",
    "channel": "c",
    "shardchannel": "c",
    "unix-time-seconds": "99999999999",
    "unix-time-milliseconds": "99999999999999",
}
"""Values by argument name. Any other argument is a key if its name says so, and otherwise a number."""


def replicated_commands() -> list[Command]:
    """Return all commands that are not node-local."""
    every = [each for command in COMMANDS.values() for each in command.walk()]
    return [each for each in every if each.route is not Route.LOCAL]


def draw(command: Command, rng: random.Random, key: str) -> list[str]:
    """Return a random call of `command` on `key`."""
    parts = deque(_PARTS.findall(command.syntax))
    bounds = rng.choice((("[a", "[z"), ("0", "1")))  # a lexicographic or a score range
    values = _VALUES | dict(zip(("min", "max"), bounds, strict=True))
    return [_value(part, values, key) if part.islower() else part for part in _sequence(parts, rng)]


def _sequence(parts: deque[str], rng: random.Random) -> list[str]:
    """Consume `parts` up to the end of a group, and return one of its alternatives."""
    alternatives: list[list[str]] = [[]]
    while parts and (part := parts.popleft()) not in "]>":
        if part in "[<":
            group = _sequence(parts, rng)
            alternatives[-1] += group if part == "<" or rng.random() < 0.5 else []
        elif part == "|":
            alternatives.append([])
        elif part != "...":
            alternatives[-1].append(part)
    return rng.choice(alternatives)


def _value(name: str, values: dict[str, str], key: str) -> str:
    is_key = "key" in name or name in ("source", "destination")
    return values.get(name, key if is_key else "1")
