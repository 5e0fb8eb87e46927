"""Each limit that has a probe takes effect at exactly its value."""

import asyncio
import inspect
import sys
from pathlib import Path

import pytest

from resplock.server.clients import turn_budget
from tests.simulation.sim.small_limits import locate
from tests.unit.limits.probes import PROBES


@pytest.mark.parametrize("name", PROBES)
def test_just_below_at_and_above_limit(
    name: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(turn_budget, "monotonic", lambda: 1.0)
    monkeypatch.chdir(tmp_path)
    (fits, scaled, is_threshold), (owner, constant) = PROBES[name], locate(name)
    if scaled is not None:
        monkeypatch.setattr(owner, constant, scaled)
        for path, module in list(sys.modules.items()):  # some modules import a name from `limits`
            if path.startswith("resplock.") and name in vars(module):
                monkeypatch.setattr(module, name, scaled)
    limit = getattr(owner, constant)
    step = 1 if limit > 0 else -1
    results = [
        asyncio.run(fits(n)) if inspect.iscoroutinefunction(fits) else fits(n)
        for n in (limit - step, limit, limit + step)
    ]
    assert results == [True, not is_threshold, False]
