"""A release gate: the tests of earlier releases type-check and pass with the current TypeScript SDK."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.clients.sdk import npm_project
from tests.release.old_clients.sdk_sources import RELEASES, combine, replace_once

pytestmark = [pytest.mark.e2e, pytest.mark.nightly, pytest.mark.timeout(600)]

EXCLUDED: dict[str, dict[str, str]] = {
    "0.6.0": {
        "released lock is released once, and fails the loss check": (
            "expects the signal to outlive the release, a safety bug that 0.7.0 fixed"
        ),
    },
    "0.7.0": {
        "unknown options are rejected by name": "that rejection broke programs written for 0.6.0",
    },
    "0.10.0": {
        "leaked lock is named in a warning, but not released": "0.11.0 removed that warning",
    },
}
"""The tests that do not apply, each with the reason."""

_SCRIPTED = 'typeof step === "function" ? step(command, socket) : step;'
_COMPLETE_REPLIES = """
    const complete = (text: string) => {
      if (text === OK && command[0] === "LOCK.RENEW") return map({ version: Number(command[4]) });
      if (text !== GRANTED || !command.includes("SLOT")) return text;
      return map({ status: "granted", version: TOKEN, slot: 0 });
    };
"""
FAKE_NODE_REPLIES = {
    "0.6.0": r'command.includes("ASYNCWAIT") ? "-ERR Syntax error\r\n" : scripted && complete(scripted)',
    "0.7.0": "scripted instanceof Promise ? scripted.then(complete) : scripted && complete(scripted)",
}
"""These fake nodes reply with 1 to most commands, and omit slots. This gives their real server's replies."""


def prepare(release: str, directory: Path) -> Path:
    sdk = combine("sdk/typescript", "test/*.ts", release, directory)
    for name in EXCLUDED.get(release, ()):
        replace_once(sdk.glob("test/*.ts"), rf'^test\("{re.escape(name)}".*?^}}\);\n', "")
    if reply := FAKE_NODE_REPLIES.get(release):
        replace_once(
            [sdk / "test" / "fake-node.ts"],
            re.escape(f"const reply = {_SCRIPTED}"),
            f"const scripted = {_SCRIPTED} {_COMPLETE_REPLIES} const reply = {reply};",
        )
    return sdk


def node_test(sdk: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    npm_project.npm(sdk, "ci", "--ignore-scripts", "--prefer-offline")
    # An excluded test can leave an unused import behind.
    npm_project.npm(sdk, "exec", "--no", "--", "tsc", "-p", "test", "--noUnusedLocals", "false")
    flags += ("--test-reporter=tap", "--test-concurrency=4", "--test-timeout=240000")
    return subprocess.run(
        [npm_project.node(), "--test", *flags, *sdk.glob("build/test/*.test.js")],
        cwd=sdk,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.parametrize("release", RELEASES)
def test_current_sdk_passes_tests_of_release(release: str, tmp_path: Path) -> None:
    done = node_test(prepare(release, tmp_path))
    assert done.returncode == 0, done.stdout
    assert re.search(r"^ok \d+ - uncontended cycles", done.stdout, re.MULTILINE)


def test_changed_behavior_fails_gate(tmp_path: Path) -> None:
    sdk = prepare(RELEASES[-1], tmp_path)
    replace_once([sdk / "src" / "lock.ts"], "= grant.token;", "= grant.token - 1;")
    done = node_test(sdk, "--test-name-pattern=uncontended")
    assert done.returncode
    assert re.search(r"not ok \d+ - uncontended cycles", done.stdout)
