"""Mutants whose replies misreport a hold: see `tests.simulation.sim.mutants`.

Each gives the reference model the same bug, so that only the checks in `reply_checks` can catch it.
"""

from resplock.node import Node
from resplock.state import store
from resplock.state.store import Store
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, edit_source, mutant_with
from tests.simulation.sim.scenarios import BUSY, QUEUES
from tests.unit.state.model import Model

SMALL = QUEUES | {
    "keys": 1,
    "several": 0.0,
    "faulty": 6 * S,
    "healed": 5 * S,
}
"""A short run in which all clients use one lock."""


@mutant_with(
    **SMALL
    | {
        "keys": 6,
        "clients": 24,
        "operations_per_s": 120,
        "kinds": ("exclusive",),
        "requests": 1.0,
        "disturbs": 1.0,
        "delays": 0.0,
        "waiter_grace_ms": 400,
    }
)
def unclaimed_grant_reports_full_ttl(patch: Patch) -> None:
    """I23: the lock goes to the next waiter while its owner believes that it has time left."""
    patch.setattr(Store, "expiry_ms", lambda self, hold: hold.deadline_ms)
    patch.setattr(Model, "expiry", lambda self, hold: hold.deadline)


@mutant_with(**SMALL | {"kinds": ("shared",), "clients": 3, "waits": 0.0, "at_least": 0.6})
def release_of_lost_hold_succeeds(patch: Patch) -> None:
    """I24: the release is mistaken for a repeated release of the owner's earlier hold."""
    patch.setattr(store, "without_repeatable_release", lambda lock, owner: lock)
    patch.setattr(Model, "supersede", lambda self, name, owner: None)


@mutant_with(
    **BUSY
    | {"congested_messages": 1, "delay": 20 * MS, "redirects": False, "faults": {}, "faulty": 5 * S}
)
def congested_link_drops_queries_silently(patch: Patch) -> None:
    """H1: a peer's withdrawn queries get the replies to its later ones."""
    edit_source(patch, Node.link_congested, "link.reject_outdated_reads(acl_index=0)", "pass")
