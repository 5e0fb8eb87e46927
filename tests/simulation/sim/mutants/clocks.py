"""Mutants of the cluster's Unix time, and of the measurement of outages."""

from resplock.node.clock import UnixClock
from resplock.node.leader import Leader
from resplock.node.node import Node
from resplock.state.store import Store
from resplock.state.table import LockTable
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with
from tests.simulation.sim.scenarios import LIBRARIES

_TESTS = "unit/node/test_clock.py"


@mutant_with(**LIBRARIES | {"faults": {"clock-jump": 500 * MS}})
def clock_jump_counts_as_outage(patch: Patch) -> None:
    """I8: deadlines that a script compares with TIME pass early."""
    edit_source(patch, UnixClock.with_outage, "max(now_ms + self._shift_ms - clock_ms, 0)", "2**62")


@detected_by(_TESTS, "test_script_time_follows_outage_but_not_new_leader_that_is_ahead")
def running_node_takes_outage_from_wall_clock(patch: Patch) -> None:
    """I8: a new leader whose clock is ahead ends the scripts' deadlines early."""
    edit_source(patch, UnixClock.with_outage, "if not self.term:", "if True:")


@detected_by("unit/state/redis/scripts/test_script_clock.py", "test_outage_counts_only_once")
def outage_counts_twice(patch: Patch) -> None:
    """I8: two leaders in a row add the same outage to the scripts' clock."""
    edit_source(patch, LockTable.set_unix_offset, "if is_uncounted", "if True")


@detected_by(_TESTS, "test_script_time_follows_outages")
def outage_counts_as_clock_jump(patch: Patch) -> None:
    """The scripts' clock lags behind the TIME command for 2,000 times as long as the outage."""
    edit_source(patch, Store.adjust_unix_time, "+ passed_ms", "")


@detected_by(_TESTS, "test_script_time_follows_outages")
def short_outages_are_not_logged(patch: Patch) -> None:
    """They add up, and a later leader takes them for a clock jump."""
    edit_source(patch, Leader._renew_unix_offset, "limits.UNIX_TIME_ERROR_MS", "1000")


@detected_by(_TESTS, "test_every_node_follows_wall_clock_of_leader")
def follower_ignores_unix_time_of_leader(patch: Patch) -> None:
    """A PXAT deadline that is computed from a follower's TIME may have passed already."""
    edit_source(patch, Node._on_heartbeat, "if message.unix_offset_ms:", "if False:")


@detected_by(_TESTS, "test_time_does_not_fall_back_until_outage_is_logged")
def new_leader_reports_outdated_unix_offset(patch: Patch) -> None:
    """TIME lags by the outage just when the clients come back."""
    real = Leader.on_elected

    def on_elected(self: Leader, now_ms: int) -> None:
        real(self, now_ms)
        self.core.unix_offset_ms = self.table.unix_offset_ms

    patch.setattr(Leader, "on_elected", on_elected)
