"""The application: it uses locks at import, and has one job that holds a lock until it is told to stop.

It reports to the test through files in its working directory, so that reports do not depend on the client.
A job named N writes its state to N.json, and leaves its protected block when N.stop exists.
"""

import asyncio
import json
import logging
import os
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import redis
import redis.asyncio

import resplock

SETTINGS = json.loads(Path("settings.json").read_text())
POLL_INTERVAL_S = 0.02

logging.basicConfig(level=logging.WARNING)
client = redis.Redis(**SETTINGS["client"])
async_client = redis.asyncio.Redis(**SETTINGS["client"])

# A preloading server forks after this, with a pooled connection, a timer thread and possibly a held lock.
IMPORTED_IN = os.getpid()
startup_lock = resplock.Lock(client, f"startup/{IMPORTED_IN}", ttl=600, thread_local=False)
startup_lock.acquire()
if not SETTINGS["keeps_startup_lock"]:
    startup_lock.lost.wait(0.7)  # long enough for the client to start its loss listener
    startup_lock.release()
THREADS_AFTER_IMPORT = [each.name for each in threading.enumerate() if "resplock" in each.name]


class Job:
    def __init__(self, name):
        self.name = name
        self.state = {}

    def report(self, **changes):
        self.state.update(changes)
        Path(f"{self.name}.tmp").write_text(json.dumps(self.state))
        os.replace(f"{self.name}.tmp", f"{self.name}.json")

    def claim_process(self):
        """Return whether this is the process's first job. The test needs its jobs in different workers."""
        try:
            Path(f"{os.getpid()}.claimed").touch(exist_ok=False)
        except FileExistsError:
            self.report(phase="declined")
            return False
        self.report(
            phase="waiting",
            pid=os.getpid(),
            imported_in=IMPORTED_IN,
            threads_after_import=THREADS_AFTER_IMPORT,
            client_file=resplock.__file__,
            startup_version=startup_lock.version,
        )
        return True

    def work(self):
        """The protected code. Yields whenever the caller should sleep."""
        lock = resplock.current_lock()
        lock.on_lost(lambda _: Path(f"{self.name}.notified").touch())
        self.report(version=lock.version, owner=lock.token.decode())
        started_at = polled_at = time.monotonic()
        pause_max_s = 0.0
        while True:
            now = time.monotonic()
            pause_max_s, polled_at = max(pause_max_s, now - polled_at), now
            self.report(
                phase="holding",
                held_s=now - started_at,
                pause_max_s=pause_max_s,
                lost=lock.lost.reason,
            )
            if Path(f"{self.name}.stop").exists():
                return
            yield

    @contextmanager
    def reporting_exit(self):
        try:
            yield
        except resplock.LockError as error:
            self.report(phase="done", error=type(error).__name__)
        else:
            self.report(phase="done", error=None)


@resplock.locked(client, "shared", ttl=SETTINGS["ttl_s"])
def protected(job):
    for _ in job.work():
        time.sleep(POLL_INTERVAL_S)


@resplock.locked(async_client, "shared", ttl=SETTINGS["ttl_s"])
async def protected_async(job):
    for _ in job.work():
        await asyncio.sleep(POLL_INTERVAL_S)


def run(name):
    job = Job(name)
    if job.claim_process():
        with job.reporting_exit():
            protected(job)


async def run_async(name):
    job = Job(name)
    if job.claim_process():
        with job.reporting_exit():
            await protected_async(job)


def wsgi(environ, start_response):
    run(environ["PATH_INFO"].strip("/"))
    start_response("204 No Content", [])
    return []


async def asgi(scope, receive, send):
    await run_async(scope["path"].strip("/"))
    await send({"type": "http.response.start", "status": 204})
    await send({"type": "http.response.body"})
