"""Check that a history of commands to real servers is linearizable.

A history covers one lifetime of a server, or one period of a cluster's life. The state was observed at both
ends, with no commands in flight. A connection's commands take effect in the order in which they were sent,
pipelined or not, and some prefix of its unanswered commands took effect. In a cluster, a "connection" is one
client, on whichever nodes it uses. A "refused" command must have had no effect. An "unknown" command may take
effect at any time after it was sent, or never, regardless of its client's other commands.

`check` raises Violation unless each key has an order of its commands and expirations that:

- respects each connection's order, and real time;
- gives each command the reply that it received;
- expires no hold before the time that its owner was promised;
- starts and ends with the observed states.

Across all keys, each fencing token must belong to exactly one grant. A grant that was requested after another
returned, or in a later history, must have a higher token.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from math import inf
from typing import Any, NamedTuple

from tests.simulation.sim.checkers import linearizable
from tests.simulation.sim.checkers.linearizable import NEVER, Kind, Step


class Violation(AssertionError):
    """No correct lock server can produce this history."""


class Undecided(AssertionError):
    """The search reached its step limit."""


class Hold(NamedTuple):
    """A hold as a client sees it. `until` is the earliest time, in seconds, at which it can expire."""

    owner: str
    version: int
    until: float = inf


@dataclass(frozen=True)
class Command:
    """One command. `number` is its position on its connection.

    `version` is the VERSION argument, or 0 for none. `invoked` and `returned` are seconds on one clock, and
    `returned` is infinite if there was no reply. `ttl` is the TTL argument in seconds. The possible replies
    are:

        ACQUIRE          ("granted", version), ("held", owner, version), ("timedout", owner, version)
        ACQUIRE, retry   ("lost", version)
        RELEASE          ("released",), ("released", holds left)
        RENEW            ("renewed", version)
        RELEASE, RENEW   ("NOTHELD",), ("NOTOWNER", holder, version), ("STALE", version)
        BREAK            ("broken",), ("NOTHELD",)
        GET              ("nil",), ("info", owner, version, ...) with a pair for each holder
        KEEP             ("kept",), ("lost",): whether the owner still holds `version`
        all, in cluster  ("refused", code), ("unknown",)

    A lock that is a string key has its owner as its value, and these commands:

        SET NX           ("set",), ("not set",)
        DELETE           ("deleted",), ("nothing",)
        EXTEND, LOOK     ("there",), ("nothing",)

    An acquire that waits takes effect when it is granted. `check` takes each command as a new one, so merge
    the copies of a `request` first, with `tests.campaigns.safety.retries`.
    """

    connection: int
    number: int
    kind: str
    key: str
    owner: str
    invoked: float
    version: int = 0
    returned: float = inf
    reply: tuple[Any, ...] | None = None
    ttl: float = inf
    shared: bool = False
    limit: int = 0
    permits: int = 1
    reentrant: bool = False
    request: str = ""
    queue: tuple[str, ...] = ()
    """The waiters that a GET reported, in order."""

    @property
    def is_exclusive(self) -> bool:
        return not self.shared and not self.limit

    @property
    def is_unknown(self) -> bool:
        """Whether the command may or may not have taken effect."""
        return self.reply in (None, ("unknown",))

    @property
    def is_rejected(self) -> bool:
        """Whether the reply guarantees that the command had no effect."""
        return self.reply is not None and self.reply[0] == "refused"

    @property
    def is_relevant(self) -> bool:
        """Whether the command may have an effect or reveals state."""
        if self.is_unknown:
            return self.kind not in ("GET", "KEEP", "LOOK")
        # A wait that times out between a release and the next grant names no holder.
        return not self.is_rejected and (self.reply[0], self.reply[-1]) != ("timedout", 0)

    @property
    def answered(self) -> bool:
        return self.reply is not None

    def granted_version(self) -> int:
        """The fencing token that the command was granted, or 0."""
        if self.kind == "ACQUIRE" and self.reply is not None and self.reply[0] == "granted":
            return int(self.reply[1])
        return 0

    def named_holders(self) -> list[tuple[str, int]]:
        """The owners and fencing tokens that the reply reports as holding the lock."""
        match self.reply:
            case ("granted" | "renewed" | "STALE", version):
                return [(self.owner, version)]
            case ("kept",):
                return [(self.owner, self.version)]
            case ("held" | "timedout" | "info" | "NOTOWNER", *pairs):
                return list(zip(pairs[::2], pairs[1::2], strict=True))
        return []


type State = dict[str, Hold]
"""The hold of each held key."""


@dataclass
class History:
    """The commands between two observed states."""

    before: State
    commands: list[Command]
    after: State
    highest_before: int = 0
    """The highest fencing token in any earlier history."""
    grants_before: dict[int, tuple[str, str]] = field(default_factory=dict)
    """The key and owner of every fencing token in earlier histories."""
    looked: float = inf
    """When `after` was observed, on the commands' clock."""
    is_complete: bool = True
    """Whether `after` was observed. It never covers shared locks and semaphores."""


# --- one key ---------------------------------------------------------------------------------------

STATES_MAX = 1_000_000
"""The step limit of the search for one key."""


class KeyHistory(NamedTuple):
    """The history of one key. `last` is its highest fencing token in earlier histories."""

    key: str
    commands: list[Command]
    before: Hold | None
    after: Hold | None
    last: int
    is_complete: bool = True
    """Whether `after` was observed."""


def is_linearizable(part: KeyHistory, looked: float = inf, states_max: int = 0) -> bool:
    """Return whether one key's history is linearizable.

    Raises Undecided if the search reaches `states_max` steps, by default `STATES_MAX`.
    """
    states_max = states_max or STATES_MAX
    begin = linearizable.State(last=part.last)
    if part.before:
        owner, version, until = part.before
        hold = linearizable.Hold(owner.encode(), version, until=_us(until))
        begin = linearizable.State((hold,), max(part.last, version))
    explained = linearizable.is_linearizable(steps_of(part, looked), states_max, begin)
    if explained is None:
        raise Undecided(f"gave up after {states_max} states of {len(part.commands)} commands")
    return explained


def steps_of(part: KeyHistory, looked: float) -> list[Step]:
    """Return the steps for the commands that may have an effect or reveal state, and for the final state.

    A command with an unknown outcome is not ordered relative to its client's other commands.
    """
    steps: list[Step] = []
    latest: dict[int, int] = {}
    for each in sorted(part.commands, key=lambda each: (each.connection, each.number)):
        is_alone = each.reply == ("unknown",)
        reply = None if is_alone else each.reply
        if not each.is_relevant:
            continue
        step = Step(
            each.kind.lower(),
            _us(each.invoked),
            _us(each.returned) if reply else NEVER,
            each.owner.encode(),
            each.version,
            reply=reply and _encoded(reply),
            call=len(steps),
            after=-1 if is_alone else latest.get(each.connection, -1),
            hold=Kind(each.shared, each.limit, each.permits, each.reentrant),
            ttl=_us(each.ttl),
        )
        steps.append(step)
        if not is_alone:
            latest[each.connection] = step.call
    if not part.is_complete:
        return steps
    end = max([step.returned for step in steps if step.reply], default=0) + 1
    found = ("info", *part.after[:2]) if part.after else ("nil",)
    return [*steps, Step("get", end, max(end, _us(looked)), reply=_encoded(found))]


def _encoded(reply: tuple[Any, ...]) -> tuple[Any, ...]:
    says, *rest = reply
    return says.lower(), *(each.encode() if isinstance(each, str) else each for each in rest)


def _us(seconds: float) -> int:
    return NEVER if seconds == inf else round(seconds * 1e6)


# --- all keys ----------------------------------------------------------------------------------------


def check(history: History) -> None:
    """Raise Violation unless the history is linearizable and its fencing tokens are valid."""
    check_tokens(history)
    for each in by_key(history):
        if not is_linearizable(each, history.looked):
            raise Violation(
                f"{each.key}: no order of its commands explains their replies and the state that "
                f"was found, {each.after}, from {each.before}:\n{_format_commands(each.commands)}"
            )


def by_key(history: History) -> Iterator[KeyHistory]:
    """Split a history by key."""
    commands: dict[str, list[Command]] = defaultdict(list)
    for command in history.commands:
        commands[command.key].append(command)
    lasts: dict[str, int] = defaultdict(int)
    for version, (key, _) in history.grants_before.items():
        lasts[key] = max(lasts[key], version)
    for key in sorted({*commands, *history.before, *history.after}):
        before, after = history.before.get(key), history.after.get(key)
        is_complete = history.is_complete and all(each.is_exclusive for each in commands[key])
        yield KeyHistory(key, commands[key], before, after, lasts[key], is_complete)


def grants(history: History) -> Iterator[tuple[int, str, str]]:
    """Yield every observed fencing token with its key and owner, possibly more than once."""
    for command in history.commands:
        if command.is_relevant:
            yield from ((token, command.key, owner) for owner, token in command.named_holders())
    for key, hold in [*history.before.items(), *history.after.items()]:
        yield hold.version, key, hold.owner


def check_tokens(history: History) -> None:
    """Raise Violation unless the fencing tokens are unique and increase, across all keys."""
    whose = dict(history.grants_before)
    for version, key, owner in grants(history):
        if whose.setdefault(version, (key, owner)) != (key, owner):
            other_key, other_owner = whose[version]
            raise Violation(
                f"version {version} is held by {owner} on {key} and by {other_owner} on {other_key}"
            )
        if version not in history.grants_before and version <= history.highest_before:
            raise Violation(
                f"version {version} of {key} is new and not above {history.highest_before}, "
                f"which was seen before the restart"
            )
    _check_tokens_increase(history)


def _check_tokens_increase(history: History) -> None:
    """Check that a grant that was requested after another returned has a higher fencing token.

    A repeated acquire may report the grant of an earlier command whose outcome was unknown.
    """
    asked: dict[tuple[str, str], float] = {}
    for command in history.commands:
        if command.kind == "ACQUIRE" and command.is_unknown:
            whose = command.key, command.owner
            asked[whose] = min(asked.get(whose, inf), command.invoked)
    new: dict[int, tuple[float, float]] = {}
    known = {*history.grants_before, *(hold.version for hold in history.before.values())}
    for command in history.commands:
        version = command.granted_version()
        if version and version not in known:
            earliest = asked.get((command.key, command.owner), inf)
            invoked, returned = new.get(version, (earliest, inf))
            new[version] = (min(invoked, command.invoked), min(returned, command.returned))
    highest_returned = 0
    by_return = sorted((returned, version) for version, (_, returned) in new.items())
    position = 0
    for invoked, version in sorted((invoked, version) for version, (invoked, _) in new.items()):
        while position < len(by_return) and by_return[position][0] < invoked:
            highest_returned = max(highest_returned, by_return[position][1])
            position += 1
        if version < highest_returned:
            raise Violation(
                f"version {version} was asked for after {highest_returned} had been granted"
            )


def next_history(history: History, after: State | None = None) -> History:
    """Return an empty history that starts from this one's final state."""
    whose = dict(history.grants_before)
    whose.update({version: (key, owner) for version, key, owner in grants(history)})
    return History(
        before=history.after if after is None else after,
        commands=[],
        after={},
        highest_before=max(whose, default=0),
        grants_before=whose,
    )


def _format_commands(commands: Iterable[Command]) -> str:
    """Format the commands as a readable table, in the order in which they were sent."""
    lines = []
    ordered = sorted(commands, key=lambda each: each.invoked)
    begin = ordered[0].invoked if ordered else 0.0
    for each in ordered[-60:]:
        returned = f"{each.returned - begin:9.6f}" if each.answered else "        -"
        lines.append(
            f"  {each.invoked - begin:9.6f} {returned}  {each.connection}#{each.number} "
            f"{each.kind} {each.owner} {each.version or ''} -> {each.reply}"
        )
    return "\n".join(lines)
