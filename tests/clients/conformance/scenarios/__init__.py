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

for _name in _ON_0_5_0:
    _setup = SCENARIOS[_name].setup._replace(release="0.5.0")
    _needs = SCENARIOS[_name].needs | {Feature.OLD_SERVERS}
    _variant = SCENARIOS[_name]._replace(name=f"{_name}_on_0_5_0", setup=_setup, needs=_needs)
    SCENARIOS[_variant.name] = _variant
