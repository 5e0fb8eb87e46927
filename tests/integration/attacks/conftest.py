"""Server fixtures for the hostile-input tests. Each is shared by a module."""

from collections.abc import Iterator

import pytest

from tests.integration.attacks.server import Server

PASSWORD = b"correct horse"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server that requires a password."""
    with Server(tmp_path_factory.mktemp("guarded"), password=PASSWORD) as server:
        yield server
