"""The commands that a node allows after startup, before it knows the current ACL users."""

from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from resplock.operations import User
from resplock.server.clients import registry
from resplock.state.users import Users
from tests.unit.server.clients.acl_users import user_of
from tests.unit.server.fakes import FakeServer, array, call, poll_gate


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def user_with(password: str) -> User:
    """Return a user with all permissions, as ACL SETUSER creates it."""
    return user_of(f"u on >{password} ~* &* +@all")


@pytest.fixture
def starting() -> FakeServer:
    """A node that is waiting for the leader."""
    server = FakeServer()
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start()
    return server


def test_commands_wait_until_current_users_are_known(starting: FakeServer) -> None:
    client, other = starting.connect(), starting.connect()
    client.send(array(b"AUTH", b"u", b"new") + array(b"INFO", b"server") + array(b"GET", b"k"))
    assert call(starting, other, "PING") == b"PONG"
    assert "NOT_SERVING" in str(call(starting, other, "RAFT.HEALTH"))
    other.send(array(b"HELLO", b"2", b"AUTH", b"u", b"new"))
    poll_gate(starting)
    assert client.take() == other.take() == []
    starting.engine.table.users.put(user_with("new"), 5)
    starting.engine.node.is_caught_up = True
    poll_gate(starting)
    starting.settle()
    ok, info, value = client.take()
    assert (ok, value) == (b"OK", None)
    assert b"redis_version" in info
    assert b"server" in other.take()[0]


def test_protected_mode_closes_waiting_remote_client_if_default_needs_no_password() -> None:
    server = FakeServer(users_file="users")
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start()
    local, remote = server.connect(), server.connect(("10.0.0.9", 1))
    server.engine.table.users.put(user_of("default on nopass"), 5)
    server.engine.node.is_caught_up = True
    poll_gate(server)
    assert remote.transport.closed
    assert call(server, local, "PING") == b"PONG"


def test_without_leader_last_known_users_may_only_check_status(
    starting: FakeServer,
) -> None:
    starting.engine.table.users.put(user_with("old"), 3)
    node: Any = starting.engine.node
    client, stranger = starting.connect(), starting.connect()
    client.send(array(b"AUTH", b"u", b"old"))
    node.has_no_leader = True
    poll_gate(starting)
    assert client.take() == [b"OK"]
    assert b"redis_version" in call(starting, client, "INFO server")
    assert "NOT_SERVING" in str(call(starting, client, "RAFT.HEALTH"))
    for refused in ("GET k", "SET k v", "ACL LIST", "CONFIG GET *", "FUNCTION DUMP"):
        assert str(call(starting, client, refused)).startswith("CLUSTERDOWN this node has just")
    assert str(call(starting, stranger, "AUTH u new")).startswith("WRONGPASS")
    starting.engine.table.users.put(user_with("new"), 9)
    node.is_caught_up = True
    poll_gate(starting)
    assert not client.open, "its password may have been revoked"
    assert call(starting, stranger, "AUTH u new") == b"OK"


def test_login_with_requirepass_ends_if_default_has_changed_meanwhile() -> None:
    server = FakeServer(requirepass="revoked")
    node: Any = server.engine.node
    node.is_caught_up, node.has_no_leader = False, True
    server.clients.startup_gate.start()
    poll_gate(server)
    client = server.connect()
    assert call(server, client, "AUTH revoked") == b"OK"
    server.engine.table.users.put(user_of("default resetpass >new"), 5)
    node.is_caught_up = True
    poll_gate(server)
    assert not client.open


def test_password_change_after_startup_keeps_connection(starting: FakeServer) -> None:
    starting.engine.table.users.put(user_with("old"), 3)
    starting.engine.node.is_caught_up = True
    poll_gate(starting)
    client = starting.connect()
    assert call(starting, client, "AUTH u old") == b"OK"
    starting.engine.table.users.put(user_with("new"), 5)
    starting.engine.on_users_changed()
    assert call(starting, client, "ACL WHOAMI") == b"u"


def test_status_login_follows_users_that_are_applied_meanwhile(starting: FakeServer) -> None:
    starting.engine.table.users.put(user_with("old"), 3)
    starting.engine.node.has_no_leader = True
    poll_gate(starting)
    starting.engine.table.users.put(user_with("new"), 5)
    starting.engine.on_users_changed()
    client = starting.connect()
    assert str(call(starting, client, "AUTH u old")).startswith("WRONGPASS")
    assert call(starting, client, "AUTH u new") == b"OK"


def test_client_connected_during_startup_needs_current_password(starting: FakeServer) -> None:
    client = starting.connect()
    starting.engine.table.users.put(user_of("default resetpass >secret"), 5)
    starting.engine.node.is_caught_up = True
    poll_gate(starting)
    assert str(call(starting, client, "GET k")).startswith("NOAUTH")


def test_node_without_stored_users_serves_until_it_learns_of_users(server: FakeServer) -> None:
    """The node is new, or was down when the users were created. `requirepass` may be outdated."""
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start(has_users=False)
    client = server.connect()
    assert call(server, client, "ACL WHOAMI") == b"default", "nothing waits"
    server.engine.table.users.put(user_of("default off"), 5)
    server.engine.on_users_changed()
    server.loop.run()
    assert not client.open
    server.engine.node.is_caught_up = True
    poll_gate(server)
    later = server.connect()
    assert str(call(server, later, "ACL WHOAMI")).startswith("NOAUTH")


@pytest.mark.parametrize("is_caught_up", [False, True])
def test_new_node_closes_only_logged_in_clients_when_default_changes(is_caught_up: bool) -> None:
    server = FakeServer(requirepass="revoked")
    server.engine.node.is_caught_up = is_caught_up
    server.clients.startup_gate.start(has_users=False)
    logged_in, was_reset, connected = server.connect(), server.connect(), server.connect()
    assert call(server, logged_in, "AUTH revoked") == b"OK"
    assert call(server, was_reset, "AUTH revoked") == b"OK"
    assert call(server, was_reset, "RESET") == b"RESET"
    server.engine.table.users.put(user_of("default on >new ~* +@all"), 5)
    server.engine.on_users_changed()
    server.loop.run()
    assert (logged_in.open, was_reset.open, connected.open) == (False, False, True)
    assert str(call(server, connected, "GET k")).startswith("NOAUTH")
    assert str(call(server, connected, "AUTH revoked")).startswith("WRONGPASS")
    assert call(server, connected, "AUTH new") == b"OK"


def test_waiting_login_survives_snapshot_that_changes_default(server: FakeServer) -> None:
    server.engine.table.users.put(user_of("default on >old ~* +@all"), 3)
    server.engine.on_users_changed()
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start()
    client = server.connect()
    client.send(array(b"AUTH", b"new") + array(b"ACL", b"WHOAMI"))
    server.engine.table.users = Users()
    server.engine.table.users.restore([], 100)
    server.engine.table.users.put(user_of("default on >new ~* +@all"), 100)
    server.engine.on_users_changed()
    server.engine.node.is_caught_up = True
    poll_gate(server)
    assert client.take() == [b"OK", b"default"]
    assert client.open


@pytest.mark.parametrize(
    ("is_caught_up", "changes_default"), [(False, False), (False, True), (True, True)]
)
@pytest.mark.parametrize(("requirepass", "line"), [("secret", "SELECT 3"), ("", "MULTI")])
def test_new_node_closes_certificate_client_that_preceded_its_user(
    monkeypatch: pytest.MonkeyPatch,
    is_caught_up: bool,
    changes_default: bool,
    requirepass: str,
    line: str,
) -> None:
    """As its user, the client would write to database 0, or commit what it has queued as `default`."""
    monkeypatch.setattr(registry, "common_name", lambda certificate: "u")
    server = FakeServer(requirepass=requirepass, tls_auth_clients_user="cn")
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start(has_users=False)
    client = server.connect()
    call(server, client, line)
    server.engine.table.users.put(user_of("u on +@all ~*"), 5)
    if changes_default:
        server.engine.table.users.put(user_of("default off"), 6)
    server.engine.node.is_caught_up = is_caught_up
    server.engine.on_users_changed()
    server.clients.startup_gate.on_users_applied()
    client.send(array(b"SET", b"k", b"v") + array(b"EXEC"))
    later = server.connect()
    server.engine.node.is_caught_up = True
    poll_gate(server)
    server.settle()
    assert not client.open
    assert call(server, later, "ACL WHOAMI") == b"u"
    assert call(server, later, "GET k") is None


@pytest.mark.parametrize("rules", ["default on nopass ~* +@all", "u on"])
def test_new_node_closes_client_that_got_noauth_before_password_was_removed(rules: str) -> None:
    """An anonymous login would let it write to database 0."""
    server = FakeServer(requirepass="secret")
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start(has_users=False)
    client = server.connect()
    assert str(call(server, client, "SELECT 3")).startswith("NOAUTH")
    server.clients.auth.set_password("")
    server.engine.table.users.put(user_of(rules), 5)
    server.engine.on_users_changed()
    server.clients.startup_gate.on_users_applied()
    server.engine.node.is_caught_up = True
    poll_gate(server)
    assert not client.open


def test_new_node_keeps_client_whose_certificate_names_no_user(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(registry, "common_name", lambda certificate: "unknown")
    server = FakeServer(tls_auth_clients_user="cn")
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start(has_users=False)
    client = server.connect()
    server.engine.table.users.put(user_of("u on +@all ~*"), 5)
    server.engine.on_users_changed()
    server.clients.startup_gate.on_users_applied()
    server.engine.node.is_caught_up = True
    poll_gate(server)
    assert call(server, client, "ACL WHOAMI") == b"default"


def test_client_of_caught_up_node_stays_when_first_user_is_created(server: FakeServer) -> None:
    server.clients.startup_gate.start(has_users=False)
    client = server.connect()
    poll_gate(server)
    server.engine.table.users.put(user_of("default off"), 5)
    server.engine.on_users_changed()
    assert call(server, client, "ACL WHOAMI") == b"default"


@pytest.mark.parametrize("is_enabled", [False, True])
def test_certificate_login_waits_for_current_users(
    monkeypatch: pytest.MonkeyPatch, is_enabled: bool
) -> None:
    monkeypatch.setattr(registry, "common_name", lambda certificate: "u")
    server = FakeServer(requirepass="secret", tls_auth_clients_user="cn")
    before, after = ("u off", "u on +@all ~*") if is_enabled else ("u on +@all ~*", "u off")
    server.engine.table.users.put(user_of(before), 3)
    server.engine.node.is_caught_up = False
    server.clients.startup_gate.start()
    client = server.connect()
    client.send(array(b"PING", b"x" * 50_000 if is_enabled else b"x"))
    assert client.take() == []
    server.engine.table.users.put(user_of(after), 5)
    server.engine.node.is_caught_up = True
    poll_gate(server)
    [reply] = client.take()
    assert reply == b"x" * 50_000 if is_enabled else str(reply).startswith("NOAUTH")


def test_client_without_certificate_is_not_user_with_empty_name() -> None:
    server = FakeServer(requirepass="secret", tls_auth_clients_user="cn")
    server.engine.table.users.put(replace(user_with("pw"), name=b""), 3)
    assert str(call(server, server.connect(), "ACL WHOAMI")).startswith("NOAUTH")
