"""Scripted and random histories, for testing the checkers without a server."""

import random
from dataclasses import replace
from math import inf
from typing import Any

from tests.framework.histories.history import Command, History, Hold, State

KEY = "k"
UNKNOWN = ("unknown",)
REJECTED = ("refused", "CLUSTERDOWN")


class Story:
    """Commands with their times, in the order in which each client sends them."""

    def __init__(self, ttl: float = inf) -> None:
        self.commands: list[Command] = []
        self.ttl = ttl

    def at(
        self,
        invoked: float,
        client: int,
        kind: str,
        *reply: Any,
        until: float | None = None,
        key: str = KEY,
        version: int = 0,
        ttl: float | None = None,
    ) -> Story:
        """`client` sends a command as `ownerN`. The reply arrives at `until`, or after 0.5 s."""
        number = sum(each.connection == client for each in self.commands)
        returned = invoked + 0.5 if until is None else until
        if reply == UNKNOWN:
            returned = inf
        self.commands.append(
            Command(
                client,
                number,
                kind,
                key,
                f"owner{client}",
                invoked,
                version,
                returned,
                reply,
                self.ttl if ttl is None else ttl,
            )
        )
        return self

    def ends(self, after: State, before: State | None = None, **more: Any) -> History:
        return History(before or {}, self.commands, after, **more)


def held(client: int, version: int, key: str = KEY, until: float = inf) -> State:
    return {key: Hold(f"owner{client}", version, until)}


class Table:
    """A minimal lock model with TTLs, for generating long histories."""

    def __init__(self) -> None:
        self.holds: State = {}
        self.version = 0

    def run(self, each: Command, now: float) -> tuple[Any, ...]:
        for key in [key for key, hold in self.holds.items() if hold.until <= now]:
            del self.holds[key]
        hold, until = self.holds.get(each.key), now + each.ttl
        mine = hold is not None and hold.owner == each.owner
        match each.kind:
            case "ACQUIRE" if hold is None:
                self.version += 1
                self.holds[each.key] = Hold(each.owner, self.version, until)
                return ("granted", self.version)
            case "ACQUIRE" if mine:
                self.holds[each.key] = hold._replace(until=max(hold.until, until))
                return ("granted", hold.version)
            case "ACQUIRE":
                return ("held", hold.owner, hold.version)
            case "GET":
                return ("nil",) if hold is None else ("info", hold.owner, hold.version)
            case _ if hold is None:
                return ("NOTHELD",)
            case "BREAK":
                del self.holds[each.key]
                return ("broken",)
            case _ if not mine:
                return ("NOTOWNER", hold.owner, hold.version)
            case "RELEASE":
                del self.holds[each.key]
                return ("released",)
        self.holds[each.key] = hold._replace(until=until)
        return ("renewed", hold.version)


KINDS = ("ACQUIRE", "ACQUIRE", "ACQUIRE", "RELEASE", "RENEW", "GET", "BREAK")
TTLS = {"a": inf, "b": 8.0, "c": 30.0}


def simulated(seed: int) -> History:
    """Simulate five clients on one state machine, in virtual seconds.

    Some commands are rejected. Others are in doubt, and take effect immediately, much later, or never.
    """
    rng, table, now = random.Random(seed), Table(), 0.0
    done: list[Command] = []
    late: list[tuple[float, Command]] = []
    counts = [0] * 5
    for _ in range(400):
        now += rng.random()
        client, key = rng.randrange(5), rng.choice("abc")
        each = Command(
            client, counts[client], rng.choice(KINDS), key, f"owner{client}", now, ttl=TTLS[key]
        )
        counts[client] += 1
        now += rng.random()
        for due, command in sorted(late, key=lambda pair: pair[0]):
            if due <= now:
                table.run(command, now)
                late.remove((due, command))
        fate = rng.random()
        if fate < 0.06:
            done.append(replace(each, reply=UNKNOWN))
            if rng.random() < 0.7:
                late.append((now + rng.choice([0, 0, 5, 20]), each))
        elif fate < 0.1:
            done.append(replace(each, reply=REJECTED, returned=now))
        else:
            reply = table.run(each, now)
            done.append(replace(each, reply=reply, returned=now + rng.random()))
        now = max(now, done[-1].returned if done[-1].reply != UNKNOWN else now)
    for _, command in late:
        table.run(command, now)
    table.run(Command(9, 0, "GET", "a", "", now), now)
    return History({}, done, dict(table.holds), looked=now)


OTHERS = {
    "granted": ("held", "nobody", 1),
    "held": ("granted", 10**6),
    "released": ("NOTOWNER", "nobody", 1),
    "renewed": ("STALE", 10**6),
    "info": ("info", "nobody", 1),
    "nil": ("info", "nobody", 1),
    "broken": ("NOTHELD",),
    "NOTHELD": ("released",),
    "NOTOWNER": ("released",),
}
"""For each reply one that it could be mistaken for."""
