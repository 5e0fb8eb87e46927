"""Check that waiters are granted a lock in order, which the models of the linearizability checkers ignore.

If a GET reports a queue, the fencing tokens of those waiters increase from front to back, and a request that
is sent after the GET has returned gets a higher token than all of them. This assumes equal priorities, and
applies to owners with a single acquire, after `retries.merge`.
"""

from bisect import bisect_right
from collections import Counter
from itertools import accumulate, pairwise

from resplock.limits import WAITER_GRACE_MS
from tests.framework.histories.history import Command, Violation


def check(commands: list[Command]) -> None:
    """Raise Violation if a waiter for one key was overtaken."""
    acquires = Counter(each.owner for each in commands if each.kind == "ACQUIRE")
    grants = [each for each in commands if each.granted_version() and acquires[each.owner] == 1]
    grants.sort(key=lambda each: each.invoked)
    # A request that took longer may have lost its position while it was disconnected.
    waiters = {
        each.owner: each for each in grants if each.returned - each.invoked < WAITER_GRACE_MS / 1000
    }
    granted_first = list(
        accumulate(reversed(grants), lambda *pair: min(pair, key=Command.granted_version))
    )[::-1]
    """For each grant, the one with the lowest token among it and those that were requested later."""
    for read in commands:
        if not read.queue:
            continue
        later = bisect_right(grants, read.returned, key=lambda each: each.invoked)
        order = [waiters[owner] for owner in read.queue if owner in waiters]
        for ahead, behind in pairwise(order + granted_first[later : later + 1]):
            if ahead.granted_version() > behind.granted_version():
                raise Violation(
                    f"{behind.owner} was granted {read.key} before {ahead.owner}, which was "
                    f"ahead of it in the queue at {read.returned:.3f} s"
                )
