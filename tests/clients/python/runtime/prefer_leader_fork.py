"""A program of test_prefer_leader.py: it forks during a probe, and exits during another one.

usage: python -m tests.clients.python.runtime.prefer_leader_fork {sync,asyncio} FOLLOWER LEADER
"""

import asyncio
import os
import select
import signal
import socket
import sys
import threading
from typing import Any

import redis

from resplock.client.runtime import leader as leader_search
from tests.clients.python.programs import Program
from tests.framework.waiting import DEADLINE_S


async def until_probing(lock: Any, hung: socket.socket) -> socket.socket:
    """Use the lock until a probe connects to the node that never replies, and return its connection."""
    while not select.select([hung], [], [], 0)[0]:
        await lock.locked()
    return hung.accept()[0]


async def until_on_leader(lock: Any, port: int) -> None:
    with redis.Redis(host="127.0.0.1", port=port) as observer:
        while not any(
            (each["name"], each["cmd"], each["laddr"]) == ("forks", "lock.get", f"127.0.0.1:{port}")
            for each in observer.client_list()
        ):
            await lock.locked()


def main(kind: str, follower: int, leader: int) -> None:
    signal.alarm(int(2 * DEADLINE_S))
    leader_search.INTERVAL_MIN_S = leader_search.INTERVAL_MAX_S = 0.05
    program, hung = Program(kind), socket.create_server(("127.0.0.1", 0))
    ports = (follower, hung.getsockname()[1], leader)
    clients = [program.client(port, client_name="forks") for port in ports]
    lock = program.lock(clients, "forks", prefer_leader=True)

    async def fork_during_probe() -> int:
        with await until_probing(lock, hung):
            if not (child := os.fork()):
                signal.alarm(int(DEADLINE_S))
                # This thread's loop is still running, so the child needs another thread for its own.
                thread = threading.Thread(target=run_child)
                thread.start()
                thread.join()
                os._exit(1)
            return child

    def run_child() -> None:
        asyncio.run(until_on_leader(lock, leader))
        os._exit(0)

    async def start_last_probe() -> None:
        other = socket.create_server(("127.0.0.1", 0))
        pair = [program.client(follower), program.client(other.getsockname()[1])]
        probe = await until_probing(program.lock(pair, "forks", prefer_leader=True), other)
        open_until_exit.extend((other, probe))

    with hung:
        assert os.waitpid(asyncio.run(fork_during_probe()), 0)[1] == 0
    asyncio.run(start_last_probe())
    assert [each for each in threading.enumerate() if not each.daemon] == [threading.main_thread()]


open_until_exit: list[socket.socket] = []

if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
