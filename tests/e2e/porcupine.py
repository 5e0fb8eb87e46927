"""Cross-check a history with porcupine, a third-party linearizability checker written in Go.

porcupine.go reimplements the lock model. Like `history.is_linearizable`, it checks each key separately,
including expirations. Only `history.check` verifies that fencing tokens increase across keys.
"""

from __future__ import annotations

import fcntl
import json
import subprocess
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from math import inf
from pathlib import Path
from typing import Any

from tests.compat.fetching import CACHE, build, fetch
from tests.compat.suite import Go
from tests.e2e.history import Command, History, Hold, KeyHistory, Undecided, Violation, by_key

SOURCE = Path(__file__).with_suffix(".go")
PORCUPINE = Go(("github.com/anishathalye/porcupine@v1.3.1",))
_INFINITE_NS = 2**62
_LAST_NS = 2**61
"""The return time of an unanswered call: after all other calls, but before the end of a hold without a
TTL."""


def check(history: History) -> None:
    """Raise Violation unless every key is linearizable. Raises CannotFetch if porcupine is unavailable."""
    verdicts = check_keys(by_key(history), history.looked)
    if wrong := sorted(key for key, verdict in verdicts.items() if verdict == "Illegal"):
        raise Violation(f"porcupine finds no order for {', '.join(wrong)}")
    if open_ := sorted(key for key, verdict in verdicts.items() if verdict != "Ok"):
        raise Undecided(f"porcupine gave up on {', '.join(open_)}")


def check_keys(parts: Iterable[KeyHistory], looked: float) -> dict[str, str]:
    """Return porcupine's verdict on each key: `Ok`, `Illegal`, or `Unknown` if it ran out of time."""
    keys = json.dumps([_encode_key(part, looked) for part in parts])
    done = subprocess.run([program()], input=keys, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@cache
def program() -> Path:
    """Return the checker's binary, which is built once for all processes. Raises CannotFetch."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "porcupine.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        place = fetch(PORCUPINE).source
        target = place / "porcupine"
        build(target, [SOURCE], ["go", "build", "-o", str(target)], place)
    return target


def _encode_key(part: KeyHistory, looked: float) -> dict[str, Any]:
    """Encode one key's history for porcupine.go, omitting rejected commands."""
    hold = part.before or Hold("", 0)
    places: dict[int, int] = defaultdict(int)
    commands = []
    for command in sorted(part.commands, key=lambda each: (each.connection, each.number)):
        if command.reply == ("unknown",):
            commands.append(_command(command, -1))
        elif command.reply is None or command.reply[0] != "refused":
            commands.append(_command(command, places[command.connection]))
            places[command.connection] += 1
    return {
        "key": part.key,
        "before": {
            "owner": hold.owner,
            "version": hold.version,
            "until": _ns(hold.until),
            "highest": max(part.last, hold.version),
        },
        "clients": max(places, default=0) + 1,
        "commands": [*commands, _final_read(part, looked)],
    }


def _final_read(part: KeyHistory, looked: float) -> dict[str, Any]:
    """Encode the final state as a read that follows all answered commands."""
    begin = max((each.returned for each in part.commands if each.returned < inf), default=0.0)
    reply = ("info", part.after.owner, part.after.version) if part.after else ("nil",)
    look = _command(Command(0, 0, "GET", "", "", begin, 0, looked, reply), -1)
    invoked = look["invoked"] + 1
    return {**look, "invoked": invoked, "returned": max(look["returned"], invoked), "last": True}


def _command(command: Command, place: int) -> dict[str, Any]:
    return {
        "kind": command.kind,
        "owner": command.owner,
        "version": command.version,
        "client": command.connection,
        "place": place,
        "ttl": _ns(command.ttl),
        "invoked": _ns(command.invoked),
        "returned": min(_ns(command.returned), _LAST_NS),
        "reply": _reply(command.reply),
    }


def _reply(reply: tuple[Any, ...] | None) -> dict[str, Any]:
    """Encode a reply's kind, owner and fencing token."""
    if reply in (None, ("unknown",)):
        return {}
    says, *rest = reply
    named = {"owner" if isinstance(each, str) else "version": each for each in rest}
    return {"says": says, **named}


def _ns(seconds: float) -> int:
    return _INFINITE_NS if seconds == inf else round(seconds * 1e9)
