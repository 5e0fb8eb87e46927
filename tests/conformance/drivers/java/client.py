"""examples/Lock.java."""

import subprocess
from pathlib import Path

from tests.conformance.clients import Client, Feature
from tests.framework.fetching import ROOT, fetch
from tests.framework.origins import Maven

JEDIS = Maven(("redis.clients:jedis:7.5.3",))
HAS = {Feature.LOSS_CHECK, Feature.UNCANCELABLE_RELEASE}


def build(directory: Path) -> Client:
    path = f"{directory}:{fetch(JEDIS).packages}/*"
    sources = [ROOT / "examples" / "Lock.java", Path(__file__).with_name("Driver.java")]
    subprocess.run(
        ["javac", "-encoding", "UTF-8", "-d", directory, "-cp", path, *sources], check=True
    )
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, "Driver"]
    return Client("java", command, frozenset(Feature) - HAS)
