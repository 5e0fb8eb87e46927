"""The scenarios that every client must pass. README.md lists them.

A scenario sleeps only to test that something does not happen, where no event marks the end of that time.
"""

from tests.clients.conformance.clients import Feature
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

_ON_0_5_0 = (
    "long_work",
    "wait_timeout",
    "cancel_while_waiting",
    "cancel_during_grant",
    "prompt_loss",
    "lost_replies",
    "try_lock",
    "semaphore_slots",
    "minimum_hold_time",
    "acl_user",
    "close",
    "thousand_waiters",
    "dead_waiter",
    "waiter_on_hung_node",
)
"""The scenarios that also run on a 0.5.0 server, which lacks ASYNCWAIT and LOCK.CANCEL with REQUEST."""


def _add_variant(name: str, release: str, *needs: Feature) -> None:
    original = SCENARIOS[name]
    variant = original._replace(
        name=f"{name}_on_{release.replace('.', '_')}",
        setup=original.setup._replace(release=release),
        needs=original.needs | {*needs},
    )
    SCENARIOS[variant.name] = variant


for _name in _ON_0_5_0:
    _add_variant(_name, "0.5.0", Feature.OLD_SERVERS)
_add_variant("move_to_leader", "0.9.0")
