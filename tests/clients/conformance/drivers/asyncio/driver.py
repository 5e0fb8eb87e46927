"""The driver for resplock.AsyncLock. A cancellation cancels the job's task."""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import Awaitable

import redis.asyncio

import resplock
from tests.clients.conformance.drivers.python.translation import (
    Request,
    cycles_of,
    describe,
    heap_bytes,
    new_clients,
    new_lock,
    report,
    set_up_process,
)


class Driver:
    def __init__(self) -> None:
        set_up_process()
        self.clients = new_clients(redis.asyncio.Redis)
        self.tasks: dict[int, asyncio.Task[None]] = {}
        self.finished: dict[int, asyncio.Event] = {}
        self.lost: dict[int, object] = {}
        self.locks: dict[int, resplock.AsyncLock] = {}
        self.extensions: dict[int, asyncio.Task[None]] = {}

    async def run(self) -> None:
        requests = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(requests)
        await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
        report("ready")
        async for line in requests:
            self.handle(json.loads(line))
        for client in self.clients:
            # redis-py waits for the TLS shutdown of its idle connections, which a hung server never sends.
            with contextlib.suppress(redis.TimeoutError):
                await client.aclose()

    def handle(self, request: Request) -> None:
        id = request["id"]
        match request["op"]:
            case "lock":
                self.finished[id] = asyncio.Event()
                self.tasks[id] = asyncio.create_task(self.run_job(id, self.lock(request)))
            case "cycles":
                tasks = (self.cycles(request, task) for task in range(request["tasks"]))
                self.tasks[id] = asyncio.create_task(self.run_job(id, asyncio.gather(*tasks)))
            case "finish" if id in self.finished:
                self.finished[id].set()
            case "cancel" if id in self.tasks:
                self.tasks[id].cancel()
            case "check":
                time.sleep(request["block_ms"] / 1000)
                report("checked", id, lost=bool(self.lost[id]))
            case "extend":
                self.extensions[id] = asyncio.create_task(self.extend(request))
            case "stats":
                report("stats", id, tasks=len(asyncio.all_tasks()), heap_bytes=heap_bytes())

    async def run_job(self, id: int, action: Awaitable[object]) -> None:
        outcome = {}
        try:
            await action
        except BaseException as error:  # noqa: BLE001 - reported to the suite
            outcome = describe(error)
        for by_job in (self.tasks, self.finished, self.lost, self.locks, self.extensions):
            by_job.pop(id, None)
        report("done", id, **outcome)

    async def lock(self, request: Request) -> None:
        id, lock = request["id"], new_lock(self.clients, request, "Async")
        lock.on_lost(lambda _: report("stopping", id))
        async with lock:
            self.locks[id], self.lost[id] = lock, lock.lost
            report("started", id, token=str(lock.version), slot=lock.slot)
            try:
                await self.finished[id].wait()
            except asyncio.CancelledError:
                report("stopping", id)
                await self.finished[id].wait()
                raise

    async def extend(self, request: Request) -> None:
        id, outcome = request["id"], {}
        try:
            await self.locks[id].extend(request["ttl_ms"] / 1000, replace_ttl=True)
        except redis.RedisError as error:
            outcome = describe(error)
        report("extended", id, **outcome)

    async def cycles(self, request: Request, task: int) -> None:
        for cycle in cycles_of(request, task):
            clients = new_clients(redis.asyncio.Redis) if "clients" in request else self.clients
            async with new_lock(clients, cycle, "Async"):
                pass
            for client in clients if request.get("clients") == "closed" else ():
                await client.aclose()


def main() -> None:
    asyncio.run(Driver().run())


if __name__ == "__main__":
    main()
