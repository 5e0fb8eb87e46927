from collections.abc import AsyncIterator

import pytest

from resplock.console import sessions as module
from resplock.console.client import Credentials
from resplock.console.nodes import Nodes
from resplock.console.observer import Observer
from resplock.console.sessions import SessionStore, UserContext
from tests.unit.console.fakes import HERE, FakeClient, FakeCluster

ANN = Credentials("ann", "secret")


@pytest.fixture
def clients() -> list[FakeClient]:
    """The client of each user, in login order."""
    return []


@pytest.fixture
async def store(clients: list[FakeClient]) -> AsyncIterator[SessionStore]:
    cluster = FakeCluster({"ann": "secret", "bob": "other"})

    def make_user(credentials: Credentials | None) -> UserContext:
        clients.append(cluster.client(credentials))
        return UserContext(credentials, clients[-1], Observer(clients[-1], Nodes({HERE: {}})))

    made = SessionStore(make_user)
    yield made
    await made.close()


async def test_user_client_is_closed_with_last_session(
    store: SessionStore, clients: list[FakeClient]
) -> None:
    first, second = await store.log_in(ANN), await store.log_in(ANN)
    assert first.user is second.user
    await store.log_out(first)
    assert not clients[0].is_closed
    await store.log_out(second)
    assert clients[0].is_closed
    assert (await store.log_in(ANN)).user is not first.user


async def test_repeated_logout_leaves_later_login_to_be_closed(
    store: SessionStore, clients: list[FakeClient]
) -> None:
    ended = await store.log_in(ANN)
    await store.log_out(ended)
    later = await store.log_in(ANN)
    await store.log_out(ended)
    assert not clients[1].is_closed
    await store.log_out(later)
    assert clients[1].is_closed


async def test_session_limit_evicts_least_recently_used(
    store: SessionStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "SESSIONS_MAX", 2)
    sessions = [
        await store.log_in(credentials) for credentials in (ANN, Credentials("bob", "other"))
    ]
    assert await store.find(sessions[0].cookie)  # now the most recently used
    sessions.append(await store.log_in(ANN))
    found = [await store.find(session.cookie) for session in sessions]
    assert found == [sessions[0], None, sessions[2]]
