"""Raw histories, as gzipped JSON lines.

A history starts with no locks held. Its first line has the locks that were held `after` the last command, as
`{key: [owner, token]}` or null if they were not read, and the time `looked` by which they had been read. Each
other line has the fields of a `tests.framework.histories.history.Command`, except those that have their
default values.
"""

import gzip
import json
from dataclasses import fields
from math import inf
from pathlib import Path
from typing import Any

from tests.campaigns.safety.workloads import STRING_KINDS
from tests.framework.histories.history import Command, History, Hold
from tests.framework.histories.load import KINDS

_KINDS = (*KINDS, *STRING_KINDS)
_DEFAULTS = {"looked": inf} | {each.name: each.default for each in fields(Command)}


def save(history: History, path: Path) -> None:
    """Write a history, with its commands in the order in which they were sent."""
    assert not history.before
    after = {key: [hold.owner, hold.version] for key, hold in history.after.items()}
    commands = sorted(history.commands, key=lambda each: each.invoked)
    with gzip.open(path, "wt", compresslevel=3) as file:
        header = {"after": after if history.is_complete else None, "looked": history.looked}
        for record in [header, *map(vars, commands)]:
            kept = {
                name: value
                for name, value in record.items()
                if name in ("after", "reply") or value != _DEFAULTS[name]
            }
            file.write(json.dumps(kept) + "\n")


def load(path: Path) -> History:
    """Read a history, which may be uncompressed. Raises OSError, or ValueError if it is malformed."""
    with (gzip.open if path.suffix == ".gz" else open)(path, "rt", encoding="utf-8-sig") as file:
        history = None
        for number, line in enumerate(file, 1):
            if not line.strip():
                continue
            try:
                record = json.loads(line)
                if history is None:
                    after = {key: Hold(*hold) for key, hold in (record["after"] or {}).items()}
                    history = History({}, [], after, looked=record.get("looked", inf))
                    history.is_complete = record["after"] is not None
                else:
                    history.commands.append(_command(record))
            except (AttributeError, KeyError, TypeError, ValueError) as error:
                raise ValueError(f"line {number}: {type(error).__name__}: {error}") from None
    if history is None or not history.commands:
        raise ValueError("the history has no commands")
    return history


def _command(record: dict[str, Any]) -> Command:
    reply, queue = record["reply"] and tuple(record["reply"]), tuple(record.get("queue", ()))
    command = Command(**{**record, "reply": reply, "queue": queue})
    if command.kind not in _KINDS:
        raise ValueError(f"kind must be one of {', '.join(_KINDS)}, not {command.kind!r}")
    if command.returned < command.invoked:
        raise ValueError("the command returned before it was invoked")
    return command
