"""Applications that hold locks and compete for them, while an operator works on their cluster.

Each node has three that prefer it:

| Application | What it does | It may be disturbed |
| --- | --- | --- |
| Holder | Holds and renews one lock with the Python client | In an outage, if it notices |
| Scoped holder | Ties one lock to its connection, as in docs/locking.md | When its own node stops |
| Contender | Takes turns on a shared lock, and tries the holders' locks | In an outage, by errors |

Even in an outage, no lock may have two holders, and fencing tokens must increase.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from threading import Event

import redis

import resplock
from tests.campaigns.drills.programs import Resource
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed

TTL_S = 10.0
"""The TTL for which docs/disruptions.md makes its promises."""
_WORK_S, _PAUSE_S = 0.005, 0.05
"""The time that a contender spends with the shared lock, and without it."""


class Holder:
    """A lock that the Python client renews."""

    def __init__(self, clients: list[redis.Redis], key: str) -> None:
        self.key = key
        self._lock = resplock.Lock(clients, key, ttl=TTL_S, thread_local=False)
        self._is_released = False
        assert self._lock.acquire(blocking_timeout=DEADLINE_S), f"{key} was not granted"

    @property
    def believes(self) -> bool:
        """Whether the application would still use its resource."""
        return not (self._is_released or self._lock.lost)

    def is_confirmed(self) -> bool:
        return self.believes and self._lock.owned()

    def release(self) -> None:
        self._is_released = True
        with suppress(redis.RedisError):  # `is_confirmed` reports a loss
            self._lock.release()


class ScopedHolder:
    """A lock that ends with its connection. The node closes that if it loses contact with the quorum."""

    def __init__(self, node: ClusterNode, key: str) -> None:
        self.key = key
        self.believes = True
        self._wire = node.wire(protocol=3)
        assert self._wire.call("CLIENT", "ALIVE", 0, key) == "OK"
        grant = self._wire.map("LOCK.ACQUIRE", key, key, "TTL", 0, "ONCLOSE", "RELEASE")
        self._token = grant["version"]

    def is_confirmed(self) -> bool:
        try:
            return bool(self._wire.call("LOCK.CHECK", self.key, self._token) == 1)
        except OSError, ConnectionClosed:
            return False

    def release(self) -> None:
        self.believes = False
        self._wire.close()


class Applications:
    """A context manager that runs the applications of all nodes of a healthy cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._nodes = list(cluster)
        self.holders: dict[str, Holder] = {}
        self.scoped: dict[str, ScopedHolder] = {}
        self._keys = (f"held/{number}" for number in count())
        """Each key is held only once, so that a contender cannot confuse two holders."""
        self._resource = Resource("shared")
        self._cycles = dict.fromkeys(cluster.nodes, 0)
        self._errors: list[str] = []
        self._stopped = Event()
        self._cleanup = ExitStack()

    def __enter__(self) -> Applications:
        with ExitStack() as self._cleanup:
            self._clients = {node.id: self._connect(node) for node in self._nodes}
            rivals = {node.id: self._connect(node) for node in self._nodes}
            self._cleanup.callback(self._release_all)
            threads = self._cleanup.enter_context(ThreadPoolExecutor(len(rivals)))
            self._cleanup.callback(self._stopped.set)
            self._contenders = [threads.submit(self._contend, *each) for each in rivals.items()]
            self._hold_all()
            self.check()
            self._cleanup = self._cleanup.pop_all()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        with self._cleanup:
            if kind is None:
                self.check()

    def check(self) -> None:
        """Wait until every contender has had the shared lock again. Fail if anything was disturbed."""
        self._wait_for_cycles()
        assert not self._errors, f"outage: {self._errors}"
        for kind, holders in (("holder", self.holders), ("scoped holder", self.scoped)):
            for id, holder in holders.items():
                assert holder.is_confirmed(), f"the {kind} of {id} lost its lock"

    def attach(self, node: ClusterNode) -> None:
        """Start a scoped holder on a node that serves."""
        self.scoped[node.id] = ScopedHolder(node, next(self._keys))

    def detach(self, node: ClusterNode) -> None:
        """End the scoped holder of a node that is about to stop, if it has one."""
        if holder := self.scoped.pop(node.id, None):
            holder.release()

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Allow errors and lost locks during the block, which must leave the cluster healthy."""
        self.check()
        for node in self._nodes:
            self.detach(node)
        yield
        self._wait_for_cycles()
        self._errors.clear()
        self._release_all()
        self._hold_all()
        self.check()

    def _connect(self, first: ClusterNode) -> list[redis.Redis]:
        """Return a client for each node, starting with `first`."""
        return [
            self._cleanup.enter_context(redis.Redis(each.host, each.port, password=each.password))
            for each in sorted(self._nodes, key=lambda node: node is not first)
        ]

    def _hold_all(self) -> None:
        for node in self._nodes:
            self.holders[node.id] = Holder(self._clients[node.id], next(self._keys))
            self.attach(node)

    def _release_all(self) -> None:
        for holders in (self.holders, self.scoped):
            while holders:
                holders.popitem()[1].release()

    def _wait_for_cycles(self) -> None:
        enough = {id: cycles + 2 for id, cycles in self._cycles.items()}  # one may be under way

        def is_enough() -> bool:
            for contender in self._contenders:
                if contender.done():
                    contender.result()  # raises the violation that ended it
            return all(self._cycles[id] >= cycles for id, cycles in enough.items())

        # A release that failed leaves the shared lock held for a TTL.
        eventually(is_enough, "the outage ends", deadline_s=TTL_S + DEADLINE_S)

    def _contend(self, id: str, clients: list[redis.Redis]) -> None:
        while not self._stopped.wait(_PAUSE_S):
            try:
                with (
                    resplock.Lock(clients, "shared", ttl=TTL_S, blocking_timeout=TTL_S) as lock,
                    self._resource.used_by(id, lock.fencing_token),
                ):
                    self._stopped.wait(_WORK_S)
                for holder in filter(None, (self.holders.get(id), self.scoped.get(id))):
                    rival = resplock.Lock(clients, holder.key, ttl=TTL_S)
                    if rival.acquire(blocking=False):
                        assert not holder.believes, f"{holder.key} has two holders"
                        rival.release()
                self._cycles[id] += 1
            except redis.RedisError as error:
                self._errors.append(f"the contender of {id} got {error!r}")
