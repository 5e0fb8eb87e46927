"""Fencing over HTTP, with the documented receiver and sender."""

import sqlite3
from contextlib import closing

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly


def test_write_with_stale_token_is_rejected(site: Site, port: int) -> None:
    site.install("gunicorn==27.0.1")
    site.write("prices.py", block("def app(environ"))
    server = site.host(f"gunicorn --bind 127.0.0.1:{port} prices:app")
    eventually(lambda: "Listening" in server.printed(), "the receiver")
    send = block("Lock-Version").replace("shop:8000", f"127.0.0.1:{port}")
    for version, body, status in (
        (5, "first", 0),
        (7, "newer", 0),
        (5, "late", 22),
        (7, "last", 0),
    ):
        site.write("prices.json", body)
        sender = site.host(f"export RESPLOCK_FENCING_TOKEN={version}; {send}")
        assert sender.ends() == status, sender.printed()
    with closing(sqlite3.connect(site.directory / "prices.db")) as database:
        assert database.execute("SELECT version, body FROM prices").fetchall() == [(7, b"last")]
