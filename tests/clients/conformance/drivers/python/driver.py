"""The driver for resplock.Lock.

A cancellation is a KeyboardInterrupt, as after Ctrl-C. Only the main thread can get one, so a job runs there
if that thread is free, and otherwise in a new thread, where it cannot be canceled.
"""

import json
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import redis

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
        self.clients = new_clients(redis.Redis)
        self.finished: dict[int, threading.Event] = {}
        self.lost: dict[int, object] = {}
        self.locks: dict[int, resplock.Lock] = {}
        self.for_main_thread: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.main_job: int | None = None

    def run(self) -> None:
        signal.signal(signal.SIGINT, self.interrupt)
        threading.Thread(target=self.read_requests, daemon=True).start()
        report("ready")
        while job := self.for_main_thread.get():
            job()
        for client in self.clients:
            client.close()

    def interrupt(self, *_: object) -> None:
        if self.main_job is not None:
            raise KeyboardInterrupt

    def read_requests(self) -> None:
        for line in sys.stdin:
            self.handle(json.loads(line))
        self.for_main_thread.put(None)

    def handle(self, request: Request) -> None:
        id = request["id"]
        match request["op"]:
            case "lock":
                self.finished[id] = threading.Event()
                self.start(self.lock, request)
            case "cycles":
                self.start(self.cycles, request)
            case "finish" if finished := self.finished.get(id):
                finished.set()
            case "cancel" if id == self.main_job:
                signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            case "cancel" if id in self.finished:
                report("done", id, error="other", message="only the main thread can be canceled")
            case "check":
                time.sleep(request["block_ms"] / 1000)
                report("checked", id, lost=bool(self.lost[id]))
            case "extend":
                threading.Thread(target=self.extend, args=(request,)).start()
            case "stats":
                report("stats", id, tasks=threading.active_count(), heap_bytes=heap_bytes())

    def start(self, action: Callable[[Request], None], request: Request) -> None:
        job = partial(self.run_job, action, request)
        if self.main_job is None:
            self.main_job = request["id"]
            self.for_main_thread.put(job)
        else:
            threading.Thread(target=job).start()

    def run_job(self, action: Callable[[Request], None], request: Request) -> None:
        id, outcome = request["id"], {}
        try:
            action(request)
        except BaseException as error:  # noqa: BLE001 - reported to the suite
            outcome = describe(error)
        if id == self.main_job:
            self.main_job = None
        for by_job in (self.finished, self.lost, self.locks):
            by_job.pop(id, None)
        report("done", id, **outcome)

    def lock(self, request: Request) -> None:
        id, lock = request["id"], new_lock(self.clients, request)
        lock.on_lost(lambda _: report("stopping", id))
        with lock:
            self.locks[id], self.lost[id] = lock, lock.lost
            try:
                report("started", id, token=str(lock.version), slot=lock.slot)
                self.finished[id].wait()
            except KeyboardInterrupt:
                report("stopping", id)
                self.finished[id].wait()

    def extend(self, request: Request) -> None:
        id, outcome = request["id"], {}
        try:
            self.locks[id].extend(request["ttl_ms"] / 1000, replace_ttl=True)
        except redis.RedisError as error:
            outcome = describe(error)
        report("extended", id, **outcome)

    def cycles(self, request: Request) -> None:
        def run_task(task: int) -> None:
            for cycle in cycles_of(request, task):
                clients = new_clients(redis.Redis) if "clients" in request else self.clients
                with new_lock(clients, cycle):
                    pass
                for client in clients if request.get("clients") == "closed" else ():
                    client.close()

        with ThreadPoolExecutor(request["tasks"]) as threads:
            list(threads.map(run_task, range(request["tasks"])))


if __name__ == "__main__":
    Driver().run()
