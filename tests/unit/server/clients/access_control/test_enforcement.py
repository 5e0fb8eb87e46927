"""The users that a node enforces after it has rebuilt its state."""

import pytest

from resplock.operations import AclSetUser, User
from resplock.server.clients.access_control.auth import Authenticator
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.startup_gate import StartupGate
from resplock.server.clients.access_control.users_marker import UsersMarker
from tests.unit.node.servers import Caller, led_by_n1


@pytest.mark.parametrize("is_starting", [False, True], ids=["serving", "starting"])
def test_rebuild_does_not_revive_revoked_password(
    is_starting: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An entry changes a password and then fails. The node rebuilds its state before its next poll."""
    trio = led_by_n1()
    leader, node = trio["n1"], trio["n2"].node
    leader.node.submit(Caller(), [AclSetUser(User(b"u", passwords=("old",)), 0)])
    trio.pass_time(200)
    auth = Authenticator(lambda: node.table.users, "", print)
    gate = StartupGate(node, auth, lambda: None)
    marker = UsersMarker(None, lambda _: None)
    enforcement = Enforcement(node, auth, gate, marker, lambda: None, pytest.fail)
    # The rebuilt state ends before the failing entry, like that of a node that has stopped applying.
    node.core.is_degraded = node.core.is_suspended = True
    if is_starting:
        monkeypatch.setattr(type(node), "is_caught_up", False)
        gate.start()
        assert gate.poll()
    change = AclSetUser(User(b"u", passwords=("new",)), node.table.users.changed_at)
    leader.node.submit(Caller(), [change])
    trio.pass_time(200)
    assert (bool(gate), auth.get(b"u").passwords) == (is_starting, ("old",))
    enforcement.on_users_changed()
    assert auth.get(b"u").passwords == ("new",)
