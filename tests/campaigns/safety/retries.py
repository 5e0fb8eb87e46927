"""Merge the copies of each REQUEST into one acquire, which a checker then lets take effect only once.

The merged acquire lasts from the first copy that may have been executed to the first result. A later result
must agree with the first, and shows whether the grant is still held.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from tests.framework.histories.history import Command, Violation


def merge(commands: list[Command]) -> list[Command]:
    """Return the commands without retries. Raises Violation if a request has two different results."""
    requests: dict[tuple[str, str], list[Command]] = defaultdict(list)
    for each in sorted(commands, key=lambda each: each.invoked):
        if each.request and not each.is_rejected:
            requests[each.owner, each.request].append(each)
    merged = [each for copies in requests.values() for each in _merge_copies(copies)]
    return [each for each in commands if not each.request] + merged


def _merge_copies(copies: list[Command]) -> Iterator[Command]:
    answered = sorted((each for each in copies if not each.is_unknown), key=lambda it: it.returned)
    if not answered:
        yield copies[0]
        return
    first = answered[0]
    yield replace(first, invoked=copies[0].invoked, reply=_original_reply(first))
    for each in answered:
        if _original_reply(each) != _original_reply(first):
            raise Violation(
                f"REQUEST {each.request} of {each.owner} got {first.reply} at "
                f"{first.returned:.3f} s, and {each.reply} at {each.returned:.3f} s"
            )
        match each.reply:
            case ("lost", version):
                yield replace(each, kind="KEEP", version=version, reply=("lost",))
            case ("granted", version) if each is not first:
                yield replace(each, kind="KEEP", version=version, reply=("kept",))


def _original_reply(copy: Command) -> tuple[object, ...]:
    return ("granted", copy.reply[1]) if copy.reply[0] == "lost" else copy.reply
