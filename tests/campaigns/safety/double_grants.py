"""Find exclusive locks that were granted twice.

This needs no search, so it also decides histories on which the linearizability checkers give up. And where
they only report that no valid order exists, it finds a case that is easy to verify by reading the history.
"""

from collections.abc import Iterator
from itertools import pairwise

from tests.campaigns.safety.results import DoubleGrant, Grant
from tests.framework.histories.history import Command, History, by_key
from tests.simulation.sim.checkers.linearizable import EXPIRY_TOLERANCE_US


def find(history: History) -> list[DoubleGrant]:
    """Return the consecutive grants of a lock to two owners whose holds certainly overlapped, by time."""
    found = [each for part in by_key(history) for each in _find_for_key(part.commands)]
    return sorted(found, key=lambda each: each.second.replied_s)


def _find_for_key(commands: list[Command]) -> Iterator[DoubleGrant]:
    grants = [each for each in commands if each.granted_version() and each.is_exclusive]
    grants.sort(key=lambda each: each.returned)
    ends = [
        each
        for each in commands
        if each.kind in ("RELEASE", "BREAK", "DELETE")
        and (each.is_unknown or each.reply[0] in ("released", "broken", "deleted"))
    ]
    # A renewal can shorten a hold, so assume the shortest TTL that any command gave.
    ttls_s = [each.ttl for each in commands if each.kind in ("ACQUIRE", "RENEW", "EXTEND")]
    ttl_s = min(ttls_s, default=0.0)
    for first, second in pairwise(grants):
        start = min(first.invoked, second.invoked)
        if first.owner == second.owner:
            continue
        if second.returned >= start + ttl_s - EXPIRY_TOLERANCE_US / 1e6:
            continue
        # If the two commands were concurrent, either may have taken effect first.
        holders = {first.owner} if first.returned < second.invoked else {first.owner, second.owner}
        if not any(
            (end.kind == "BREAK" or end.owner in holders)
            and end.invoked <= second.returned
            and (end.is_unknown or end.returned >= start)
            for end in ends
        ):
            yield DoubleGrant(first.key, ttl_s, _grant(first), _grant(second))


def _grant(command: Command) -> Grant:
    return Grant(command.owner, command.granted_version(), command.invoked, command.returned)
