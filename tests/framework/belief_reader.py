"""Derive beliefs from the commands that clients send and the replies that they get; see `beliefs`.

Pure, and written from docs/locking.md, docs/waiting.md and the command reference. The client that it assumes
relies on every grant for as long as the docs allow: a TTL counts from the first copy of its request.

Each owner is one client. All commands use one database. Replies are given as hiredis parses them, in RESP2 or
RESP3. Commands that are not named here have no effect on beliefs, so a harness reports what a script or a
transaction has done as the equivalent commands.
"""

from collections.abc import Hashable, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from tests.framework.beliefs import NEVER, Asked, Beliefs, Hold, Mode, Terms

ACQUIRES = ("LOCK.ACQUIRE", "LOCK.MACQUIRE", "LOCK.ENQUEUE")
_FLAGS = ("SHARED", "SLOT", "REENTRANT", "NX", "XX", "GET", "KEEPTTL")
_DELETIONS = ("DEL", "UNLINK", "GETDEL", "RENAME")
_UNDECIDED = ("INDOUBT", "CLUSTERDOWN", "LOADING", "BUSY", "MOVED", "OOM", "QUEUEFULL")
"""The errors after which an earlier copy of the request may still take effect."""


class Command(NamedTuple):
    name: str
    keys: tuple[str, ...]
    owner: str
    options: Mapping[str, Any]
    """By keyword. A flag has the value True, and META and VERSIONS have a dict."""

    def number(self, keyword: str, default: int = 0) -> int:
        return int(self.options.get(keyword, default))


@lru_cache(maxsize=10_000)
def parse(words: tuple[str, ...]) -> Command:
    """Parse a valid command. A command that is irrelevant to beliefs gets no keys."""
    name, rest = words[0].upper(), words[1:]
    if name == "LOCK.MACQUIRE":
        end = int(rest[0]) + 1
        return Command(name, rest[1:end], rest[end], _options(rest[end + 1 :]))
    if name in (*ACQUIRES, "LOCK.RELEASE", "LOCK.RENEW", "LOCK.CANCEL", "SET", "DELIFEQ"):
        return Command(name, rest[:1], rest[1], _options(rest[2:]))
    if name == "LOCK.KEEPALIVE":
        options = _options(rest[1:])
        return Command(name, tuple(options.get("VERSIONS", ())), rest[0], options)
    if name == "LOCK.BREAK":
        return Command(name, rest[:1], "", _options(rest[1:]))
    if name in ("EXPIRE", "PEXPIRE"):
        return Command(name, rest[:1], "", {})
    return Command(name, rest if name in _DELETIONS else (), "", {})


def _options(words: Sequence[str]) -> dict[str, Any]:
    options: dict[str, Any] = {}
    rest = iter(words)
    for keyword in map(str.upper, rest):
        if keyword in ("META", "VERSIONS"):
            options[keyword] = {next(rest): next(rest) for _ in range(int(next(rest)))}
        else:
            options[keyword] = keyword in _FLAGS or next(rest)
    return options


class Call(NamedTuple):
    """One copy of a command, on its way to a reply."""

    connection: Hashable
    command: Command
    request: tuple[str, Hashable]
    """The owner and the REQUEST ID, which all copies share; without REQUEST, a serial number."""


class Request(NamedTuple):
    command: Command
    first_sent_ms: float
    is_open: bool = True
    """Whether it has been neither answered nor canceled."""
    is_canceled: bool = False
    added: tuple[Hold, ...] = ()
    """The beliefs that its grant began or counted once more."""


class Usage(NamedTuple):
    """What a client knows of a hold, besides its belief."""

    ttl_ms: float
    """The least TTL that a renewal without TTL gives."""
    connections: frozenset[Hashable]
    """The connections on which the hold was granted or renewed."""


class BeliefReader:
    """Follows the conversations of all clients, and raises `Violation` as `Beliefs` does."""

    def __init__(self, beliefs: Beliefs | None = None) -> None:
        self.beliefs = beliefs or Beliefs()
        self.requests: dict[tuple[str, Hashable], Request] = {}
        self.asked: dict[tuple[str, str], Asked] = {}
        """By owner and key: the earliest request that the owner's hold may stem from."""
        self.usages: dict[Hold, Usage] = {}

    def copy(self) -> BeliefReader:
        new = BeliefReader(self.beliefs.copy())
        new.requests, new.asked = self.requests.copy(), self.asked.copy()
        new.usages = self.usages.copy()
        return new

    @property
    def is_settled(self) -> bool:
        """Whether every request has been answered or canceled, as `Beliefs.check_no_orphans` requires."""
        return not any(each.is_open for each in self.requests.values())

    def known_holds(self, owner: str, key: str) -> list[Hold]:
        """Return the holds that an owner has been told of and has not released, oldest first."""
        held = self.beliefs.held
        return [
            each for each in held if each.client == owner and each.key == key and held[each].count
        ]

    def may_hold(self, owner: str, key: str) -> bool:
        """Return whether an owner has a hold or an open request, so that an acquire may keep a token."""
        return bool(self.known_holds(owner, key)) or any(
            each.is_open and each.command.owner == owner and key in each.command.keys
            for each in self.requests.values()
        )

    # --- events ----------------------------------------------------------------------------------

    def sent(self, now_ms: float, connection: Hashable, words: Sequence[str | bytes]) -> Call:
        """A client sends a command. Pass the result to `replied` if the client gets a reply."""
        command = parse(tuple([each if type(each) is str else _text(each) for each in words]))
        call = Call(
            connection, command, (command.owner, command.options.get("REQUEST", len(self.requests)))
        )
        if command.name in ACQUIRES:
            self._acquiring(now_ms, call)
        elif command.name == "LOCK.CANCEL" and "REQUEST" in command.options:
            self._canceling(now_ms, call)
        elif command.name in ("LOCK.RELEASE", "DELIFEQ"):
            if call.request not in self.requests:  # a repeated REQUEST is the same release
                for hold in self._named_holds(command):
                    self.beliefs.released(hold)
        elif command.name in ("LOCK.RENEW", "LOCK.KEEPALIVE"):
            self._renewing(now_ms, command)
        else:
            self._excuse(now_ms, command)
        self.requests.setdefault(
            call.request, Request(command, now_ms, is_open=bool(command.owner))
        )
        return call

    def replied(
        self, now_ms: float, call: Call, reply: Any, granted_ms: float | None = None
    ) -> None:
        """The client gets a reply.

        granted_ms: when a waiter was granted the lock, if the harness knows. Its TTL and ATLEAST start then.
        """
        command, request = call.command, self.requests[call.request]
        if isinstance(reply, Exception) and str(reply).startswith(_UNDECIDED):
            # Without REQUEST, there is no other copy.
            if "REQUEST" in command.options or str(reply).startswith("INDOUBT"):
                return
        elif command.name in ACQUIRES and isinstance(reply, (dict, list)):
            fields = _fields(reply)
            # A reply can cross the request's cancellation, or repeat one that the client has had.
            if fields["status"] == "queued" or request.is_canceled or not request.is_open:
                return
            request = request._replace(added=self._acquired(now_ms, call, fields, granted_ms))
        elif command.name in ("LOCK.RENEW", "LOCK.KEEPALIVE"):
            self._renewed(now_ms, call, request.first_sent_ms, reply)
        elif command.name == "SET" and reply == b"OK":
            ttl_ms = command.number("PX") or 1000 * command.number("EX") or NEVER
            asked = self.beliefs.asking(request.first_sent_ms)
            self.beliefs.began(
                now_ms,
                Hold(command.owner, command.keys[0], 0),
                asked,
                asked.at_ms + ttl_ms,
                Terms(),
            )
        self.requests[call.request] = request._replace(is_open=False)

    def closed(self, now_ms: float, connection: Hashable) -> None:
        """A connection is closed, by either side, or its node fails."""
        self.beliefs.connection_failed(now_ms, connection)

    # --- acquiring -------------------------------------------------------------------------------

    def _acquiring(self, now_ms: float, call: Call) -> None:
        command = call.command
        for key in command.keys:
            if not self.may_hold(command.owner, key) or (command.owner, key) not in self.asked:
                self.asked[command.owner, key] = self.beliefs.asking(now_ms)
            # A holder that asks for ONCLOSE RELEASE knows that the tie may exist, even if it gets no reply.
            for hold in self.known_holds(command.owner, key):
                if self._may_tie(call, hold):
                    self.beliefs.tying(hold, call.connection)
                if "REQUEST" not in command.options:  # its options apply again
                    self._limit_ttl(hold, _ttl_ms(command))

    def _may_tie(self, call: Call, hold: Hold) -> bool:
        """An acquire with REQUEST does not tie a hold that another connection relies on without a tie."""
        belief, usage = self.beliefs.held.get(hold), self.usages.get(hold)
        if "REQUEST" in call.command.options and belief and usage:
            if belief.terms.connection is None and usage.connections - {call.connection}:
                return False
        return _is_tied(call.command)

    def _used(self, call: Call, hold: Hold, ttl_ms: float) -> None:
        known = self.usages[hold].connections if hold in self.usages else frozenset()
        self.usages[hold] = Usage(ttl_ms, known | {call.connection})

    def _limit_ttl(self, hold: Hold, ttl_ms: float) -> None:
        if (usage := self.usages.get(hold)) is not None:
            self.usages[hold] = usage._replace(ttl_ms=min(usage.ttl_ms, ttl_ms))

    def _acquired(
        self, now_ms: float, call: Call, fields: Mapping[str, Any], granted_ms: float | None
    ) -> tuple[Hold, ...]:
        """Handle the final reply to an acquire, and return the beliefs that it adds."""
        command, beliefs, added = call.command, self.beliefs, []
        if fields["status"] not in ("granted", "lost"):
            return ()
        since_ms = self.requests[call.request].first_sent_ms if granted_ms is None else granted_ms
        for key in command.keys:
            hold, asked = (
                Hold(command.owner, key, fields["version"]),
                self.asked[command.owner, key],
            )
            known = self.known_holds(command.owner, key)
            if fields["status"] == "lost":
                # The client learns the token, with which it releases what is left of a LOCK.MACQUIRE.
                if hold not in known:
                    beliefs.began(now_ms, hold, asked, -NEVER, Terms())
                continue
            if granted_ms is not None:
                asked = asked._replace(at_ms=granted_ms)
            beliefs.released(hold._replace(token=0))  # the owner learns the token of its string key
            terms = _terms(command, fields, call.connection if self._may_tie(call, hold) else None)
            beliefs.began(now_ms, hold, asked, since_ms + (fields["ttl_ms"] or NEVER), terms)
            usage = self.usages.get(hold)
            self._used(call, hold, usage.ttl_ms if usage else _ttl_ms(command))
            if hold not in known or "REENTRANT" in command.options:
                added.append(hold)
        return tuple(added)

    def _canceling(self, now_ms: float, call: Call) -> None:
        request = self.requests.get(call.request) or Request(call.command, now_ms)
        if not request.is_canceled:
            for hold in request.added:
                self.beliefs.canceled(hold)
            self.requests[call.request] = request._replace(is_open=True, is_canceled=True)

    # --- other commands --------------------------------------------------------------------------

    def _named_holds(self, command: Command) -> list[Hold]:
        """Return the beliefs that a release or a renewal is meant for."""
        versions = command.options.get("VERSIONS", {})
        return [
            hold
            for key in command.keys
            for hold in self.known_holds(command.owner, key)
            # 0 means that the command or the belief has no token.
            if int(versions.get(key, command.number("VERSION"))) in (0, hold.token)
            or not hold.token
        ]

    def _renewing(self, now_ms: float, command: Command) -> None:
        """A renewal sets the expiry exactly, so even without a reply it may have shortened the hold."""
        deadline_ms = now_ms + (command.number("TTL") or NEVER)
        keys = command.keys
        if command.name == "LOCK.KEEPALIVE":  # it also renews the locks that it does not name
            keys = tuple({hold.key: None for hold in self.beliefs.held})
        for hold in self._named_holds(command._replace(keys=keys)):
            self._limit_ttl(hold, command.number("TTL") or NEVER)
            if deadline_ms < self.beliefs.held[hold].deadline_ms:
                self.beliefs.extended(now_ms, hold, deadline_ms)

    def _renewed(self, now_ms: float, call: Call, sent_ms: float, reply: Any) -> None:
        command = call.command
        for hold in self._named_holds(command):
            usage = self.usages.get(hold)
            ttl_ms = _ttl_ms(command) if "TTL" in command.options else usage.ttl_ms if usage else 0
            if isinstance(reply, Exception):
                if str(reply).startswith(("NOTHELD", "NOTOWNER", "STALE")):
                    self.beliefs.lost(hold)
            elif command.name == "LOCK.RENEW":
                fields = _fields(reply)
                if hold.token in (0, fields["version"]):
                    self.beliefs.extended(now_ms, hold, sent_ms + (fields["ttl_ms"] or NEVER))
                    self._used(call, hold, ttl_ms)
            elif hold.key in map(_text, reply):
                self.beliefs.lost(hold)
            elif ttl_ms:  # the reply to LOCK.KEEPALIVE has no TTL
                self.beliefs.extended(now_ms, hold, sent_ms + ttl_ms)
                self._used(call, hold, ttl_ms)

    def _excuse(self, now_ms: float, command: Command) -> None:
        """Handle the commands that end a lock regardless of its owner."""
        beliefs, keys = self.beliefs, command.keys
        if command.name in ("FLUSHDB", "FLUSHALL"):
            keys = tuple({hold.key: None for hold in beliefs.held})
        elif command.name == "LOCK.CANCEL" or "NX" in command.options:
            return
        for key in keys:
            if command.name in ("EXPIRE", "PEXPIRE"):
                beliefs.broken(now_ms, key)
            # Only if the lock has no holder and no token is named does LOCK.BREAK end DELAY and ATLEAST.
            elif command.name == "LOCK.BREAK" and (
                "VERSION" in command.options
                or any(hold.key == key for hold in beliefs.active(now_ms))
            ):
                beliefs.broken(now_ms, key, command.number("VERSION") or None)
            else:
                beliefs.erased(now_ms, key)


def _is_tied(command: Command) -> bool:
    return command.options.get("ONCLOSE", "").upper() == "RELEASE"


def _ttl_ms(command: Command) -> float:
    return command.number("TTL", 30_000) or NEVER


def _terms(command: Command, fields: Mapping[str, Any], tie: Hashable | None) -> Terms:
    options = command.options
    mode = (
        Mode.SHARED
        if "SHARED" in options
        else Mode.SEMAPHORE
        if "LIMIT" in options
        else Mode.EXCLUSIVE
    )
    return Terms(
        mode,
        command.number("LIMIT"),
        command.number("PERMITS", 1),
        fields.get("slot"),
        "REENTRANT" in options,
        command.number("DELAY") or (command.number("TTL", 30_000) if "SLOT" in options else 0),
        command.number("ATLEAST"),
        tie,
    )


def _fields(reply: dict[Any, Any] | list[Any]) -> dict[str, Any]:
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {_text(name): _text(value) for name, value in pairs}


def _text(value: Any) -> Any:
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else value
