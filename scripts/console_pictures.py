"""Take the console screenshots for the documentation, and save them in docs/images.

usage: .venv/bin/python -m scripts.console_pictures

The script starts three nodes, a console, and clients that contend for locks. It requires Chromium;
see tests/framework/browser.py.
"""

import random
import secrets
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import redis
from playwright.sync_api import Browser

import resplock
from tests.framework.browser import INSTALL_HINT, chromium
from tests.framework.cluster import Cluster
from tests.framework.console import console

IMAGES = Path(__file__).parents[1] / "docs" / "images"
DESKTOP = {"width": 1360, "height": 800}
TALL = {"width": 1360, "height": 960}
README = {"width": 940, "height": 960}
PHONE = {"width": 390, "height": 720}
QUEUES = {
    "invoices/nightly": ("billing", 9),
    "mail/outbox": ("mailer", 5),
    "stock/warehouse-2": ("stock", 3),
    "reports/daily": ("report", 2),
}
"""The contended locks, each with the service name and the number of its clients."""
HOLD_S_MAX = 1.5
SETTLE_MS = 3000
INCIDENT = "imports/catalog"
BUSY_S = 45
"""How long the clients run before the incident, so that the charts have data."""


def acquire_order_locks(port: int, rng: random.Random) -> None:
    """Acquire locks that stay held during the screenshots."""
    clients = [redis.Redis(port=port, client_name=f"checkout@web-{each}") for each in range(3)]
    for number in range(18):
        words = ("LOCK.ACQUIRE", f"orders/{1042 + 7 * number}", secrets.token_hex(16))
        ttl_ms = rng.randrange(600_000, 3_600_000)
        rng.choice(clients).execute_command(*words, "TTL", ttl_ms, "META", 1, "region", "eu")


def work(port: int, name: str, service: str, ended: threading.Event, rng: random.Random) -> None:
    """Repeatedly wait for a lock, hold it for a random time, and release it, until `ended` is set."""
    lock = resplock.Lock(redis.Redis(port=port, client_name=service), name, ttl=30)
    while not ended.is_set():
        with lock:
            ended.wait(HOLD_S_MAX * rng.random())


def play_incidents(port: int) -> None:
    """Let two services overlap on one lock, and lose some other locks. Takes 16 s."""
    importer, exporter, indexer = "importer.py@web-1", "exporter.py@web-2", "indexer@batch-1"
    names = (importer, exporter, indexer, "on-call")
    clients = {name: redis.Redis(port=port, client_name=name) for name in names}
    queue = ("TTL", 600_000, "WAIT", 600_000)
    started = time.monotonic()
    for at_s, name, command, *arguments in (
        (0, indexer, "LOCK.ACQUIRE", "search/reindex", "job-3"),
        (0, exporter, "LOCK.ACQUIRE", "exports/eu", "job-5", "TTL", 2000),
        (0, indexer, "LOCK.ACQUIRE", INCIDENT, "job-6"),
        (1, importer, "LOCK.ENQUEUE", INCIDENT, "job-7", "TTL", 4000, "WAIT", 600_000),
        (3, indexer, "LOCK.RELEASE", INCIDENT, "job-6"),
        (4, importer, "LOCK.RENEW", INCIDENT, "job-7", "TTL", 4000),
        (5, exporter, "LOCK.ENQUEUE", INCIDENT, "job-8", *queue),
        (6, "on-call", "LOCK.BREAK", "search/reindex", "REASON", "stuck on a bad file"),
        (9, indexer, "LOCK.ENQUEUE", INCIDENT, "job-9", "TTL", 600_000, "WAIT", 4000),
        (14, importer, "LOCK.RELEASE", INCIDENT, "job-7"),
        (16, exporter, "LOCK.RELEASE", INCIDENT, "job-8"),
    ):
        time.sleep(max(started + at_s - time.monotonic(), 0))
        with suppress(redis.ResponseError):  # the importer's release is too late
            clients[name].execute_command(command, *arguments)


def take_screenshots(browser: Browser, address: str) -> None:
    """Save one screenshot for each view."""
    for name, view, color_scheme, size in (
        ("console-timeline", f"#/lock/{quote(INCIDENT, safe='')}", "light", TALL),
        ("console-incidents", "#/incidents", "light", TALL),
        ("console-contention", "#/contention", "light", DESKTOP),
        ("console-light", "#/locks", "light", DESKTOP),
        ("console-dark", "#/cluster", "dark", DESKTOP),
        ("console-phone", "#/lock/invoices%2Fnightly?last=60000", "light", PHONE),
    ):
        page = browser.new_page(viewport=size, color_scheme=color_scheme)
        page.goto(f"{address}{view}")
        page.locator("#health.good").wait_for()
        page.locator(".queues li, .nodes tbody tr, .records td, .ranking a").first.wait_for()
        page.wait_for_timeout(SETTLE_MS)
        page.screenshot(path=IMAGES / f"{name}.png")
        if (
            name == "console-timeline"
        ):  # the README shows only the chart, narrow enough to be legible
            page.set_viewport_size(README)
            page.wait_for_timeout(SETTLE_MS)
            page.get_by_role("region", name="Timeline").screenshot(
                path=IMAGES / "console-overlap.png"
            )
        page.close()


def main() -> None:
    rng = random.Random(1)
    ended = threading.Event()
    IMAGES.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, chromium() as browser:
        if browser is None:
            sys.exit(INSTALL_HINT)
        cluster = Cluster(Path(directory), 3, "--maxmemory=256mb")
        for node, priority in zip(cluster, (100, 50, 10), strict=True):
            node.options += (f"--leader-priority={priority}",)
        try:
            port = cluster.start().leader().port
            acquire_order_locks(port, rng)
            clients = [
                threading.Thread(
                    target=work, args=(port, name, f"{service}@web-{each}", ended, rng)
                )
                for name, (service, number) in QUEUES.items()
                for each in range(number)
            ]
            with console(f"redis://127.0.0.1:{port}", Path(directory)) as address:
                for client in clients:
                    client.start()
                ended.wait(BUSY_S)
                play_incidents(port)
                take_screenshots(browser, address)
                ended.set()
                for client in clients:
                    client.join()
        finally:
            ended.set()
            cluster.discard()


if __name__ == "__main__":
    main()
