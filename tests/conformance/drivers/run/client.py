"""`resplock run`, with one process per job."""

import sys
from pathlib import Path

from tests.conformance.clients import Client, Feature

HAS = {
    Feature.TRY_LOCK,
    Feature.WAIT_LIMIT,
    Feature.SEMAPHORE,
    Feature.MINIMUM_HOLD_TIME,
    Feature.PROMPT_LOSS,
    Feature.LATE_REPLIES,
    Feature.UNCANCELABLE_RELEASE,
}


def build(directory: Path) -> Client:
    driver = Path(__file__).with_name("driver.py")
    return Client("run", [sys.executable, "-S", str(driver)], frozenset(Feature) - HAS)
