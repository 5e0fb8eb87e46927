"""The memory estimate tracks resident memory, for each kind of data."""

import sys

import pytest

from bench.memory import KINDS, measure_in_subprocess

pytestmark = pytest.mark.slow


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("kind", KINDS)
def test_estimate_is_close_to_resident_memory(kind: str) -> None:
    # Released keys leave a bounded number of empty slots, about 4 MB, which a small sample would overweight.
    data_bytes = (48 if kind == "remembered grant" else 8) << 20
    estimated, resident = measure_in_subprocess(kind, data_bytes)
    assert estimated / 4 < resident < estimated * 1.5
