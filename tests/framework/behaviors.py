"""The replies and errors that the command declarations document."""

from collections.abc import Iterator
from typing import NamedTuple

from resplock.resp.commands import COMMANDS


class DocumentedBehavior(NamedTuple):
    """A documented behavior that tests must cover. `kind` is "command", "reply" or "error"."""

    command: str
    kind: str
    name: str


def documented_behaviors() -> Iterator[DocumentedBehavior]:
    """Yield a `DocumentedBehavior` for each callable command, and for each of its declared replies and error
    codes.

    A test compares these with the replies that it observes, to verify that every one of them can occur.
    """
    for top in COMMANDS.values():
        for command in top.walk():
            if command.subcommands and not command.bare:
                continue
            yield DocumentedBehavior(command.name, "command", command.name)
            for reply in command.replies:
                yield DocumentedBehavior(command.name, "reply", reply.name)
            for code in command.all_errors:
                yield DocumentedBehavior(command.name, "error", code)
