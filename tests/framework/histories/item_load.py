"""Clients that move items between lists. Items are unique, so that losses and duplicates are detectable."""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import suppress
from threading import Event, Thread

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

LISTS = [f"jobs/{number}" for number in range(32)]
CLIENTS = 8
_RETRY_DELAY_S = 0.02


class Client(Thread):
    """One client, which switches to another node when its node fails."""

    def __init__(self, number: int, nodes: Sequence[ServerProcess], rng: random.Random) -> None:
        super().__init__(name=f"client {number}", daemon=True)
        self.answered = 0
        self.pushed: set[str] = set()
        """Every item that the client has tried to push."""
        self.unsure: set[str] = set()
        """The items whose push has an unknown outcome."""
        self.popped: list[str] = []
        self.unanswered_pops = 0
        self._number = number
        self._nodes = nodes
        self._rng = rng
        self._stopped = Event()

    def run(self) -> None:
        while not self._stopped.is_set():
            node = self._rng.choice(self._nodes)
            with (
                suppress(redis.RedisError),
                redis.Redis(
                    node.host,
                    node.port,
                    decode_responses=True,
                    socket_timeout=2 * DEADLINE_S,
                    retry=Retry(NoBackoff(), 0),
                ) as connection,
            ):
                while not self._stopped.is_set():
                    self._work(connection)
                    self.answered += 1
            self._stopped.wait(_RETRY_DELAY_S)

    def _work(self, connection: redis.Redis) -> None:
        """Push, pop or move an item."""
        work, name = self._rng.choice(("push", "push", "pop", "move")), self._rng.choice(LISTS)
        if work == "push":
            item = f"{self._number}-{len(self.pushed)}"
            self.pushed.add(item)
            self.unsure.add(item)
            connection.rpush(name, item)
            self.unsure.remove(item)
        elif work == "pop":
            self.unanswered_pops += 1
            popped = connection.lpop(name)
            self.unanswered_pops -= 1
            if popped is not None:
                self.popped.append(popped)
        else:
            connection.lmove(name, self._rng.choice(LISTS), "LEFT", "RIGHT")

    def stop(self) -> None:
        """Make the client stop after its next reply."""
        self._stopped.set()


class ItemLoad:
    """A context manager that runs several clients."""

    def __init__(self, nodes: Sequence[ServerProcess], rng: random.Random) -> None:
        self._clients = [
            Client(number, nodes, random.Random(rng.getrandbits(64))) for number in range(CLIENTS)
        ]

    def __enter__(self) -> ItemLoad:
        for client in self._clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        for client in self._clients:
            client.stop()
        for client in self._clients:
            client.join(2 * DEADLINE_S)
            assert not client.is_alive(), f"{client.name} hangs"

    def run_until_replies(self, more: int) -> None:
        """Wait for `more` additional replies."""
        enough = self._answered() + more
        eventually(lambda: self._answered() >= enough, f"{more} replies under load")

    def _answered(self) -> int:
        assert all(client.is_alive() for client in self._clients)
        return sum(client.answered for client in self._clients)

    def anomalies(self, node: ServerProcess) -> dict[str, int]:
        """Count the anomalies in a node's lists, by kind. Call this after the clients have stopped."""
        with redis.Redis(node.host, node.port, decode_responses=True) as connection:
            items = [item for name in LISTS for item in connection.lrange(name, 0, -1)]
        there, clients = set(items), self._clients
        popped = [item for client in clients for item in client.popped]
        pushed = {item for client in clients for item in client.pushed}
        unsure = {item for client in clients for item in client.unsure}
        lost = pushed - unsure - there - set(popped)
        found = {
            "there twice": len(items) - len(there),
            "popped twice": len(popped) - len(set(popped)),
            "popped and back": len(there & set(popped)),
            "never pushed": len(there - pushed),
            "lost": max(len(lost) - sum(client.unanswered_pops for client in clients), 0),
        }
        return {what: count for what, count in found.items() if count}
