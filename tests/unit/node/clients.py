"""Clients and operators of the test nodes in `servers`: the requests that they send, and their results."""

from collections.abc import Sequence
from typing import Any

from resplock.node.admin_requests import AdminRequest
from resplock.operations import (
    AclSetUser,
    AcquireOptions,
    Busy,
    GetLock,
    LockInfo,
    Numbers,
    Operation,
    Result,
    User,
)
from tests.unit.node.servers import Caller, Server, Trio, acquire, name

WITHDRAWN = Busy("the user's ACL rules changed while the command was queued")


class Waiter(Caller):
    """A client that waits for a lock, or holds one with ONCLOSE."""

    serials = 0

    def __init__(self, server: Server, owner: str) -> None:
        super().__init__()
        Waiter.serials += 1
        self.server = server
        self.owner = owner
        self.id = server.node.client_id(Waiter.serials)

    def wait(self, key: str = "a", ttl_ms: int = 30_000, **more: Any) -> Waiter:
        request = more.pop("request", b"")
        options = AcquireOptions(**{"wait_ms": 5_000, "client": self.id, **more})
        operation = acquire(key, self.owner, ttl_ms, request=request, options=options)
        self.server.node.submit_waiting(self, operation)
        return self

    def leave(self) -> None:
        self.server.node.disconnect(self.id)

    @property
    def answer(self) -> Any:
        """The single reply since the last call, or None."""
        results = self.take()
        assert len(results) <= 1, results
        return results[0] if results else None


def execute(trio: Trio, server: str, *operations: Any) -> list[Any]:
    """Submit a client's commands to a server, settle the cluster, and return the results."""
    caller = Caller()
    trio[server].node.submit(caller, operations)
    trio.settle()
    return caller.take()


def holder_of(server: Server, key: str = "a") -> bytes | None:
    """Return the lock's owner in this server's state machine, or None if the lock is free."""
    info = server.peek(GetLock(name(key)))
    assert info is None or isinstance(info, LockInfo), info
    return info.owner if info else None


def submit(server: Server, *operations: Operation) -> Caller:
    """Submit a client's commands, and forward them."""
    caller = Caller()
    server.node.submit(caller, operations)
    server.turn()
    return caller


def result_types(caller: Caller) -> list[str]:
    """Take the caller's results, and return their type names."""
    return type_names(caller.take())


def change_acl(trio: Trio, *names: bytes, at: str = "n1") -> None:
    """Change the rules of these users, on all nodes."""
    caller, users = Caller(), trio[at].node.table.users
    changes = [
        AclSetUser(User(name), user.changed_at if (user := users.get(name)) else 0)
        for name in names
    ]
    trio[at].node.submit(caller, changes)
    trio.settle()
    trio.pass_time(100)
    results = caller.take()
    changed = [result.values[0] for result in results if isinstance(result, Numbers)]
    assert changed == [1] * len(names), results


def type_names(results: Sequence[Result]) -> list[str]:
    return [type(result).__name__ for result in results]


def request_admin(trio: Trio, at: str, admin_request: AdminRequest) -> list[object]:
    """Submit an operator's request to a server, and return the results after 200 ms."""
    operator = Caller()
    trio[at].node.submit_admin(operator, admin_request)
    trio.pass_time(200)
    return list(operator.take())
