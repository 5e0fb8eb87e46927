"""The users that a node enforces while its state is behind its log."""

import pytest

from resplock.errors import CommandError
from resplock.operations import AclSetUser, User
from resplock.resp.commands import find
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


def test_status_login_waits_until_users_include_refilled_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node has lost a user change with its last entry, and gets the entry again between two polls."""
    trio = led_by_n1()
    leader, node, login = trio["n1"].node, trio["n2"].node, find([b"AUTH", b"u", b"old"])
    leader.submit(Caller(), [AclSetUser(User(b"u", passwords=("old",)), 0)])
    trio.pass_time(200)
    trio.drops_entries_to = {"n2"}
    change = AclSetUser(User(b"u", passwords=("new",)), leader.table.users.changed_at)
    leader.submit(Caller(), [change])
    trio.pass_time(200)
    auth = Authenticator(lambda: node.table.users, "", print)
    gate = StartupGate(node, auth, lambda: None)
    node.core.is_degraded = node.core.is_suspended = True
    monkeypatch.setattr(type(node), "is_caught_up", False)
    marker = UsersMarker(None, lambda _: None)
    marker.record(has_default=False, is_restored=False, index=leader.table.users.changed_at)
    Enforcement(node, auth, gate, marker, lambda: None, pytest.fail).start()
    assert gate.poll()
    trio.drops_entries_to = set()
    trio.pass_time(1000)
    assert (node.is_log_caught_up, auth.get(b"u").passwords) == (True, ("old",))
    with pytest.raises(CommandError, match="lost a change"):
        gate.check(login)
    assert gate.poll()
    gate.check(login)
    assert auth.get(b"u").passwords == ("new",)
