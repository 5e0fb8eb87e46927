"""A host that can no longer reach any node stops its command before another host starts."""

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block, quick
from tests.clients.recipes.referee import BEGUN
from tests.framework.cluster import Cluster
from tests.framework.proxy import Proxy, hide_other_nodes

pytestmark = pytest.mark.nightly

LOST = 123
"""The exit status of `resplock run` when it has lost the lock."""
STUBBORN = """
import signal, time
from referee import begin

signal.signal(signal.SIGTERM, signal.SIG_IGN)
begin()
time.sleep(600)
"""


def test_partitioned_host_stops_job_before_takeover(site: Site, nodes: Cluster) -> None:
    """The command ignores SIGTERM."""
    site.write("jobs.py", STUBBORN)
    command = quick(block("python jobs.py"))
    with Proxy([nodes.leader().port], intercept=hide_other_nodes) as link:
        lonely = site.host(command, RESPLOCK_URL=f"redis://127.0.0.1:{link.port}")
        first = site.worker()
        other = site.host(command)
        link.freeze()
        assert site.host_of(site.worker(after=first)) is other
        assert lonely.ends() == LOST
    assert site.noted == [BEGUN, BEGUN]
