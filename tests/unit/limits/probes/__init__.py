"""A probe for each limit, which uses exactly `n` of it and returns whether all of it fit.

If a limit only splits or defers work, its probe also asserts that the rest of the work is not lost.
"""

from tests.unit.limits.probes import (  # noqa: F401 - each module registers its probes
    clients,
    commands,
    containers,
    disk,
    history,
    journal,
    node,
    peers,
    process,
    state,
)
from tests.unit.limits.probes.harness import PROBES

__all__ = ["PROBES"]
