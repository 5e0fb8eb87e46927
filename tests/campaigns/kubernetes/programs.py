"""The programs that run in the drill's pods: `programs.py store` and `programs.py client STORE_HOST`.

The store accepts a write unless it has seen a higher fencing token for that lock, and records every event.
Each client contends for two locks through the Service: it keeps one for as long as it can, and takes the
other one briefly, on a new connection each time. All pods share the machine's monotonic clock.
"""

import json
import socket
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import redis

import resplock

KEPT, BRIEF = "kept", "brief"
PORT = 8080
TTL_S = 10
_WRITE_INTERVAL_S = 0.25
_SETTINGS = Path("/client")
"""A Secret with the client's URL and TLS files, which the drill changes while the client runs."""


class Store(BaseHTTPRequestHandler):
    """POST records an event, and returns it. GET returns all events."""

    events: list[dict] = []  # noqa: RUF012
    highest: dict[str, int] = {}  # noqa: RUF012
    mutex = threading.Lock()

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.mutex:
            if event["kind"] == "write":
                event["is_accepted"] = event["token"] >= self.highest.get(event["lock"], 0)
                if event["is_accepted"]:
                    self.highest[event["lock"]] = event["token"]
            self.events.append(event)
        self._reply(event)

    def do_GET(self) -> None:
        with self.mutex:
            events = self.events.copy()
        self._reply(events)

    def _reply(self, value: object) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_: object) -> None:
        pass


def call_store(host: str, event: dict | None = None):
    """Record an event and return it, or return all events."""
    body = None if event is None else json.dumps(event).encode()
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{host}:{PORT}/", body, timeout=60) as reply:
        return json.load(reply)


def _record(kind: str, lock: str, **fields: object) -> None:
    event = {"kind": kind, "lock": lock, "client": socket.gethostname(), "at_s": time.monotonic()}
    call_store(sys.argv[2], event | fields)


class _Credentials(redis.CredentialProvider):
    """Reads the credentials for each new connection, as an application must to follow a rotation."""

    def get_credentials(self) -> tuple[str, str]:
        user, password = (_SETTINGS / "login").read_text().split(":")
        return user, password


def _hold(name: str) -> None:
    """Acquire a lock, and write to the store while holding it."""
    url = (_SETTINGS / "url").read_text()
    timeouts = {"socket_timeout": 2, "socket_connect_timeout": 2}
    with redis.Redis.from_url(url, credential_provider=_Credentials(), **timeouts) as client:
        lock = resplock.Lock(client, name, ttl=TTL_S)
        lock.acquire()
        hold = {"token": lock.version, "owner": lock.token.decode()}
        for _ in range(2 if name == BRIEF else sys.maxsize):
            at_s = time.monotonic()  # before the check, so that the lock was held at this time
            if lock.lost or not lock.remaining:
                _record("lost", name, reason=str(lock.lost and lock.lost.reason), **hold)
                break
            if (
                _SETTINGS / "url"
            ).read_text() != url:  # move to the new port, as a redeployment would
                break
            _record("write", name, at_s=at_s, **hold)
            time.sleep(_WRITE_INTERVAL_S)
        try:
            lock.release()
        except redis.exceptions.LockNotOwnedError as error:
            _record("lost", name, reason=str(error), **hold)


def _contend(name: str) -> None:
    while True:
        try:
            _hold(name)
        except redis.RedisError as error:
            _record("error", name, reason=f"{type(error).__name__}: {error}")
            time.sleep(_WRITE_INTERVAL_S)


if __name__ == "__main__":
    if sys.argv[1] == "store":
        ThreadingHTTPServer(("", PORT), Store).serve_forever()
    has_crashed = threading.Event()
    threading.excepthook = lambda args: (sys.__excepthook__(*args[:3]), has_crashed.set())
    for each in (KEPT, BRIEF):
        threading.Thread(target=_contend, args=(each,), daemon=True).start()
    has_crashed.wait()
    sys.exit(1)
