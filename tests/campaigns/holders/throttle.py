"""Limit the CPU time of nodes with SIGSTOP, as a container's CPU quota would. Needs Linux.

The quota counts the CPU time that a node has used, so other work on the machine does not reduce it further.
"""

import ctypes
import time
from collections.abc import Sequence

from tests.framework.cluster import ClusterNode

_PERIOD_S = 0.1
"""The default period of a cgroup's quota."""
_POLL_INTERVAL_S = 0.005


def cpu_s(node: ClusterNode) -> float:
    """Return the CPU time of all threads of a node."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(node.pid, ctypes.byref(clock)):
        raise OSError(error, f"cannot read the CPU time of {node.id}")
    return time.clock_gettime(clock.value)


def throttle(nodes: Sequence[ClusterNode], share: float, seconds: float) -> dict[str, float]:
    """Give each node at most this share of a core for a time. Return the share that each one used."""
    start_s = now_s = time.monotonic()
    before = {node: cpu_s(node) for node in nodes}
    allowed = dict(before)
    try:
        while now_s < start_s + seconds:
            time.sleep(_POLL_INTERVAL_S)
            previous_s, now_s = now_s, time.monotonic()
            for node in nodes:
                used_s = cpu_s(node)
                # A node can save up only one period's quota.
                earned_s = allowed[node] + share * (now_s - previous_s)
                allowed[node] = min(earned_s, used_s + share * _PERIOD_S)
                if used_s > allowed[node] and not node.paused:
                    node.pause()
                elif used_s <= allowed[node] and node.paused:
                    node.resume()
        return {node.id: (cpu_s(node) - before[node]) / (now_s - start_s) for node in nodes}
    finally:
        for node in nodes:
            if node.paused:
                node.resume()
