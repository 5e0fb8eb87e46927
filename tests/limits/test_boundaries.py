"""Each limit that has a probe admits exactly its value."""

from __future__ import annotations

import sys

import pytest

from resplock import limits
from resplock.server.clients import turn_budget
from tests.limits.probes import PROBES, SCALED


@pytest.mark.parametrize("name", PROBES)
def test_just_below_at_and_above_limit(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turn_budget, "monotonic", lambda: 1.0)
    if name in SCALED:
        for path, module in list(sys.modules.items()):  # some modules import the name
            if path.startswith("resplock.") and name in vars(module):
                monkeypatch.setattr(module, name, SCALED[name])
    limit, step = getattr(limits, name), -1 if name.endswith("_MIN") else 1
    assert [PROBES[name](n) for n in (limit - step, limit, limit + step)] == [True, True, False]
