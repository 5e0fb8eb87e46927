"""Label what happens in the log, for the coverage of a campaign. See `tests.simulation.sim.outcomes`."""

from collections.abc import Iterator

from resplock.operations import Eval, Exec, ItemOffered, Release, ScriptReply
from tests.simulation.sim.checkers.elements import script_reply
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.workloads.library_scripts import NAMES, is_success


class EntryLabels:
    """Labels the entries of one log, in order."""

    def __init__(self) -> None:
        self._releases: set[tuple[bytes, bytes]] = set()

    def of(self, entry: AppliedEntry) -> Iterator[str]:
        """Yield the labels of an entry's operations, results, wait outcomes and events."""
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            yield type(operation).__name__
            yield type(outcome).__name__
            match operation, outcome:
                case Exec(steps=steps), _:
                    yield from (type(step).__name__ for step in steps)
                case Release(owner=owner, request=request), _ if request:
                    if (owner, request) in self._releases:
                        yield "repeated releases"
                    self._releases.add((owner, request))
                case Eval(script=script), ScriptReply() if script in NAMES:
                    verb = "succeeds" if is_success(script, script_reply(outcome)) else "fails"
                    yield f"{NAMES[script]} {verb}"
        for ended in entry.ended:
            if isinstance(ended, ItemOffered):
                yield "ItemOffered"
                continue
            reason = getattr(ended.outcome, "reason", "")
            yield f"ended: {reason or type(ended.outcome).__name__}"
        for event in entry.events:
            reason = event.reason.decode() if event.kind in ("released", "deleted") else ""
            yield f"{event.kind} {reason}".rstrip()
