"""A release gate: the current Java SDK passes the JUnit tests of earlier releases."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clients.sdk import java_toolchain
from tests.framework.process import environment
from tests.framework.releases import LEVELS
from tests.release.old_clients import sdk_sources
from tests.release.old_clients.sdk_sources import (
    combine,
    replace_once,
    script_renewals_instead_of_checks,
)

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.nightly,
    pytest.mark.timeout(900),
    java_toolchain.REQUIRED,
]

RELEASES = [release for release in sdk_sources.RELEASES if LEVELS[release] >= LEVELS["0.9.0"]]
"""The releases that have a Java SDK."""


def prepare(release: str, directory: Path) -> Path:
    tests = "src/test/java/resplock/*.java"
    sdk = combine("sdk/java", tests, release, directory)
    script_renewals_instead_of_checks(sdk.glob(tests))
    return sdk


def maven_test(sdk: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    variables = {
        "MAVEN_OPTS": " ".join(java_toolchain.QUICK_START),
        "RESPLOCK_BIN": str(Path(sys.executable).with_name("resplock")),
    }
    return subprocess.run(
        ["mvn", "--batch-mode", "--no-transfer-progress", "test", *flags],
        cwd=sdk,
        env=environment(variables),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.parametrize("release", RELEASES)
def test_current_sdk_passes_tests_of_release(release: str, tmp_path: Path) -> None:
    done = maven_test(prepare(release, tmp_path))
    assert done.returncode == 0, done.stdout
    assert re.search(r"Tests run: [1-9].* in resplock\.ServerTest", done.stdout)


def test_changed_behavior_fails_gate(tmp_path: Path) -> None:
    sdk = prepare(RELEASES[-1], tmp_path)
    replace_once(sdk.glob("src/**/HeldLock.java"), "return hold.token;", "return hold.token + 1;")
    done = maven_test(sdk, "-Dtest=AcquireTest#failureRepeatsRequestOnNextNode")
    assert done.returncode
    assert "expected: <7> but was: <8>" in done.stdout
