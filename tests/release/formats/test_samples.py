"""Today's server opens each release's data directory and backup, with the contents that it reported."""

import json
import lzma
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from resplock import levels
from resplock.state.legacy_rules import LegacyRules
from tests import ROOT
from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.releases import LEVELS
from tests.framework.waiting import eventually
from tests.framework.wire import by_field
from tests.release.formats import samples


def unpack(name: str, directory: Path, part: str = "data") -> dict[str, Any]:
    """Extract a sample, and return what the old release reported for its `data` or `backup`."""
    archive = samples.KEPT / f"{name}.tar.xz"
    tar = ["tar", "-x", "--no-same-owner", "-C", str(directory)]
    subprocess.run(tar, input=lzma.decompress(archive.read_bytes()), check=True)
    return json.loads((directory / f"{part}.json").read_text())


def assert_serves(server: ServerProcess, report: dict[str, Any]) -> None:
    assert samples.contents(server) == report["contents"]
    assert samples.next_token(server) > report["last_token"]


def restore(source: Path, server: ServerProcess) -> None:
    # The clock may be behind the one of the machine that wrote the sample.
    done = run(*COMMAND, "restore", str(source), f"--data-dir={server.data_dir}", "--accept-clock")
    assert done.status == 0, done


@pytest.mark.parametrize("name", samples.NAMES)
def test_directory_opens_and_survives_upgrade_and_snapshot(
    make_server: MakeServer, name: str
) -> None:
    server = make_server()
    report = unpack(name, server.directory)
    assert_serves(server.start(), report)
    assert server.call("RAFT.UPGRADE") == "OK"
    eventually(lambda: by_field(server.call("RAFT.STATUS"))["feature_level"] == levels.NEWEST)
    assert isinstance(server.call("RAFT.SNAPSHOT"), dict)
    assert_serves(server.restart(), report)


@pytest.mark.parametrize(
    ("name", "part"), [*((version, "backup") for version in LEVELS), (samples.UPGRADED, "data")]
)
def test_sample_is_restored(make_server: MakeServer, tmp_path: Path, name: str, part: str) -> None:
    report, server = unpack(name, tmp_path, part), make_server()
    restore(tmp_path / part, server)
    assert_serves(server.start(), report)


@pytest.mark.parametrize(
    ("name", "rule", "key"),
    [
        ("0.1.0", "uses_lua_of_0_1", "0/log/number"),
        ("0.3.0", "delays_whole_lock", "0/log/delayed"),
        (samples.UPGRADED, "keyless_scripts_use_database_0", "0/0.5.0/before_raise/keyless"),
        ("0.5.0", "lacks_extended_lua", "0/log/formatted"),
        ("0.6.0", "lock_steps_hand_off_immediately", "0/log/handed_off"),
        ("0.7.0", "queued_request_can_be_reused", "0/log/reused"),
        ("0.8.0", "outdated_sequence_removes_expiry", "0/log/renewed expires"),
    ],
)
def test_sample_differs_without_old_rule(
    make_server: MakeServer, tmp_path: Path, name: str, rule: str, key: str
) -> None:
    """The negative control: a server that has lost an old rule replays these logs to other contents."""
    assert vars(LegacyRules(levels.FIRST))[rule]
    source = shutil.copytree(ROOT / "resplock", tmp_path / "source" / "resplock")
    with (source / "state" / "legacy_rules.py").open("a") as rules:
        rules.write(f"        self.{rule} = False\n")  # the file ends inside `__init__`
    server = make_server(settings={"PYTHONPATH": str(source.parent)})
    report = unpack(name, server.directory)
    assert samples.contents(server.start()).get(key) != report["contents"].get(key)
