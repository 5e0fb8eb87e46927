"""Applications that use redis-py's and resplock's lock classes during maintenance.

They detect a lock with two holders, a lost lock, and a fencing token that does not increase. All other errors
are collected in `Load.errors`, as their users would see them.
"""

import random
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from threading import Event, Lock, Thread
from typing import Any, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException
from redis.retry import Retry
from redis.sentinel import Sentinel

import resplock
from tests.framework.waiting import DEADLINE_S, eventually

TTL_S, KEPT_TTL_S = 10.0, 30.0
"""The lock TTLs. An abandoned lock is unavailable for this long."""
SHORT_TIMEOUT_S = 3.0
"""The timeout for replies that show whether a node is still reachable."""
_RETRY_DELAY_S = 0.05
"""The delay after an error."""
_POLL_INTERVAL_S = 0.1
"""The interval at which an application checks that it still holds its lock."""
_WORK_S = 0.005
"""The maximum time that an application works with or without a lock."""


class Access(NamedTuple):
    """The connection settings of one user's applications."""

    hosts: Sequence[str]
    port: int
    user: str
    password: str
    files: Mapping[str, Any]
    """The TLS arguments for `redis.Redis`."""

    @property
    def options(self) -> dict[str, Any]:
        """The options for all redis-py clients.

        Timeouts must be short, because nothing else tells a client that a machine has vanished.
        """
        patience = {"socket_timeout": SHORT_TIMEOUT_S, "socket_connect_timeout": SHORT_TIMEOUT_S}
        return {"username": self.user, "password": self.password, **self.files, **patience}

    def client(self, host: str, **more: Any) -> redis.Redis:
        """Return a client of one node."""
        return redis.Redis(host, self.port, **self.options, **more)


MakeLock = Callable[[str], Any]
"""Creates a lock with the given name and redis-py's lock interface."""
Start = Callable[[Access, random.Random, ExitStack], MakeLock]
"""Connects an application to the cluster."""


def one_node(access: Access, rng: random.Random, open_: ExitStack) -> MakeLock:
    """redis-py at any one node."""
    retry = Retry(NoBackoff(), 1)  # the application then tries another node
    client = open_.enter_context(access.client(rng.choice(access.hosts), retry=retry))
    return lambda name: client.lock(name, timeout=TTL_S, sleep=0.02)


def cluster(access: Access, rng: random.Random, open_: ExitStack) -> MakeLock:
    """redis-py as for a Redis Cluster."""
    nodes = [ClusterNode(host, access.port) for host in access.hosts]
    client = redis.RedisCluster(startup_nodes=nodes, **access.options)
    open_.callback(client.close)
    return lambda name: client.lock(name, timeout=TTL_S, sleep=0.02)


def sentinel(access: Access, rng: random.Random, open_: ExitStack) -> MakeLock:
    """redis-py as with Sentinel."""
    nodes = [(host, access.port) for host in access.hosts]
    asked = Sentinel(nodes, sentinel_kwargs=access.options, **access.options)
    for each in asked.sentinels:
        open_.callback(each.close)
    client = open_.enter_context(asked.master_for("resplock"))
    return lambda name: client.lock(name, timeout=TTL_S, sleep=0.02)


def our_own(access: Access, rng: random.Random, open_: ExitStack, ttl_s: float = TTL_S) -> MakeLock:
    """resplock.Lock with all nodes."""
    clients = [open_.enter_context(access.client(host)) for host in access.hosts]
    rng.shuffle(clients)
    return lambda name: resplock.Lock(clients, name, ttl=ttl_s)


class Resource:
    """The resource that a lock protects."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._user: str | None = None
        self._newest = 0
        self._guard = Lock()

    @contextmanager
    def used_by(self, user: str, version: int) -> Iterator[None]:
        """Fail if another user is using the resource, or has used a higher fencing token. 0 means unknown."""
        with self._guard:
            assert self._user is None, f"{self._user} and {user} both have {self.name}"
            assert not version or version > self._newest, f"{version} after {self._newest}"
            self._user, self._newest = user, version or self._newest
        try:
            yield
        finally:
            with self._guard:
                self._user = None


class Program(Thread):
    """An application that repeatedly acquires a lock, works, and releases it. It restarts after an error."""

    def __init__(self, team: str, start: Start, load: Load, seed: int) -> None:
        super().__init__(name=f"{team}, {(start.__doc__ or '').rstrip('.')}", daemon=True)
        self.team = team
        self.starts = 0
        self.done = 0
        """The number of completed lock cycles."""
        self.longest_s = 0.0
        """The longest wait for a lock."""
        self.failure: AssertionError | None = None
        self._start = start
        self._load = load
        self._rng = random.Random(seed)
        self._restart_requested = Event()

    def leave(self) -> None:
        """Make the application release its lock and restart, or exit if the load has ended."""
        self._restart_requested.set()

    def run(self) -> None:
        while not self._load.is_over:
            self._restart_requested.clear()
            try:
                with ExitStack() as open_:
                    make_lock = self._start(self._load.access[self.team], self._rng, open_)
                    self.starts += 1
                    while not (self._load.is_over or self._restart_requested.is_set()):
                        self._work(make_lock)
            except (redis.RedisError, RedisClusterException, OSError) as error:
                self._load.errors.append(f"{self.name}: {type(error).__name__}: {error}")
                self._restart_requested.wait(_RETRY_DELAY_S)
            except AssertionError as error:
                self.failure = error
                return

    def _work(self, make_lock: MakeLock) -> None:
        resource = self._rng.choice(self._load.resources[self.team])
        lock, began = make_lock(resource.name), time.monotonic()
        assert lock.acquire(blocking_timeout=2 * DEADLINE_S), f"{resource.name} is never free"
        self.longest_s = max(self.longest_s, time.monotonic() - began)
        try:
            with resource.used_by(self.name, getattr(lock, "version", None) or 0):
                self._use(lock)
        finally:
            lock.release()
        self.done += 1
        self._pause()

    def _use(self, lock: Any) -> None:
        self._pause()

    def _pause(self) -> None:
        self._restart_requested.wait(self._rng.uniform(0, _WORK_S))


class LongHolder(Program):
    """An application that holds and renews one lock for the whole run."""

    def __init__(self, team: str, load: Load) -> None:
        super().__init__(team, partial(our_own, ttl_s=KEPT_TTL_S), load, 0)
        self.name = f"{team}, which keeps a lock"

    def _work(self, make_lock: MakeLock) -> None:
        lock = make_lock(f"{self.team}:kept")
        with lock:  # raises on exit if the lock was lost
            self.done += 1
            while not (lock.lost or self._restart_requested.wait(_POLL_INTERVAL_S)):
                pass


PROGRAMS: Sequence[Start] = (one_node, one_node, cluster, sentinel, our_own, our_own)
"""The applications that each team runs."""


class Load:
    """A context manager that runs several applications per team, and checks for violations on exit."""

    def __init__(self, access: Mapping[str, Access], rng: random.Random) -> None:
        """access: each team's connection settings. A team's lock names start with the team's name."""
        self.access = dict(access)
        self.resources = {team: [Resource(f"{team}:{n}") for n in range(3)] for team in access}
        self.errors: list[str] = []
        """The errors that the applications received."""
        self.is_over = False
        self._programs = [
            Program(team, start, self, rng.getrandbits(64)) for team in access for start in PROGRAMS
        ]
        self._keepers = [LongHolder(team, self) for team in access]
        self._all = [*self._keepers, *self._programs]

    def __enter__(self) -> Load:
        for program in self._all:
            program.start()
        with ExitStack() as failure:
            failure.push(self)  # or the applications would outlive a failed start
            for keeper in self._keepers:
                self._wait(lambda keeper=keeper: keeper.done, f"{keeper.name} has it")
            self.wait_for_progress()
            failure.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        self.is_over = True
        for program in self._all:
            program.leave()
        for program in self._all:
            program.join(3 * DEADLINE_S)
        if error == (None, None, None):
            assert [program.name for program in self._all if program.is_alive()] == []
            self._check()

    def _check(self) -> None:
        for program in self._all:
            if program.failure:
                raise program.failure

    def _wait(self, look: Callable[[], object], what: str) -> None:
        """Wait until a condition holds, or an application detects a violation."""

        def is_so() -> object:
            self._check()
            return look()

        try:
            eventually(is_so, what, deadline_s=5 * DEADLINE_S)
        except AssertionError as error:
            raise AssertionError(f"{error}; errors: {self.errors[-10:]}") from error

    def wait_for_progress(self, times: int = 5) -> None:
        """Wait until every application has completed `times` more lock cycles."""
        for program, enough in [(each, each.done + times) for each in self._programs]:
            self._wait(lambda it=program, n=enough: it.done >= n, f"{program.name} goes on")

    def change(self, team: str, **access: Any) -> None:
        """Restart a team's applications with changed settings, such as a new password."""
        self.access[team] = self.access[team]._replace(**access)
        for program, starts in [(each, each.starts) for each in self._all if each.team == team]:
            program.leave()
            self._wait(lambda it=program, n=starts: it.starts > n, f"{program.name} starts again")

    def unexpected_errors(self, announced: str) -> list[str]:
        """Return the errors that do not match `announced`, a pattern for the documented ones."""
        return [each for each in self.errors if not re.search(announced, each)]

    @property
    def longest_s(self) -> float:
        """The longest time that any application has waited for a lock."""
        return max(program.longest_s for program in self._programs)
