"""Clients that modify every data type with every kind of command, and record the replies.

Each client picks several actions, pipelines their commands, and reads the replies. If its node fails, it
continues on another node. Only commands with a REQUEST are retried.
"""

import random
from collections.abc import Callable, Sequence
from threading import Event, Thread
from typing import Any, NamedTuple

from tests.campaigns.drills.traces import Observations
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field, command

CLIENTS = 8
PIPELINE_DEPTHS = (1, 1, 4, 16)
"""The number of actions that a client pipelines."""
REJECTION_CODES = frozenset({"CLUSTERDOWN", "LOADING", "BUSY", "MOVED", "EXECABORT", "UNBLOCKED"})
"""The error codes that guarantee that a command had no effect."""
REPLY_TIMEOUT_S = 5.0
"""How long a client waits for a reply before it switches to another node."""
_RETRY_DELAY_S = 0.02
_KEYS = 8
"""The number of keys of each type that are in use at a time."""
_KEY_TOKENS = 1_000
"""A client switches keys after this many tokens, because some keys may be held without their owner's
knowledge.
"""
_KEPT = 50
"""The number of tokens that a client keeps for later removal."""
_WAIT_MS, _TTL_MS = 30, 300


def _is_true(reply: Any) -> bool:
    return bool(reply)


def _is_granted(reply: Any) -> bool:
    return bool(by_field(reply)["status"] == b"granted")


def _is_released(reply: Any) -> bool:
    replies = reply if isinstance(reply, list) else [reply]
    return not any(isinstance(each, ErrorReply) for each in replies)


def _nothing(reply: Any) -> Sequence[bytes]:
    return ()


def _all_of(reply: Any) -> Sequence[bytes]:
    return reply if isinstance(reply, list) else [reply] if reply else ()


def _after_key(reply: Any) -> Sequence[bytes]:
    return reply[1:2] if reply else ()


def _first(reply: Any) -> Sequence[bytes]:
    return reply[:1]


class Action(NamedTuple):
    """A few commands and their effect. The last reply determines whether they succeeded."""

    commands: Sequence[Sequence[object]]
    is_done: Callable[[Any], bool] = _is_true
    writes: str = ""
    """The token that the commands write."""
    places: int = 1
    """The number of places in which the token is stored."""
    key: str = ""
    """The key from which other clients may pop the token."""
    undo: Sequence[Sequence[object]] = ()
    """The commands that remove the token."""
    is_undone: Callable[[Any], bool] = _is_true
    ends: bool = False
    """Whether the token expires."""
    removes: str = ""
    """The token that the commands remove."""
    takes: str = ""
    """The key from which the commands pop tokens."""
    taken: Callable[[Any], Sequence[bytes]] = _nothing
    """Extracts the popped tokens from a reply."""
    raises: str = ""
    """The counter that the commands increment."""


LIBRARY = """#!lua name=traces
redis.register_function('put', function(keys, args)
  redis.call('RPUSH', keys[1], args[1])
  redis.call('SADD', keys[2], args[1])
  redis.call('HSET', keys[3], args[1], 'x')
  return redis.call('ZADD', keys[4], 1, args[1])
end)
"""
_PUT = (
    "redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('SADD', KEYS[2], ARGV[1]) "
    "redis.call('HSET', KEYS[3], ARGV[1], 'x') return redis.call('ZADD', KEYS[4], 1, ARGV[1])"
)
_DROP = (
    "return redis.call('LREM', KEYS[1], 0, ARGV[1]) + redis.call('SREM', KEYS[2], ARGV[1]) + "
    "redis.call('HDEL', KEYS[3], ARGV[1]) + redis.call('ZREM', KEYS[4], ARGV[1]) == 4"
)
_REMOVE = (
    "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('LREM', key, 0, ARGV[1]) end "
    "return n == 1"
)


class Client(Thread):
    """One client. `notes` records its replies."""

    def __init__(self, number: int, nodes: Sequence[ServerProcess], rng: random.Random) -> None:
        super().__init__(name=f"client {number}", daemon=True)
        self.notes = Observations()
        self.answered = 0
        self.failure: Exception | None = None
        self._number = number
        self._nodes = nodes
        self._rng = rng
        self._stopped = Event()
        self._tokens = 0
        self._kept: list[Action] = []
        """The completed writes that can be removed later."""

    def stop(self) -> None:
        """Make the client stop after its next replies."""
        self._stopped.set()

    def run(self) -> None:
        try:
            while not self._stopped.is_set():
                node = self._rng.choice(self._nodes)
                try:
                    with Wire(node.port, host=node.host, patience_s=REPLY_TIMEOUT_S) as wire:
                        while not self._stopped.is_set():
                            self._do(
                                wire,
                                [self._draw() for _ in range(self._rng.choice(PIPELINE_DEPTHS))],
                            )
                except OSError, ConnectionClosed:
                    self._stopped.wait(_RETRY_DELAY_S)
        except Exception as error:  # noqa: BLE001 - raised where the thread is joined
            self.failure = error

    # --- executing and recording ---

    def _do(self, wire: Wire, works: Sequence[Action]) -> None:
        for work in works:
            self._begin(work)
        wire.send_bytes(b"".join(command(*words) for work in works for words in work.commands))
        for work in works:
            replies = [wire.receive() for _ in work.commands]
            self._end(work, replies)
            self.answered += 1

    def _begin(self, work: Action) -> None:
        """Record an action as having an unknown outcome."""
        notes, token = self.notes, work.writes
        if token:
            notes.written[token], notes.keys[token] = work.places, work.key
            notes.unsure.add(token)
            if work.ends:
                notes.ending.add(token)
        if work.removes:
            notes.removing.add(work.removes)
        self._count(work, 1)

    def _count(self, work: Action, change: int) -> None:
        """Adjust the count of actions with an unknown outcome."""
        if work.takes:
            self.notes.open_takes[work.takes] += change
        if work.raises:
            self.notes.perhaps_raised[work.raises] += change

    def _end(self, work: Action, replies: Sequence[Any]) -> None:
        """Record an action's outcome from its replies."""
        reply, notes, token = replies[-1], self.notes, work.writes
        code = reply.code if isinstance(reply, ErrorReply) else ""
        is_refused = code in REJECTION_CODES
        if code == "INDOUBT" or (is_refused and "REQUEST" in work.commands[0]):
            return  # a retry can be rejected although the original took effect
        assert is_refused or not code or work.is_done is _is_released, (work, replies)
        self._count(work, -1)
        notes.unsure.discard(token)
        notes.removing.discard(work.removes)
        if is_refused or not work.is_done(reply):
            if token:
                notes.refused.add(token)
                del notes.written[token]
            if work.removes and not is_refused:
                notes.told.append(f"{work.removes} was not there for {work.commands}: {reply}")
            return
        if work.raises:
            notes.raised[work.raises] += 1
        notes.taken.update(each.decode() for each in work.taken(reply))
        if work.removes:
            notes.removed.add(work.removes)
        if work.is_done is _is_granted:
            notes.versions[token] = by_field(reply)["version"]
        if work.undo and len(self._kept) < _KEPT:
            self._kept.append(work)

    # --- choosing actions ---

    def _draw(self) -> Action:
        if len(self._kept) > self._rng.randrange(2 * _KEPT):
            work = self._kept.pop(self._rng.randrange(len(self._kept)))
            return Action(work.undo, work.is_undone, removes=work.writes)
        return self._rng.choice(_ACTIONS)(self)

    def _token(self) -> str:
        self._tokens += 1
        return f"{self._number}-{self._tokens}"

    def _key(self, kind: str) -> str:
        return f"{kind}/{self._tokens // _KEY_TOKENS}/{self._rng.randrange(_KEYS)}"

    def _all_keys(self, kind: str) -> list[str]:
        return [f"{kind}/{number}" for number in range(_KEYS)]

    def lock(self) -> Action:
        """Acquire a lock with random options."""
        rng, key, owner = self._rng, self._key("lock"), self._token()
        words: list[object] = ["LOCK.ACQUIRE", key, owner, "TTL", 0]
        if rng.random() < 0.3:
            words += ["WAIT", _WAIT_MS, "PRIORITY", rng.randrange(3)]
        if rng.random() < 0.3:
            words += ["META", 1, "host", f"client{self._number}", "DELAY", 1]
        ends = rng.random() < 0.2
        if ends:
            words += rng.choice((["ONCLOSE", "RELEASE"], []))
            words[4] = 0 if "ONCLOSE" in words else _TTL_MS
        times = 1
        if rng.random() < 0.3:
            words, times = [*words, "REQUEST", owner], 2
        return self._held([words] * times, owner, key, ends=ends)

    def _held(
        self, commands: Sequence[Sequence[object]], owner: str, *keys: str, ends: bool = False
    ) -> Action:
        """Return an action that acquires locks."""
        undo: list[tuple[object, ...]] = [("LOCK.RELEASE", key, owner) for key in keys]
        if len(keys) > 1:
            undo = [("MULTI",), *undo, ("EXEC",)]
        work = Action(commands, _is_granted, owner, len(keys), ends=ends)
        return work if ends else work._replace(undo=undo, is_undone=_is_released)

    def shared(self) -> Action:
        """Acquire a shared lock."""
        key, owner = self._key("readers"), self._token()
        return self._held([("LOCK.ACQUIRE", key, owner, "SHARED", "TTL", 0)], owner, key)

    def permits(self) -> Action:
        """Acquire permits of a semaphore."""
        key, owner = self._key("semaphore"), self._token()
        limit = ("LIMIT", 20, "PERMITS", self._rng.randint(1, 3))
        return self._held([("LOCK.ACQUIRE", key, owner, *limit, "TTL", 0)], owner, key)

    def several(self) -> Action:
        """Acquire two locks atomically."""
        owner = self._token()
        keys = list(dict.fromkeys((self._key("pair"), self._key("pair"))))
        words = ("LOCK.MACQUIRE", len(keys), *keys, owner, "TTL", 0, "WAIT", _WAIT_MS)
        return self._held([words], owner, *keys)

    def again(self) -> Action:
        """Acquire the client's own lock again."""
        key = f"reentrant/{self._number}/{self._rng.randrange(_KEYS)}"
        words = ("LOCK.ACQUIRE", key, self._number, "REENTRANT", "TTL", 0)
        return Action([words], raises=f"{key} {self._number}")

    def count(self) -> Action:
        """Increment a counter."""
        key, field = self._rng.choice(self._all_keys("count")), self._rng.randrange(_KEYS)
        words: Sequence[object] = self._rng.choice(
            (
                ("INCR", key),
                ("HINCRBY", f"h{key}", field, 1),
                ("ZINCRBY", f"z{key}", 1, field),
            )
        )
        name = key if len(words) == 2 else f"{words[1]} {field}"
        return Action([words], raises=name)

    def value(self) -> Action:
        """Replace a value."""
        key, token = self._key("value"), self._token()
        return Action(
            [("SET", key, token, "GET")], lambda _: True, token, key=key, takes=key, taken=_all_of
        )

    def values(self) -> Action:
        """Write values that no other client replaces."""
        token = self._token()
        keys = [f"own/{token}/{place}" for place in range(self._rng.randint(1, 3))]
        words = ("MSET", *(word for key in keys for word in (key, token)))
        return Action([words], writes=token, places=len(keys), undo=[("DEL", *keys)])

    def brief_value(self) -> Action:
        """Write a value that expires."""
        token = self._token()
        return Action(
            [("SET", f"own/{token}", token, "NX", "PX", _TTL_MS)], writes=token, ends=True
        )

    def text(self) -> Action:
        """Append to a value."""
        key, token = self._key("text"), self._token()
        return Action([("APPEND", key, f" {token}")], writes=token)

    def item(self) -> Action:
        """Push an item to a list that clients pop from."""
        key, token = self._rng.choice(self._all_keys("jobs")), self._token()
        return Action([(self._rng.choice(("LPUSH", "RPUSH")), key, token)], writes=token, key=key)

    def take_item(self) -> Action:
        """Pop an item, possibly blocking."""
        key = self._rng.choice(self._all_keys("jobs"))
        if self._rng.random() < 0.2:
            words = ("BLPOP", key, _WAIT_MS / 1000)
            return Action([words], lambda _: True, takes=key, taken=_after_key)
        words = (self._rng.choice(("LPOP", "RPOP")), key)
        return Action([words], lambda _: True, takes=key, taken=_all_of)

    def moved_item(self) -> Action:
        """Push an item to a list that clients move items from."""
        keys, token = self._all_keys("moved"), self._token()
        undo = [("EVAL", _REMOVE, len(keys), *keys, token)]
        return Action([("RPUSH", self._rng.choice(keys), token)], writes=token, undo=undo)

    def move_item(self) -> Action:
        """Move an item, possibly blocking."""
        keys = self._rng.choices(self._all_keys("moved"), k=2)
        if self._rng.random() < 0.2:
            return Action([("BLMOVE", *keys, "LEFT", "RIGHT", _WAIT_MS / 1000)], lambda _: True)
        return Action([("LMOVE", *keys, "LEFT", "RIGHT")], lambda _: True)

    def field(self) -> Action:
        """Write a field of a hash."""
        key, token = self._key("hash"), self._token()
        return Action([("HSET", key, token, "x")], writes=token, undo=[("HDEL", key, token)])

    def member(self) -> Action:
        """Add a member to a set."""
        key, token = self._key("set"), self._token()
        return Action([("SADD", key, token)], writes=token, undo=[("SREM", key, token)])

    def scored_member(self) -> Action:
        """Add a member to a sorted set that clients pop from."""
        key, token = self._key("queue"), self._token()
        return Action([("ZADD", key, self._rng.random(), token)], writes=token, key=key)

    def take_scored_member(self) -> Action:
        """Pop the first member of a sorted set, possibly blocking."""
        key = self._key("queue")
        if self._rng.random() < 0.2:
            words = ("BZPOPMIN", key, _WAIT_MS / 1000)
            return Action([words], lambda _: True, takes=key, taken=_after_key)
        return Action([("ZPOPMIN", key)], lambda _: True, takes=key, taken=_first)

    def together(self) -> Action:
        """Write several keys atomically, with a script, a function or a transaction."""
        token = self._token()
        keys = [self._key(f"together/{kind}") for kind in ("list", "set", "hash", "sorted set")]
        how = self._rng.choice(("EVAL", "FCALL", "MULTI"))
        commands: Sequence[Sequence[object]] = [(how, "put", 4, *keys, token)]
        if how == "EVAL":
            commands = [(how, _PUT, 4, *keys, token)]
        elif how == "MULTI":
            commands = [
                (how,),
                ("RPUSH", keys[0], token),
                ("SADD", keys[1], token),
                ("HSET", keys[2], token, "x"),
                ("ZADD", keys[3], 1, token),
                ("EXEC",),
            ]
        return Action(commands, writes=token, places=4, undo=[("EVAL", _DROP, 4, *keys, token)])


_ACTIONS: Sequence[Callable[[Client], Action]] = (
    Client.lock,
    Client.lock,
    Client.shared,
    Client.permits,
    Client.several,
    Client.again,
    Client.count,
    Client.value,
    Client.values,
    Client.brief_value,
    Client.text,
    Client.item,
    Client.item,
    Client.take_item,
    Client.moved_item,
    Client.move_item,
    Client.move_item,
    Client.field,
    Client.member,
    Client.scored_member,
    Client.take_scored_member,
    Client.together,
    Client.together,
)


class Workload:
    """A context manager that runs several clients."""

    def __init__(self, nodes: Sequence[ServerProcess], rng: random.Random, first: int = 0) -> None:
        """first: the number of the first client. Client numbers must be unique within a data set."""
        self.clients = [
            Client(first + number, nodes, random.Random(rng.getrandbits(64)))
            for number in range(CLIENTS)
        ]

    def __enter__(self) -> Workload:
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.clients:
            client.stop()
        for client in self.clients:
            client.join(2 * DEADLINE_S)
            assert not client.is_alive(), f"{client.name} hangs"
        self._answered()

    def wait_for_replies(self, more: int) -> None:
        """Wait for `more` additional replies."""
        enough = self._answered() + more
        what, patience_s = f"{more} answers under load", 3 * DEADLINE_S
        eventually(lambda: self._answered() >= enough, what, deadline_s=patience_s)

    def _answered(self) -> int:
        for client in self.clients:
            if client.failure:
                raise client.failure
        return sum(client.answered for client in self.clients)
