"""`resplock run`, with one process per job."""

import sys
from collections.abc import Sequence
from pathlib import Path

from tests.clients.conformance.clients import Client, Feature

HAS = {
    Feature.TRY_LOCK,
    Feature.WAIT_LIMIT,
    Feature.SEMAPHORE,
    Feature.MINIMUM_HOLD_TIME,
    Feature.PROMPT_LOSS,
    Feature.LATE_REPLIES,
    Feature.NAME_WITH_MANY_ADDRESSES,
    Feature.DIAGNOSTICS,
    Feature.UNCANCELABLE_RELEASE,
}


GRACE_MS = 5000
"""The default of --grace."""


def build(directory: Path, through: Sequence[str] = ()) -> Client:
    """`through` is a prefix for the command line of each job."""
    driver = Path(__file__).with_name("driver.py")
    return Client(
        "run", [sys.executable, "-S", str(driver), *through], frozenset(Feature) - HAS, GRACE_MS
    )
