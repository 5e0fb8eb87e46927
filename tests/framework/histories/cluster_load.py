"""redis-py clients on all nodes of a cluster, which record a history of their commands and replies.

Each client uses one connection at a time. If its node fails, it records the pending commands as unknown and
continues on another node. No command is retried.

With RESPLOCK_PORCUPINE=1 in the environment, porcupine also checks every history.
"""

import os
import random
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from threading import Event, Lock, Thread
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.histories import porcupine
from tests.framework.histories.history import Command, History, Hold, State, check, next_history
from tests.framework.histories.load import KINDS, WEIGHTS, argv_of, outcome_of
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ErrorReply, by_field

REPLY_TIMEOUT_S = 2.5
"""How long a client waits for a reply before it switches nodes. This exceeds the time for which a node
without a leader holds a command.
"""
PACE_S = 0.002
"""The mean delay between a client's batches."""
REJECTION_CODES = frozenset({"CLUSTERDOWN", "LOADING", "BUSY", "MOVED"})
"""The error codes that guarantee that a command had no effect."""
PIPELINE_DEPTHS = (1, 1, 4, 1, 1, 16)
"""The pipeline depth of each client."""


class Key(NamedTuple):
    """A key, and the TTL of all its holds in seconds."""

    name: str
    ttl_s: float

    @property
    def ttl_ms(self) -> int:
        return milliseconds(self.ttl_s)


KEYS = [Key(f"long/{number}", float("inf")) for number in range(20)] + [
    Key(f"short/{number}", 0.3 + 0.1 * number) for number in range(8)
]
_SHORT_WEIGHTS = (10, 2, 2, 0, 4)
"""Command weights for keys with a short TTL, whose holds mostly expire instead of being released."""


class Session(Thread):
    """One client thread, which runs until it is stopped."""

    workload = "exclusive"
    rejection_codes = REJECTION_CODES
    pace_s = PACE_S

    def __init__(
        self,
        number: int,
        nodes: Callable[[], Sequence[ClusterNode]],
        depth: int,
        rng: random.Random,
    ) -> None:
        """`nodes` returns the nodes that the client may currently use."""
        super().__init__(name=f"client {number}", daemon=True)
        self.number = number
        self.owner = f"owner{number}"
        self.commands: list[Command] = []
        self.codes: Counter[str] = Counter()
        self.answered = 0
        self.granted_at = 0.0
        """The send time of the latest command that was granted a new hold."""
        self.failure: Exception | None = None
        self.in_batch = Lock()
        self._stopped = Event()
        self._returns_home = Event()
        self._nodes = nodes
        self._home = self._node = nodes()[number % len(nodes())]
        self._protocol = 2 + number % 2
        self._depth = depth
        self._rng = rng
        self._connection: redis.Connection | None = None
        self._versions: dict[str, int] = {}

    def stop(self) -> None:
        self._stopped.set()

    def return_home(self) -> None:
        """Reconnect to the node that this client started on, after the current batch."""
        self._returns_home.set()

    def run(self) -> None:
        try:
            while self._await_connection():
                with self.in_batch:
                    self._batch()
                self._stopped.wait(self._rng.uniform(0, 2 * self.pace_s))
        except Exception as error:  # noqa: BLE001 - raised where the thread is joined
            self.failure = error
        finally:
            self._disconnect()

    def _await_connection(self) -> bool:
        """Try nodes until the client is connected. Return False if it is stopped first."""
        while not self._stopped.is_set():
            if self._returns_home.is_set():
                self._returns_home.clear()
                self._disconnect()
                self._node = self._home
            if self._connection is not None or self._connect(self._node):
                return True
            self._switch_node()
            self._stopped.wait(10 * self.pace_s)
        return False

    def _switch_node(self) -> None:
        self._disconnect()
        self._node = self._rng.choice(self._nodes())

    def _connect(self, node: ClusterNode) -> bool:
        connection = redis.Connection(
            host=node.host,
            port=node.port,
            password=node.password or None,
            protocol=self._protocol,
            socket_timeout=REPLY_TIMEOUT_S,
            socket_connect_timeout=REPLY_TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
        )
        try:
            connection.connect()
        except redis.RedisError:
            connection.disconnect()
            return False
        self._connection = connection
        return True

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.disconnect()
            self._connection = None

    def _batch(self) -> None:
        """Send a pipeline of random commands."""
        begin = len(self.commands)
        batch = [self._choose(begin + place) for place in range(self._depth)]
        self._exchange(batch, [self._argv(each, milliseconds(each.ttl)) for each in batch])

    def _exchange(self, batch: list[Command], words: list[tuple[object, ...]]) -> None:
        """Send the commands as `words`, and record their replies or the lack of them."""
        connection = self._connection
        assert connection is not None
        with self._recording(batch):
            connection.send_packed_command(connection.pack_commands(words))
            for each in batch:
                self._record_reply(each.number, reply_of(connection.read_response))

    @contextmanager
    def _recording(self, batch: list[Command]) -> Iterator[None]:
        """Add commands to the history. If the connection fails, those without a reply become unknown."""
        self.commands += batch
        try:
            yield
        except redis.RedisError as error:
            self.codes[type(error).__name__] += 1
            self._disconnect()
            for each in batch:
                if not self.commands[each.number].answered:
                    self._set(each.number, float("inf"), ("unknown",))

    def _argv(self, command: Command, ttl_ms: int) -> tuple[object, ...]:
        return argv_of(command, ttl_ms)

    def _choose(self, number: int) -> Command:
        rng, key = self._rng, self._rng.choice(KEYS)
        weights = WEIGHTS if key.ttl_ms == 0 else _SHORT_WEIGHTS
        kind, version = rng.choices(KINDS, weights)[0], 0
        if kind in ("RELEASE", "RENEW") and rng.random() < 0.5:
            version = self._versions.get(key.name, 0)
        now = time.monotonic()
        return Command(self.number, number, kind, key.name, self.owner, now, version, ttl=key.ttl_s)

    def _record_reply(self, number: int, reply: Any) -> None:
        returned, asked = time.monotonic(), self.commands[number]
        code = reply.code if isinstance(reply, ErrorReply) else "OK"
        self.codes[code] += 1
        if code == "INDOUBT":
            self._set(number, float("inf"), ("unknown",))
            return
        if code in self.rejection_codes:
            self._set(number, returned, ("refused", code))
            return
        outcome = self._outcome(number, reply)
        self._set(number, returned, outcome)
        self.answered += 1
        if asked.kind == "ACQUIRE" and outcome[0] == "granted":
            if self._versions.get(asked.key) != outcome[1]:
                self.granted_at = asked.invoked
            self._versions[asked.key] = outcome[1]

    def _outcome(self, number: int, reply: Any) -> tuple[Any, ...]:
        return outcome_of(self.commands[number].kind, reply)

    def _set(self, number: int, returned: float, reply: tuple[Any, ...]) -> None:
        self.commands[number] = replace(self.commands[number], returned=returned, reply=reply)


def milliseconds(ttl_s: float) -> int:
    """Return the TTL argument for a TTL in seconds, which may be infinite."""
    return 0 if ttl_s == float("inf") else round(ttl_s * 1000)


def reply_of(call: Callable[[], Any]) -> Any:
    """Return the result of a redis-py call, with error replies represented as in `Wire`."""
    try:
        return call()
    except redis.RedisError as error:
        if error.status_code is not None:
            return ErrorReply(f"{error.status_code} {error}")
        if isinstance(error, redis.ResponseError):
            return ErrorReply(str(error))
        raise


class ClusterLoad:
    """Several clients, spread over the nodes."""

    def __init__(
        self,
        nodes: Callable[[], Sequence[ClusterNode]],
        rng: random.Random,
        session_type: type[Session] = Session,
        more: Sequence[type[Session]] = (),
    ) -> None:
        """Start a `session_type` for each of `PIPELINE_DEPTHS`, and one client of each type in `more`."""
        clients = [(session_type, depth) for depth in PIPELINE_DEPTHS] + [
            (each, 1) for each in more
        ]
        self.sessions = [
            make(number, nodes, depth, random.Random(rng.getrandbits(64)))
            for number, (make, depth) in enumerate(clients)
        ]
        for session in self.sessions:
            session.start()

    @property
    def answered(self) -> int:
        """The number of replies so far, excluding rejections."""
        return sum(session.answered for session in self.sessions)

    @property
    def codes(self) -> Counter[str]:
        """The number of replies by error code, with `OK` for successful ones."""
        return sum((session.codes for session in self.sessions), Counter())

    def rebalance(self) -> None:
        """Spread the clients over the nodes again. After a fault, they may all be on the same one."""
        for session in self.sessions:
            session.return_home()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Wait for the clients' current batches, and delay their next ones until the end of the block."""
        with ExitStack() as stack:
            for session in self.sessions:
                stack.enter_context(session.in_batch)
            yield

    def run_until_replies(self, more: int) -> None:
        """Wait for `more` additional replies."""
        enough = self.answered + more
        eventually(
            lambda: self._is_healthy() and self.answered >= enough, f"{more} replies under load"
        )

    def run_for(self, seconds: float) -> None:
        """Let the clients run for a while, whether or not they get replies."""
        until = time.monotonic() + seconds
        eventually(lambda: self._is_healthy() and time.monotonic() >= until, "a while under load")

    def wait_for_grant(self, deadline_s: float = DEADLINE_S) -> float:
        """Wait for the grant of a request that is sent after this call, and return the elapsed seconds."""
        began = time.monotonic()

        def granted() -> bool:
            self._is_healthy()
            return any(session.granted_at > began for session in self.sessions)

        eventually(granted, "a new grant under load", deadline_s=deadline_s)
        return time.monotonic() - began

    def end(self) -> list[Command]:
        """Stop the clients, and return all their commands."""
        for session in self.sessions:
            session.stop()
        for session in self.sessions:
            session.join(DEADLINE_S)
            assert not session.is_alive(), f"{session.name} hangs"
        self._is_healthy()
        return [each for session in self.sessions for each in session.commands]

    def _is_healthy(self) -> bool:
        for session in self.sessions:
            if session.failure is not None:
                raise session.failure
        return True


CHECKERS = (check, porcupine.check) if os.environ.get("RESPLOCK_PORCUPINE") else (check,)


class Trial:
    """Runs a cluster under load repeatedly, and checks the history after each run.

    The body of `with trial.load() as load:` may inject any fault. On exit, remaining faults are healed, and
    every node must then reflect all acknowledged commands.
    """

    def __init__(
        self,
        cluster: Cluster,
        rng: random.Random,
        heal: Callable[[], None] = lambda: None,
        checkers: Iterable[Callable[[History], None]] = CHECKERS,
    ) -> None:
        """`heal` undoes faults outside the nodes, such as partitions. Each checker receives every history."""
        self.cluster = cluster
        self.rng = rng
        self._heal = heal
        self._checkers = checkers
        self.history = History(before=holds_at(cluster.leader()), commands=[], after={})

    @contextmanager
    def load(self, nodes: Sequence[ClusterNode] = ()) -> Iterator[ClusterLoad]:
        """Run clients on these nodes, or by default on the cluster's current nodes."""
        load = ClusterLoad(lambda: nodes or list(self.cluster), self.rng)
        try:
            yield load
        finally:
            self.history.commands = load.end()
        self._heal()
        self.cluster.restore()
        self._check()

    def _check(self) -> None:
        """Check that the replicas are consistent, and that the history is linearizable."""
        for node in self.cluster:
            _flush(node)
        self.history.after = holds_at(self.cluster.leader())
        self.history.looked = time.monotonic()
        for judge in self._checkers:
            judge(self.history)
        self.history = next_history(self.history)
        eventually(self._replicas_agree, "every node has the same locks")

    def _replicas_agree(self) -> bool:
        """Return whether every node has the leader's state. A single node has nothing to compare."""
        ids = [node.id.encode() for node in self.cluster]
        if len(ids) == 1:
            return True
        verdict = self.cluster.leader().call("RAFT.COMPARE")
        assert "diverged" not in str(verdict), verdict  # a retry would find the node repaired
        if not isinstance(verdict, bytes) or not verdict.endswith(b" are consistent"):
            return False
        return all(id in verdict for id in ids)


def _flush(node: ClusterNode) -> None:
    """Wait until the node has processed all earlier commands, including those of disconnected clients."""
    with node.wire() as wire:
        assert by_field(wire.call("LOCK.ACQUIRE", f"flush/{node.id}", "me"))["status"] == b"granted"
        assert by_field(wire.call("LOCK.RELEASE", f"flush/{node.id}", "me"))["released"] == 1


def holds_at(node: ClusterNode) -> State:
    """Return all held exclusive locks, with linearizable reads through this node."""
    found: State = {}
    with node.wire(protocol=3) as wire:
        cursor = b"0"
        while True:
            asked = time.monotonic()
            cursor, locks = wire.call("LOCK.LIST", "CURSOR", cursor, "COUNT", 1000)
            for lock in locks:
                if lock[b"owner"] is None:
                    continue
                key, ttl_ms = lock[b"key"].decode(), lock[b"ttl_ms"]
                assert key not in found, f"{key} is listed twice"
                until = asked + ttl_ms / 1000 if ttl_ms else float("inf")
                found[key] = Hold(lock[b"owner"].decode(), lock[b"version"], until)
            if cursor == b"0":
                return found
