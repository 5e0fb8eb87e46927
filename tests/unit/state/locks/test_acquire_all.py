"""LOCK.MACQUIRE: acquire several locks atomically."""

import pytest

from resplock.operations import AcquireAll, Granted, Renew
from resplock.types import lock_name
from tests.unit.state.harness import new_table

ONE, OTHER = lock_name(0, b"one"), lock_name(0, b"other")


@pytest.mark.parametrize(("ttls_ms", "told_ms"), [((900, 400), 400), ((0, 400), 400), ((0, 0), 0)])
def test_repeated_macquire_reports_earliest_expiry(ttls_ms: tuple[int, int], told_ms: int) -> None:
    """The holder relies on all of the locks for the reported TTL."""
    table = new_table()
    table.apply(1, 1, [AcquireAll((ONE, OTHER), b"a", 300)])
    table.apply(2, 1, [Renew(ONE, b"a", ttl_ms=ttls_ms[0]), Renew(OTHER, b"a", ttl_ms=ttls_ms[1])])
    again = AcquireAll((ONE, OTHER), b"a", 100)
    assert table.apply(4, 1, [again]) == [Granted(1, told_ms)]
