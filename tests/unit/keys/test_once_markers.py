"""Telling the marker of `resplock run --once` from a lock with a similar name and a numeric owner."""

import pytest

from resplock.keys.once_markers import is_marker

NOW_MS = 1_830_000_000_000


@pytest.mark.parametrize("version", [10**11, NOW_MS + 10**6, 3 * 10**12, NOW_MS * 1000 + 10**6])
def test_marker_is_told_from_process_id_and_time_in_both_units(version: int) -> None:
    def has_marker(value: int) -> bool:
        return is_marker(b"job:once:1", b"%d" % value, version, NOW_MS, is_renewed=False)

    assert has_marker(0), "the job's token was not known"
    assert has_marker(version - 500)
    assert has_marker(version * 3 // 4), "a single node has restarted during the job"
    assert not any(map(has_marker, (4711, NOW_MS // 1000, NOW_MS, NOW_MS + 30_000, version)))
