"""Record the commands of a real library's lock cycle, with MONITOR on a private Redis.

A library runs twice. The arguments that differ between the runs are its owners, request IDs and timestamps,
and become the placeholders of `replay`. Recordings are cached in build/width; delete one to record it again.
"""

import itertools
import re
import sys
import time

import msgspec

from bench.clients.client import Client
from bench.output.terminal import progress
from bench.systems.servers import ROOT, BenchError, Redis, data_parent, output_of
from bench.width.replay import ID, ID_LENGTH, NOW

CACHE = ROOT / "build" / "width"
KEY = "recorded-key"
"""The lock's name in a recording."""
_END = "end-of-recording"
_QUOTED = re.compile(rb'"((?:[^"\\]|\\.)*)"')


class Recording(msgspec.Struct):
    """One cycle of a library."""

    version: str
    scripts: list[str]
    """The scripts that the server must have for the cycle's EVALSHA commands."""
    commands: list[list[str]]


def recording_of(library: str, kind: str) -> Recording:
    """Return a cycle of one of tests.clients.compat.cycles' libraries. Raises BenchError."""
    path = CACHE / f"{library.replace('/', '-')}-{kind}.json"
    if not path.exists():
        progress(f"recording {library} ({kind})")
        first, second = _record(library, kind), _record(library, kind)
        first.commands = generalize(first.commands, second.commands, time.time() * 1000)
        CACHE.mkdir(parents=True, exist_ok=True)
        path.write_bytes(msgspec.json.encode(first))
    return msgspec.json.decode(path.read_bytes(), type=Recording)


def _record(library: str, kind: str) -> Recording:
    with Redis(data_parent()) as redis, Client(redis.connect()) as monitor:
        monitor.call("MONITOR")
        # The installers are part of `tests`, which a benchmark must not import. The first of the two cycles
        # loads the scripts.
        program = [sys.executable, "-m", "tests.clients.compat.cycles"]
        version = output_of([*program, library, kind, str(redis.port), "warm-up", KEY])
        with Client(redis.connect()) as client:
            client.call("ECHO", _END)
        commands = [
            [word.decode("unicode_escape") for word in _QUOTED.findall(line)]
            for line in iter(lambda: _next_line(monitor), None)
            if not line.partition(b"]")[0].endswith(b" lua")
        ]
    scripts = [each[1] for each in commands if each[0].upper() == "EVAL"]
    scripts += [each[2] for each in commands if " ".join(each[:2]).upper() == "SCRIPT LOAD"]
    cycle = [each for each in commands if any(KEY in word for word in each)]
    return Recording(version, sorted(set(scripts)), cycle)


def _next_line(monitor: Client) -> bytes | None:
    line: bytes = monitor.read()
    return None if _END.encode() in line else line


def generalize(first: list[list[str]], second: list[list[str]], now_ms: float) -> list[list[str]]:
    """Replace what differs between two recordings with placeholders of the same length."""
    if not first or [len(each) for each in first] != [len(each) for each in second]:
        raise BenchError("the library did not send the same commands twice")
    return [
        [_generalize_word(*words, now_ms) for words in zip(*commands, strict=True)]
        for commands in zip(first, second, strict=True)
    ]


def _generalize_word(first: str, second: str, now_ms: float) -> str:
    if first == second:
        return first
    if first.isdigit() and second.isdigit():
        # Any other number that varies is a duration with jitter, as in Redisson's release.
        return NOW if abs(int(second) - now_ms) < 3_600_000 else first
    start = next(at for at in itertools.count() if first[at : at + 1] != second[at : at + 1])
    if start + ID_LENGTH > len(first):
        raise BenchError(f"{first!r} varies, but is neither the time nor a random ID")
    return first[:start] + ID + first[start + ID_LENGTH :]
