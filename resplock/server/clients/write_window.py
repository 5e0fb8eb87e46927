"""Limits the pipelined writes that all of a node's clients have in flight together.

I/O layer, but does no I/O. `Connection` limits each client's pipeline, but 100 full pipelines would overflow
the node's queues, and a renewal would wait behind all of them. So *bulk* input, which is anything but two
short commands, runs only while the window has room. Otherwise it stays unparsed, its connections take turns
in FIFO order, and TCP slows their clients down. Other input neither waits nor counts.

A write leaves the window when the node has resolved it, whatever has become of its connection. A command that
blocks is resolved once it is queued, so waiters cannot fill the window. Writes that peers forward to a leader
count only on those peers, so every node's clients get a share.

What a write costs depends on its command and on the nodes' CPU time, so no fixed size bounds the delay. The
window therefore has room for as many writes as have left it within the last *period*: one election timeout,
plus four syncs. By Little's law, a write then stays for about that long. A write that stayed for longer
counts only in part, because a whole window can leave in one burst, however slowly it was applied. The period
is at least five times a write's round trips (see docs/multi-site.md), so distance does not keep the window
small.

On slow disks, the window has further room; see `Pacing.write_window_room`.

Invariant: while a connection waits, the node has unresolved commands, or `_admit` is scheduled.
"""

from collections import deque
from collections.abc import Callable, Sized
from time import monotonic
from typing import Final, final

from resplock import limits
from resplock.node import Node
from resplock.server.clients.turn_budget import TurnBudget

_QUANTUM_MIN: Final = 16
"""With fewer commands at a time, the system calls for their replies would dominate."""
_SIZE_MIN: Final = 128
"""The room that the window has in addition, so that it can start and grow."""


@final
class WriteWindow:
    """The bulk writes in flight on one node, and the connections that wait for room."""

    def __init__(self, node: Node, turn_budget: TurnBudget, connections: Sized) -> None:
        self._node = node
        self._turn_budget = turn_budget
        self._connections = connections
        self._charges: deque[tuple[int, int, float]] = deque()
        """(`Node.next_sequence` after the writes, their cost, when they entered), oldest first."""
        self._used = 0
        self._departures: deque[tuple[float, int]] = deque()
        """(when writes left the window, the part of their cost that counts), oldest first."""
        self._departed = 0
        """Their total cost."""
        self._headroom = 1
        """How many times the latest departure's stay fits into the period, but at least once."""
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._is_admitting = False
        """Whether the running connection has just left the queue, and may pass the others once."""

    @property
    def _size(self) -> int:
        size = _SIZE_MIN + self._departed + self._node.pacing.write_window_room
        return min(size, limits.WRITE_WINDOW_COMMANDS)

    @property
    def quantum(self) -> int:
        """The number of commands that a connection may parse at a time."""
        # While the window grows, share the size that it is heading for. A pipeline that is split stays split,
        # because its client refills each part separately, and that costs about 20% of the throughput.
        size = self._size
        round_size = min(size * self._headroom, limits.WRITE_WINDOW_COMMANDS)
        fair_share = min(round_size // (len(self._waiting) + 1), size)
        memory_share = limits.PARSED_COMMANDS_MAX // max(len(self._connections), 1)
        return max(min(fair_share, memory_share), _QUANTUM_MIN)

    def try_enter(self) -> bool:
        """Return whether bulk input may run now. It may overfill the window, so that any command fits."""
        if self._is_admitting:
            self._is_admitting = False
            return True
        return not self._waiting and self._has_room()

    def charge(self, first_sequence: int, size_bytes: int) -> None:
        """Count the writes, if any, that bulk input has submitted since `Node.next_sequence` was read."""
        end = self._node.next_sequence
        if end > first_sequence:
            cost = max(end - first_sequence, size_bytes // limits.WRITE_WINDOW_BYTES_PER_COMMAND)
            self._charges.append((end, cost, monotonic()))
            self._used += cost

    def wait(self, resume: Callable[[], None]) -> None:
        """Call `resume` once there is room, after the connections that already wait."""
        self._waiting.append(resume)

    def poll(self) -> None:
        """Schedule the waiting connections if there is room. Call this after each turn of the engine."""
        # Also without waiting connections, so that the writes leave the window when they are resolved.
        has_room = self._has_room() if self._charges else True
        if has_room and self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            self._turn_budget.defer(self._admit)

    def _has_room(self) -> bool:
        node, charges, now_s = self._node, self._charges, monotonic()
        period_s = node.pacing.write_window_period_ms / 1000
        # Redirected commands give their sequence numbers back, so `resolved` may never reach a charge.
        is_idle = node.resolved == node.next_sequence
        while charges and (is_idle or charges[0][0] <= node.resolved):
            _, cost, entered_s = charges.popleft()
            self._used -= cost
            stay_s = now_s - entered_s
            counted = cost if stay_s <= period_s else int(cost * period_s / stay_s)
            self._headroom = max(int(period_s / max(stay_s, 0.001)), 1)
            self._departures.append((now_s, counted))
            self._departed += counted
        assert charges or not self._used, "the window has leaked"
        self._forget_departures(before_s=now_s - period_s)
        return self._used < self._size

    def _forget_departures(self, before_s: float) -> None:
        """Drop the old departures, and those without which the window still has its full size."""
        departures = self._departures
        while departures and (
            departures[0][0] < before_s
            or self._departed - departures[0][1] >= limits.WRITE_WINDOW_COMMANDS
        ):
            self._departed -= departures.popleft()[1]

    def _admit(self) -> None:
        deadline_s = monotonic() + limits.CLIENTS_MS_PER_TURN / 1000
        try:
            while self._waiting and self._has_room():
                self._is_admitting = True
                self._waiting.popleft()()
                if monotonic() >= deadline_s:
                    break
        finally:
            self._is_admitting = self._is_scheduled = False
            self.poll()
