"""Released and mutant bugs, which show that the matrix can fail.

A control selects a part of the matrix only to save time. Its cases are planned and judged like all others.
"""

import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from resplock.client import Lock
from tests import ROOT
from tests.clients.conformance import mutants
from tests.clients.conformance.clients import Client
from tests.clients.conformance.drivers.asyncio import client as asyncio_client
from tests.clients.conformance.drivers.go import client as go_client
from tests.clients.conformance.drivers.run import client as run_client
from tests.clients.conformance.drivers.typescript import client as typescript_client
from tests.clients.conformance.faults import matrix, onclose
from tests.clients.sdk import go_toolchain
from tests.framework.beliefs import Rule
from tests.framework.mutation import with_patches
from tests.framework.releases import check_out


class Control(NamedTuple):
    build: Callable[[Path], Client]
    scenario: str
    cases: str
    """A regex for the cases to run, if the scenario passes without a fault."""
    rules: set[Rule]
    """One of these must be broken. Which one the suite notices first can depend on timing."""
    server_release: str | None = None


def python_0_6_0(directory: Path) -> Client:
    client = asyncio_client.build(directory)
    path = f"PYTHONPATH={check_out('0.6.0', directory, 'resplock')}:{ROOT}"
    # With -P, the working directory does not come first in the path.
    return client._replace(command=["env", path, sys.executable, "-P", *client.command[1:]])


def remove_go_deadline_check(directory: Path) -> Path:
    """Return a copy of the Go SDK that returns locks after their deadline."""
    sdk = shutil.copytree(go_toolchain.SDK, directory / "sdk")
    source = (sdk / "acquire.go").read_text()
    check = "if time.Until(lock.deadline()) > 0 {"
    assert source.count(check) == 1, "the code that this mutant changes has moved"
    (sdk / "acquire.go").write_text(source.replace(check, "if true {"))
    return sdk


def typescript_0_6_0(directory: Path) -> Client:
    sdk = check_out("0.6.0", directory, "sdk/typescript") / "sdk/typescript"
    return typescript_client.build(directory, sdk)


def omit_lock_delay() -> None:
    original = Lock.__init__
    Lock.__init__ = lambda *args, **options: original(*args, **options | {"delay": 0})


CONTROLS = {
    "late_release_frees_next_multi_lock": Control(
        python_0_6_0, "lost_multi_lock_grant", "delay_command of LOCK.RELEASE", {Rule.HOLD_EXISTS}
    ),
    "late_request_ties_lock_to_closed_connection": Control(
        lambda _: onclose.CLIENT,
        "cycle",
        "delay_command of LOCK.ACQUIRE",
        {Rule.HOLD_EXISTS},
        "0.6.0",
    ),
    "canceled_acquire_is_granted_later": Control(
        lambda _: mutants.client("cancel_omits_request"),
        "cancel_acquire",
        "delay_command_to_end of LOCK.ACQUIRE",
        {Rule.NO_ORPHAN},
    ),
    "go_returns_expired_lock": Control(
        lambda directory: go_client.build(directory, remove_go_deadline_check(directory)),
        "slow_grant",
        "freeze_reply of LOCK.RENEW",
        {Rule.MUTUAL_EXCLUSION, Rule.TOKENS_RISE},
    ),
    "typescript_signal_outlives_release": Control(
        typescript_0_6_0, "leftover_work", "", {Rule.HOLD_EXISTS}
    ),
    "run_frees_lock_while_command_exits": Control(
        lambda directory: run_client.build(directory, with_patches(omit_lock_delay)),
        "broken_lock",
        "",
        {Rule.DELAY},
    ),
}


def expect_violation(name: str, directory: Path) -> None:
    control = CONTROLS[name]
    with matrix.start(control.build(directory), control.server_release) as running:
        try:
            cases = running.plan([control.scenario])
        except matrix.FaultFreeRunFailed as error:
            failures = [error.failure]
        else:
            failures = running.run(matrix.select(cases, control.cases))
    reports = "\n\n".join(each.report for each in failures) or "all cases passed"
    assert control.rules & {each.rule for each in failures}, reports
