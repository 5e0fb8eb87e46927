"""Each limit is in the right module, and those that nodes must agree on keep their values."""

import re
import tomllib
from pathlib import Path

import pytest

from resplock import limits
from tests.unit.limits.sources import KINDS, PACKAGE, defined_in, read_by

APPLY_MODULES = (
    *("state/**/*.py", "script/**/*.py", "redis/**/*.py", "operations/**/*.py"),
    *("acl/catalog.py", "acl/permissions.py", "keys/glob.py", "keys/patterns.py", "types.py"),
)
WITHOUT_EFFECT_ON_APPLY = {
    "DEADLINES_PRESORTED_PER_TICK": "timers fire in the same order",
    "DIGEST_KEYS_BYTES_MAX": "only shortens a report",
    "HISTORY_SAMPLE_RATE_DEFAULT": "each node has its own history",
    "HOLDS_INDEXED_MIN": "selects one of two equivalent representations",
    "HOLDS_PER_BLOCK": "only affects a representation",
    "KEEPALIVE_HOLDS_PER_YIELD": "the state does not change during a yield",
    "OPERATIONS_PER_YIELD": "the state does not change during a yield",
    "SCRIPT_DRY_RUN_STEPS_PER_TURN": "a dry run precedes the proposal",
    "SCRIPT_STACK_FRAMES": "scripts reach SCRIPT_FRAMES_MAX first",
    "SCRIPT_STEPS_PER_YIELD": "the state does not change during a yield",
    "SENDER_FIELD_BYTES_MAX": "senders are truncated before they are logged",
}
"""The local limits that `APPLY_MODULES` use, with the reason why replicas need not agree on each."""


@pytest.mark.parametrize("kind", ["replicated", "peers"])
def test_shared_limits_keep_their_values(kind: str) -> None:
    pinned = tomllib.loads(Path(__file__).with_name("pinned.toml").read_text())[kind]
    current = {name: getattr(limits, name) for name in defined_in(kind)}
    assert current == pinned, "add new limits to pinned.toml, and never change a released one"


def test_apply_reads_only_replicated_limits() -> None:
    assert read_by(*APPLY_MODULES) - {*defined_in("replicated")} == {*WITHOUT_EFFECT_ON_APPLY}


def test_apply_reads_every_replicated_limit() -> None:
    unread = {*defined_in("replicated")} - read_by(*APPLY_MODULES)
    assert unread == {"VERSION_MAX"}  # CLOCK_TOKEN_MAX is derived from it


def test_message_formats_use_no_local_limit() -> None:
    formats = ("node/messages.py", "raft/messages.py", "raft/snapshot_transfer.py")
    assert not read_by(*formats, "server/peers/handshake.py") & {*defined_in("local")}


def test_each_limit_is_defined_once() -> None:
    assert sorted(defined_in(*KINDS)) == sorted(filter(str.isupper, vars(limits)))


def test_limits_are_imported_from_package() -> None:
    """Any other import would escape both the patches of tests and the checks above."""
    direct = re.compile(r"(from|import) resplock\.limits(\.| import [a-z]|$| as)", re.MULTILINE)
    importers = {path.parent for path in PACKAGE.rglob("*.py") if direct.search(path.read_text())}
    assert importers == {PACKAGE / "limits"}
