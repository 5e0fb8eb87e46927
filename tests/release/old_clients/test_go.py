"""A release gate: the current Go SDK passes the public-API tests of earlier releases."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clients.sdk import go_toolchain
from tests.framework.process import environment
from tests.release.old_clients.sdk_sources import (
    RELEASES,
    combine,
    replace_once,
    script_renewals_instead_of_checks,
)

pytestmark = [pytest.mark.e2e, pytest.mark.nightly, pytest.mark.timeout(600)]

_INTERNALS = {
    "TestURLSelectsCredentialsDatabaseAndTLS": "inspects the private result of parseURL",
    "FuzzReadValueDoesNotPanic": "calls the private push handlers",
}
EXCLUDED = {
    "0.6.0": {
        **_INTERNALS,
        "TestReconnectWatchesAndChecksAgain": "counts LOCK.CHECK commands, which 0.7.0 also retries",
    },
    "0.7.0": {
        **_INTERNALS,
        "TestTLSSessionsAreResumed": "calls the private functions parseURL and dial",
    },
    "0.10.0": {
        "TestLeakedLockIsLoggedButNotReleased": "expects a warning that 0.11.0 removed",
    },
}
"""The tests that do not apply, each with the reason."""

_RENEWAL = r"""case reply == "" && command[0] == "LOCK.RENEW":
    fmt.Fprintf(socket, "%%1\r\n+version\r\n:%s\r\n", command[4])
"""
_NO_ASYNCWAIT = r"""case slices.Contains(command, "ASYNCWAIT"):
    fmt.Fprint(socket, "-ERR Syntax error in HELLO option\r\n")
"""
FAKE_NODE_CASES = {"0.6.0": _RENEWAL + _NO_ASYNCWAIT, "0.7.0": _RENEWAL}
"""These fake nodes reply with 1 to any unscripted command. The cases give their real server's replies."""


def prepare(release: str, directory: Path) -> Path:
    sdk = combine("sdk/go", "*_test.go", release, directory)
    for name in EXCLUDED.get(release, ()):
        replace_once(sdk.glob("*_test.go"), rf"^func {name}\(.*?^}}\n", "")
    if cases := FAKE_NODE_CASES.get(release):
        replace_once([sdk / "fake_test.go"], '(?=case reply == "":)', cases)
    script_renewals_instead_of_checks(sdk.glob("*_test.go"))
    for path in sdk.glob("*_test.go"):
        remove_unused_imports(path)
    return sdk


def remove_unused_imports(path: Path) -> None:
    source = path.read_text()
    for line, package in re.findall(r'^(\t"(?:\w+/)*(\w+)"\n)', source, re.MULTILINE):
        if not re.search(rf"\b{package}\.[A-Z]", source):
            source = source.replace(line, "")
    path.write_text(source)


def go_test(sdk: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    server = str(Path(sys.executable).with_name("resplock"))
    return subprocess.run(
        ["go", "test", "-count=1", "-parallel=16", "-timeout=4m", "-v", *flags, "."],
        cwd=sdk,
        env=environment(go_toolchain.variables() | {"RESPLOCK_BIN": server}),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.parametrize("release", RELEASES)
def test_current_sdk_passes_tests_of_release(release: str, tmp_path: Path) -> None:
    done = go_test(prepare(release, tmp_path))
    assert done.returncode == 0, done.stdout
    assert "--- PASS: TestWithServer " in done.stdout


def test_changed_behavior_fails_gate(tmp_path: Path) -> None:
    sdk = prepare(RELEASES[-1], tmp_path)
    replace_once([sdk / "lock.go"], r"\{ return l.token \}", "{ return l.token + 1 }")
    done = go_test(sdk, "-run=TestUncontended")
    assert done.returncode
    assert "--- FAIL: TestUncontended" in done.stdout
