"""A command is authorized for every key that it affects, not only for those that it names."""

from collections.abc import Iterator

import pytest
from structlog.testing import capture_logs

from tests.unit.server.clients.acl_users import Teams
from tests.unit.server.fakes import ask


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


IN_TRANSACTION = pytest.mark.parametrize("in_transaction", [False, True])


@IN_TRANSACTION
def test_cancel_does_not_undo_grant_of_forbidden_key(in_transaction: bool) -> None:
    teams = Teams()
    teams.admin("LOCK.MACQUIRE 2 own other me REQUEST r")
    denied = teams.user("LOCK.CANCEL own me REQUEST r", in_transaction=in_transaction)
    assert str(denied).startswith("NOPERM")
    assert teams.admin("EXISTS own other") == 2


@IN_TRANSACTION
@pytest.mark.parametrize("option", ["", " REQUEST r"])
def test_cancel_does_not_end_wait_for_forbidden_key(option: str, in_transaction: bool) -> None:
    teams = Teams()
    teams.admin("LOCK.ACQUIRE other holder")
    waiter, _ = teams.other_client("LOCK.MACQUIRE 2 own other me WAIT 9000 REQUEST r")
    denied = teams.user(f"LOCK.CANCEL own me{option}", in_transaction=in_transaction)
    assert str(denied).startswith("NOPERM")
    assert waiter.take() == []


def test_user_cancels_acquire_of_own_keys() -> None:
    teams = Teams()
    teams.user("LOCK.MACQUIRE 2 own1 own2 me REQUEST r")
    assert teams.user("LOCK.CANCEL own1 me REQUEST r") == 1
    assert teams.admin("EXISTS own1 own2") == 0


def test_keepalive_needs_one_selector_for_command_and_key() -> None:
    teams = Teams("~own* +lock.keepalive (~other +lock.get)")
    teams.admin("LOCK.MACQUIRE 2 own other me TTL 90000")
    teams.user("LOCK.KEEPALIVE me TTL 1000")
    assert teams.admin("PTTL own") <= 1000 < teams.admin("PTTL other")


@IN_TRANSACTION
@pytest.mark.parametrize("command", ["FLUSHDB", "FLUSHALL"])
def test_flush_needs_write_access_to_all_keys(command: str, in_transaction: bool) -> None:
    teams = Teams("~own* %R~* +@all")
    teams.admin("SET other holder")
    assert str(teams.user(command, in_transaction=in_transaction)).startswith("NOPERM")
    assert teams.admin("EXISTS other") == 1
    teams.admin("ACL SETUSER u %W~*")
    assert teams.user(command) == b"OK"


@pytest.mark.parametrize("wait", ["LOCK.ACQUIRE {} me WAIT 9000", "BLPOP {}:list 9"])
def test_unblock_ends_only_waits_for_permitted_keys(wait: str) -> None:
    teams = Teams()
    teams.admin("MSET own holder other holder")
    _, own = teams.other_client(wait.format("own"))
    waiter, other = teams.other_client(wait.format("other"))
    assert teams.user(f"CLIENT UNBLOCK {own}") == 1
    assert str(teams.user(f"CLIENT UNBLOCK {other}")).startswith("NOPERM")
    assert waiter.take() == []


@pytest.mark.parametrize(
    "command", ["LOCK.ACQUIRE {}:new me ONCLOSE RELEASE", "LOCK.ACQUIRE {} me WAIT 9000"]
)
def test_kill_spares_connections_that_forbidden_keys_depend_on(command: str) -> None:
    teams = Teams()
    teams.admin("MSET own holder other holder")
    own, _ = teams.other_client(command.format("own"))
    other, _ = teams.other_client(command.format("other"))
    teams.user("CLIENT KILL USER default")
    assert (own.open, other.open) == (False, True)


def test_randomkey_returns_only_permitted_keys() -> None:
    teams = Teams()
    teams.admin("SET other 1")
    assert teams.user("RANDOMKEY") is None
    teams.admin("SET own 1")
    assert {teams.user("RANDOMKEY") for _ in range(20)} == {b"own"}


def test_user_with_empty_name_is_restricted_in_scripts() -> None:
    server = Teams().server
    client = server.connect()
    assert ask(server, client, b"ACL", b"SETUSER", b"", b"on", b"nopass", b"+@all") == [b"OK"]
    assert ask(server, client, b"AUTH", b"", b"x") == [b"OK"]
    [reply] = ask(server, client, b"EVAL", b"return redis.call('set', 'other', 1)", b"0")
    assert str(reply).startswith("NOPERM")


@pytest.mark.parametrize(
    "line",
    [
        "SORT own STORE other",
        "SORT own STORE own STORE other",
        "SORT own BY STORE STORE other",
        "SORT own LIMIT 0 1 store other",
        "SORT own BY other*",
        "SORT own GET other*",
        "SORT other STORE own",
        "SMOVE own other 1",
        "COPY own other DB 1",
        "COPY other own REPLACE",
        "MOVE other 1",
        "RENAMENX other own",
        "ZUNIONSTORE own 2 own other",
        "ZRANGESTORE other own 0 1",
        "LMPOP 2 own other LEFT",
    ],
)
def test_forbidden_key_in_any_position_is_rejected(line: str) -> None:
    teams = Teams()
    argv = [b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *line.encode().split()]
    [in_script] = ask(teams.server, teams.client, *argv)
    for reply in (teams.user(line), teams.user(line, in_transaction=True), in_script):
        assert "permissions" in str(reply)


@pytest.mark.parametrize(
    "line", ["LOCK.MACQUIRE 2 own other me", "LOCK.KEEPALIVE me VERSIONS 2 own 1 other 1"]
)
def test_lock_command_needs_permission_for_each_named_key(line: str) -> None:
    assert str(Teams().user(line)).startswith("NOPERM")
