"""The memory estimate tracks resident memory, for each kind of data."""

from __future__ import annotations

import sys

import pytest

from bench.memory import KINDS, measure_in_subprocess

pytestmark = pytest.mark.slow


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("kind", KINDS)
def test_estimate_is_close_to_resident_memory(kind: str) -> None:
    estimated, resident = measure_in_subprocess(kind, 8 << 20)
    assert estimated / 4 < resident < estimated * 1.5
