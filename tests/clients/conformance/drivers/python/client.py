"""resplock.Lock, with threads."""

import sys
from pathlib import Path

from tests.clients.conformance.clients import Client, Feature

LACKS = frozenset(
    {
        Feature.SHARED_CONNECTION,
        Feature.CLIENT_NAME,
        Feature.CLOSE,
        Feature.UNCANCELABLE_RELEASE,
        Feature.STOP_AT_RELEASE,
    }
)
"""The application creates, names and closes the redis-py client, which has a pool of connections."""


def build(directory: Path) -> Client:
    return Client(
        "python", [sys.executable, "-m", "tests.clients.conformance.drivers.python.driver"], LACKS
    )
