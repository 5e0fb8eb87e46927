"""Which commands bind to an operation that is tied to its client's connection."""

import pytest

from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import find


@pytest.mark.parametrize(
    ("line", "is_bound"),
    [
        ("LOCK.ACQUIRE k me", False),
        ("LOCK.ACQUIRE k me WAIT 0", False),
        ("LOCK.ACQUIRE k me WAIT 1", True),
        ("LOCK.ACQUIRE k me WAIT 1 ATLEAST 5", True),
        ("LOCK.ACQUIRE k me ONCLOSE KEEP", False),
        ("LOCK.ACQUIRE k me ONCLOSE RELEASE", True),
        ("LOCK.ACQUIRE k me SHARED PRIORITY 5 DELAY 9", False),
        ("LOCK.ENQUEUE k me WAIT 5", False),
        ("LOCK.ENQUEUE k me WAIT 5 ONCLOSE RELEASE", True),
        ("LOCK.MACQUIRE 1 k me WAIT 1", True),
        ("LOCK.RELEASE k me", False),
    ],
)
def test_only_blocking_waits_and_onclose_release_are_bound(line: str, is_bound: bool) -> None:
    argv = line.encode().split()
    assert is_connection_bound(find(argv).bind(argv, 0)) == is_bound
