"""resplock.AsyncLock."""

import sys
from pathlib import Path

from tests.clients.conformance.clients import Client
from tests.clients.conformance.drivers.python.client import LACKS


def build(directory: Path) -> Client:
    return Client(
        "asyncio", [sys.executable, "-m", "tests.clients.conformance.drivers.asyncio.driver"], LACKS
    )
