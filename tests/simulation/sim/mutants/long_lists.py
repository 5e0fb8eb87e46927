"""Mutants of lists that exceed the size limit of the other collection types."""

from collections.abc import Iterator

from resplock.state.components.collections import Collection
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, mutant_with

LONG_LISTS = {
    "servers": 3,
    "clients": 2,
    "operations_per_s": 4,
    "election_timeout_ms": 200,
    "snapshot_entries": 20,
    "redirects": False,
    "has_long_list": True,
    "has_small_list_parts": True,
    "faults": {"kill": 1500 * MS},
    "faulty": 12 * S,
}


@mutant_with(**LONG_LISTS)
def snapshot_reorders_parts_of_long_list(patch: Patch) -> None:
    """I27: a snapshot stores the first part of a long list last."""
    real = Collection.parts

    def parts(self: Collection) -> Iterator[list[bytes]]:
        first, *others = real(self)
        yield from (*others, first)

    patch.setattr(Collection, "parts", parts)
