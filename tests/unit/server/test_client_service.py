"""The users that a node enforces when it opens its client ports."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from resplock.server.client_service import ClientService
from resplock.server.disk.small_files import USERS
from tests.unit.server.fakes import FakeServer, call


async def test_users_replayed_before_open_are_enforced_before_ports_open(tmp_path: Path) -> None:
    server = FakeServer()
    service = ClientService(server.context, tmp_path, pytest.fail)
    server.engine.on_users_changed = service.on_users_changed
    assert call(server, server.connect(), "ACL SETUSER default resetpass >secret") == b"OK"
    assert USERS.read(tmp_path) is None, "a replay must not overwrite the marker"

    async def open_ports(_: object) -> None:
        assert not server.clients.auth.allows_anonymous
        assert b"default" in USERS.read(tmp_path)

    ports = mock.AsyncMock(**{"open.side_effect": open_ports})
    await service.open(ports, asyncio.Event())
    ports.open.assert_awaited_once()
