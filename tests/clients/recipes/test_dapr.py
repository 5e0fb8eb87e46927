"""Dapr's Redis lock component, with the documented settings."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.clients.recipes.hosts import fetched
from tests.clients.recipes.recipes import block
from tests.framework.cluster import Cluster
from tests.framework.fetching import build
from tests.framework.origins import Go

pytestmark = pytest.mark.nightly

SETTING = re.compile(r"- \{name: (\w+), value: \"?([^\"}]+)")
SOURCE = Path(__file__).with_name("dapr.go")


@pytest.mark.timeout(900)  # compiles a part of Dapr the first time
def test_dapr_lock_survives_leader_failover(nodes: Cluster) -> None:
    nodes.restore()
    place = fetched(Go(("github.com/dapr/components-contrib/lock/redis@v1.18.0",))).source
    program = place / "program"
    build(program, [SOURCE], ["go", "build", "-mod=mod", "-o", str(program)], place)
    settings = dict(SETTING.findall(block("lock.redis")))
    settings["redisHost"] = ",".join(f"{node.host}:{node.port}" for node in nodes)
    words = [f"{name}={value}" for name, value in settings.items()]

    def tries() -> str:
        return subprocess.run([program, "try", *words], capture_output=True, text=True).stdout

    pipe = subprocess.PIPE
    with subprocess.Popen([program, "hold", *words], stdin=pipe, stdout=pipe, text=True) as holder:
        assert holder.stdin is not None
        assert holder.stdout is not None
        assert "taken: true" in holder.stdout.readline()
        nodes.leader().kill9()
        nodes.leader()
        assert "taken: false" in tries()
        holder.stdin.write("\n")
        holder.stdin.flush()
        assert "released: true" in holder.stdout.read()
    assert "taken: true" in tries()
