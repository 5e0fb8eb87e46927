"""The scenarios that every client must pass. README.md lists them.

A scenario sleeps only to test that something does not happen, where no event marks the end of that time.
"""

from tests.clients.conformance.scenarios import (  # noqa: F401 - each module registers its scenarios
    access,
    addresses,
    cancellation,
    diagnostics,
    failover,
    leader,
    load,
    loss,
    max_hold,
    options,
    outages,
    resources,
    slow_links,
    waiting,
)
from tests.clients.conformance.scenarios.steps import SCENARIOS

__all__ = ["SCENARIOS"]
