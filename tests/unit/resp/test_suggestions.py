"""A mistyped LOCK.* or RAFT.* command gets a suggestion after Redis's error text."""

import pytest

from resplock.errors import CommandError
from resplock.resp.commands import find


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("LOCK.UNLOCK", "(did you mean LOCK.RELEASE?)"),
        ("lock.aquire", "(did you mean LOCK.ACQUIRE?)"),
        ("LOCK.ACQUIER", "(did you mean LOCK.ACQUIRE?)"),
        ("LOCK.RENEWW", "(did you mean LOCK.RENEW?)"),
        ("RAFT.STATS", "(did you mean RAFT.STATUS?)"),
        ("LOCK.SOMETHING", "(LOCK.HELP lists the lock commands)"),
        ("RAFT.SOMETHING", ""),
        ("GETT", ""),
    ],
)
def test_mistyped_command_error_ends_with_suggestion(name: str, hint: str) -> None:
    with pytest.raises(CommandError) as caught:
        find([name.encode(), b"k"])
    assert str(caught.value).endswith(f"command '{name}', with args beginning with: 'k' {hint}")
