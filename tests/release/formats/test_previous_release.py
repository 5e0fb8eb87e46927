"""The previous release installs today's snapshots, and computes the same digests during an upgrade."""

import os
import subprocess
import sys
from pathlib import Path

from msgspec.msgpack import decode, encode

from resplock.state.snapshots import restore
from tests.framework.releases import LEVELS, PREVIOUS, check_out
from tests.release.formats import driver, record
from tests.unit.state.twin import image


def test_previous_release_reads_snapshot_of_every_level(tmp_path: Path) -> None:
    released = [record.load(version).snapshot for version in LEVELS]
    rewritten = [image(restore(iter(snapshot))) for snapshot in released]
    output = subprocess.check_output(
        [sys.executable, driver.__file__, "--snapshots"],
        input=encode([*released, *rewritten]),
        cwd=check_out(PREVIOUS, tmp_path, "resplock"),
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
    )
    loaded = decode(output, type=list[driver.Loaded])
    for number, version in enumerate(LEVELS):
        assert loaded[len(LEVELS) + number] == loaded[number], version
        assert driver.load_snapshot(released[number]) == loaded[number], version
