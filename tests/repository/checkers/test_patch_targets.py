"""The mutants of real servers and clients still apply. Running them all takes too long for CI."""

import importlib
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from resplock.state.store import Store
from tests import ROOT
from tests.campaigns.access.degraded import fails_and_stays_degraded
from tests.clients.conformance.faults import controls
from tests.repository.checkers import patch_targets

MODULES = sorted(
    ".".join(path.relative_to(ROOT).with_suffix("").parts)
    for path in ROOT.glob("tests/**/mutants.py")
    if not path.is_relative_to(ROOT / "tests" / "simulation")  # its own tests apply these
)


def test_patches_of_all_suites_have_targets() -> None:
    assert "tests.campaigns.safety.mutants" in MODULES
    patches = [
        *(
            each.patch
            for name in MODULES
            for each in importlib.import_module(name).MUTANTS.values()
        ),
        controls.omit_lock_delay,
        fails_and_stays_degraded,
    ]
    names = [f"{each.__module__}:{each.__name__}" for each in patches]
    command = [sys.executable, "-m", patch_targets.__name__, *names]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_edit_of_go_sdk_has_target(tmp_path: Path) -> None:
    controls.remove_go_deadline_check(tmp_path)


@pytest.mark.parametrize(
    ("name", "replacement", "problem"),
    [
        ("renamed", lambda store, ttl_ms: 0, "Store.renamed does not exist"),
        ("deadline_after", lambda store: 0, "Store.deadline_after has other parameters"),
        ("deadline_after", lambda store, a, b: 0, "Store.deadline_after has other parameters"),
    ],
)
def test_stale_patch_is_reported_and_undone(
    name: str, replacement: Callable[..., int], problem: str
) -> None:
    before = dict(vars(Store))
    (found,) = patch_targets.problems(lambda: setattr(Store, name, replacement))
    assert found.startswith(problem)
    assert vars(Store) == before
