"""Lets tests reach the index of a large hash slot with a few keys."""

import pytest

from resplock.state import store
from resplock.state.components import sorted_slots
from resplock.state.views import lock_list


def index_small_slots(patch: pytest.MonkeyPatch) -> None:
    """Index every slot of more than 10 keys, in blocks of at most 8.

    The compiled build inlines some of these constants. A test that depends on them needs `when_patched` in
    its name, which excludes it from the run on that build.
    """
    patch.setattr(sorted_slots, "LARGE_SLOT_THRESHOLD", 10)
    patch.setattr(sorted_slots, "SMALL_SLOT_MAX", 5)
    patch.setattr(store, "SMALL_SLOT_MAX", 5)
    patch.setattr(lock_list, "PLAIN_CURSOR_SLOT_MAX", 10)
    patch.setattr(sorted_slots, "BLOCK_MAX", 8)
