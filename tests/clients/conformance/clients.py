"""The clients under test. Each has a directory in drivers/, whose client.py builds its driver."""

import importlib
import os
from collections.abc import Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

DRIVERS = Path(__file__).parent / "drivers"
NAMES = sorted(path.parent.name for path in DRIVERS.glob("*/client.py"))
assert NAMES, f"no drivers in {DRIVERS}"
REQUESTED = [
    name.strip() for name in os.environ.get("CONFORMANCE_CLIENTS", "").split(",") if name.strip()
]
"""The names, or paths to other drivers, in CONFORMANCE_CLIENTS."""
SELECTED = REQUESTED or NAMES


class Feature(Enum):
    """Something that a complete client offers, and that another client may lack."""

    TRY_LOCK = auto()
    WAIT_LIMIT = auto()
    """The client has its own wait limit. Without it, the driver cancels the job and reports `held`."""
    SHARED = auto()
    SEMAPHORE = auto()
    """Semaphores, with and without slots."""
    PRIORITY = auto()
    LOCK_DELAY = auto()
    MINIMUM_HOLD_TIME = auto()
    MAXIMUM_HOLD_TIME = auto()
    METADATA = auto()
    ERROR_DETAILS = auto()
    """Errors distinguish `rejected` from `unavailable`, and carry the holder, the cause or the code."""
    PROMPT_LOSS = auto()
    """A broken lock is reported before its next renewal."""
    LATE_REPLIES = auto()
    """A reply that arrives after the client has tried another connection is still used."""
    LOSS_CHECK = auto()
    """The `check` request."""
    MANY_LOCKS = auto()
    """A lock needs no process or connection of its own. Includes the `cycles` and `stats` requests."""
    SHARED_CONNECTION = auto()
    """Concurrent uncontended locks share a few connections, rather than drawing on a pool."""
    CLIENT_NAME = auto()
    """Connections have a name by default."""
    CLOSE = auto()
    """The `close` request, and `unscoped` jobs."""
    UNCANCELABLE_RELEASE = auto()
    """A cancellation does not abort the release. Without this feature, the lock may expire instead."""
    NAME_WITH_MANY_ADDRESSES = auto()
    """Each address of a host name counts as a node. Includes the `hosts` setting."""
    CREDENTIALS_CALLBACK = auto()
    """The `credentials_file` setting."""
    DIAGNOSTICS = auto()
    """The client logs failovers and failed renewals, and explains a missing `rediss://`."""
    PREFER_LEADER = auto()
    """The `prefer_leader` setting."""
    EXTEND = auto()
    """The `extend` request."""
    MULTI_LOCK = auto()
    """Several keys in one atomic acquire. Only the fault matrix uses it."""
    STOP_AT_RELEASE = auto()
    """The release asks work that is still running to stop. Only the fault matrix uses it."""


class Client(NamedTuple):
    name: str
    command: Sequence[str]
    """The command that starts the driver, without the driver's argument."""
    lacks: frozenset[Feature] = frozenset(
        {Feature.EXTEND, Feature.MULTI_LOCK, Feature.STOP_AT_RELEASE}
    )
    """By default, the features that are optional even for a complete client."""
    delay_ms: int = 0
    """How long the client promises to keep other owners out after a loss, without being asked."""


def build(name: str, directory: Path) -> Client:
    """Build a client's driver in an empty directory. Raises CannotFetch if its toolchain is missing."""
    return importlib.import_module(f"tests.clients.conformance.drivers.{name}.client").build(
        directory
    )
