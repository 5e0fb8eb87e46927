"""Cross-check a history with porcupine, a third-party linearizability checker written in Go.

porcupine.go reimplements the lock model. Like `history.is_linearizable`, it checks each key separately,
including expirations. Only `history.check` verifies that fencing tokens increase across keys.
"""

import fcntl
import json
import subprocess
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from math import inf
from pathlib import Path
from typing import Any

from tests.framework.fetching import CACHE, build, fetch
from tests.framework.histories.history import (
    Command,
    History,
    KeyHistory,
    Undecided,
    Violation,
    by_key,
)
from tests.framework.origins import Go

SOURCE = Path(__file__).with_suffix(".go")
PORCUPINE = Go(("github.com/anishathalye/porcupine@v1.3.1",))
TIMEOUT_S = 20.0
"""How long porcupine may take for one key."""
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


def check_keys(
    parts: Iterable[KeyHistory], looked: float, timeout_s: float = TIMEOUT_S
) -> dict[str, str]:
    """Return porcupine's verdict on each key: `Ok`, `Illegal`, or `Unknown` if it ran out of time."""
    keys = json.dumps([_encode_key(part, looked) for part in parts])
    done = subprocess.run(
        [program(), f"{timeout_s:f}s"], input=keys, capture_output=True, text=True
    )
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
    """Encode one key's history for porcupine.go."""
    places: dict[int, int] = defaultdict(int)
    commands = []
    for command in sorted(part.commands, key=lambda each: (each.connection, each.number)):
        if not command.is_relevant:
            continue
        if command.reply == ("unknown",):
            commands.append(_command(command, -1))
        else:
            commands.append(_command(command, places[command.connection]))
            places[command.connection] += 1
    holds, highest = [], part.last
    if part.before:
        owner, version, until = part.before
        holds = [{"owner": owner, "version": version, "until": _ns(until), "count": 1}]
        highest = max(highest, version)
    return {
        "key": part.key,
        "before": {"holds": holds, "highest": highest},
        "clients": max(places, default=0) + 1,
        "commands": [*commands, _final_read(part, looked)],
    }


def _final_read(part: KeyHistory, looked: float) -> dict[str, Any]:
    """Encode the final state as a read that follows all answered commands. It may lack a reply."""
    begin = max((each.returned for each in part.commands if each.returned < inf), default=0.0)
    reply = ("info", part.after.owner, part.after.version) if part.after else ("nil",)
    read = Command(0, 0, "GET", "", "", begin, 0, looked, reply if part.is_complete else None)
    look = _command(read, -1)
    invoked = look["invoked"] + 1
    return {**look, "invoked": invoked, "returned": max(look["returned"], invoked), "last": True}


def _command(command: Command, place: int) -> dict[str, Any]:
    names = "kind", "owner", "version", "shared", "limit", "permits", "reentrant"
    return {
        **{name: getattr(command, name) for name in names},
        "client": command.connection,
        "place": place,
        "ttl": _ns(command.ttl),
        "invoked": _ns(command.invoked),
        "returned": _LAST_NS if command.is_unknown else min(_ns(command.returned), _LAST_NS),
        "reply": {} if command.is_unknown else _reply(command),
    }


def _reply(command: Command) -> dict[str, Any]:
    status, *rest = command.reply
    return {
        "status": "held" if status == "timedout" else status,
        "holders": [{"owner": owner, "version": token} for owner, token in command.named_holders()],
        "left": rest[0] if status == "released" and rest else None,
    }


def _ns(seconds: float) -> int:
    return _INFINITE_NS if seconds == inf else round(seconds * 1e9)
