"""Leader election among gunicorn workers."""

import os
import signal

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block
from tests.clients.recipes.referee import BEGUN

pytestmark = pytest.mark.nightly

SHOP = """
from referee import begin

def refresh_prices(version):
    assert version > 0
    begin()

def app(environ, start_response):
    start_response("200 OK", [])
    return []
"""


def test_another_worker_leads_after_leader_is_killed(site: Site) -> None:
    site.install("gunicorn==27.0.1")
    site.write("shop.py", SHOP)
    text = block("def post_worker_init").replace("candidate) as", "candidate, ttl=2) as")
    site.write("gunicorn.conf.py", text)
    host = site.host("exec gunicorn --workers 3 --bind unix:socket shop:app")
    first = site.worker()
    os.kill(first, signal.SIGKILL)
    assert site.worker(after=first)
    host.tell(signal.SIGTERM)
    assert host.ends() == 0
    assert site.noted == [BEGUN, BEGUN]
