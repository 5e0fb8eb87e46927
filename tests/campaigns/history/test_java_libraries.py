"""How `resplock history` reports incidents of the real ShedLock and Redisson. For `make history`."""

import json
import subprocess
from typing import Any

import pytest
from click.testing import CliRunner

from resplock.cli import main
from tests.campaigns.history.clients import java_command
from tests.clients.compat.lock_programs import JAVA_LIBRARIES
from tests.clients.compat.redisson import REDISSON
from tests.framework.fixtures import MakeServer
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(1200),  # the first run fetches libraries
]


def history(server: ServerProcess, *words: str) -> str:
    result = CliRunner().invoke(main, ["history", "--port", str(server.port), *words])
    assert result.exit_code == 0, result.output
    return result.stdout


def only_overlap(server: ServerProcess) -> Any:
    [overlap] = json.loads(history(server, "--overlaps", "--json"))["overlaps"]
    assert overlap["holder"]["version"] > overlap["lost"]["version"]
    assert b"overlaps:1\r\n" in server.call("INFO", "locks")
    return overlap


def test_redisson_check_of_lost_lock_is_an_overlap(make_server: MakeServer) -> None:
    server = make_server().start()
    command = java_command(REDISSON.origin, "RedissonIncidents")
    subprocess.run([*command, f"127.0.0.1:{server.port}"], check=True)
    overlap = only_overlap(server)
    assert (overlap["lost"]["client"], overlap["holder"]["client"]) == ("former", "later")
    assert overlap["lost"]["late_action"] == "check"


def test_shedlock_late_extension_and_minimum_hold_time(make_server: MakeServer) -> None:
    server = make_server().start()
    [shedlock] = [each for each in JAVA_LIBRARIES if each.library == "ShedLock"]
    command = java_command(shedlock.origin, "ShedLockIncidents", "SpringConnecting")
    command += ["standalone", f"127.0.0.1:{server.port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as program:
        assert "locked\n" in program.stdout
        server.call("LOCK.BREAK", "job-lock:default:late")
    assert program.returncode == 0
    assert only_overlap(server)["lost"]["late_action"] == "renew"
    short = "job-lock:default:short"
    eventually(lambda: not server.call("EXISTS", short), "the minimum hold time is over")
    assert "the holder shortened its TTL" in history(server, short)
