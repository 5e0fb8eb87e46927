"""Record how every release applies the scenarios or the walks, and replay them on the current code.

usage: .venv/bin/python -m tests.release.formats.recordings scenarios|walks

The current code only prepares the logs. The expected results come from each release's own source, so
recording again cannot make a missing level check pass.
"""

import argparse
import lzma
import os
import subprocess
import sys
import tempfile
from binascii import crc32
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
from msgspec.msgpack import decode, encode
from msgspec.structs import replace

from resplock import levels
from resplock.operations import Answer, ClientId, ExecResult, LockInfo, LockPage, decode_batch
from resplock.state.snapshots import FORMAT, restore
from resplock.state.snapshots.chunks import header_decoder
from resplock.types import LockName
from tests.framework.releases import LEVELS, check_out
from tests.release.formats import driver, scenarios, walks
from tests.release.formats.driver import Effects, Log
from tests.release.formats.log_builder import LogBuilder
from tests.release.formats.record import path_of
from tests.unit.state.twin import image

EndedWait = tuple[int, ClientId | None, Answer | None, tuple[LockName, ...], bytes, bytes]
_decode_answers = msgspec.msgpack.Decoder(list[Answer]).decode
_decode_waits = msgspec.msgpack.Decoder(list[EndedWait]).decode


class Recording(msgspec.Struct, array_like=True):
    """A log, and the effects of its entries in one release."""

    version: str
    name: str
    log: Log
    effects: list[Effects]


@cache
def load(kind: str) -> list[Recording]:
    return decode(lzma.decompress(path_of(kind).read_bytes()), type=list[Recording])


def as_answered_by(version: str, outcome: Any) -> Any:
    """Return a reply as that release gave it. Releases before 0.3.0 did not report the hold count."""
    if LEVELS[version] >= levels.RELEASE_0_3:
        return outcome
    match outcome:
        case LockInfo():
            return replace(outcome, holds=0)
        case LockPage(locks=locks):
            return replace(outcome, locks=tuple(as_answered_by(version, each) for each in locks))
        case ExecResult(results=results) if results:
            return replace(
                outcome, results=tuple(as_answered_by(version, each) for each in results)
            )
    return outcome


def first_difference(recording: Recording) -> str:
    """Replay a recording, and describe where it first differs from the release; empty if it never does."""
    version, log = recording.version, recording.log
    for entry, then, now in zip(log.entries, recording.effects, driver.apply_log(log), strict=True):
        answers = [as_answered_by(version, each) for each in _decode_answers(now.answers)]
        for what, expected, actual in (
            ("answers", _decode_answers(then.answers), answers),
            ("ended waits", _decode_waits(then.ended_waits), _decode_waits(now.ended_waits)),
            ("script steps left", then.script_steps_left, now.script_steps_left),
            ("memory estimate", then.used_bytes, now.used_bytes),
            ("snapshot checksum", then.state, crc32(b"".join(now.state))),
        ):
            if expected is not None and actual != expected:
                return (
                    f"{recording.name}, index {entry.first}, level {entry.level}: {what}: {actual}, "
                    f"but {expected} in {version}, after {decode_batch(entry.payload)}"
                )
    return ""


def in_current_format(snapshot: list[bytes]) -> list[bytes]:
    """Return a release's snapshot as it is, or rewritten by the current code if its format is older."""
    is_current = header_decoder.decode(snapshot[0]).format == FORMAT
    return snapshot if is_current else image(restore(iter(snapshot)))


def _prepare(kind: str, version: str) -> dict[str, LogBuilder]:
    if kind == "scenarios":
        return scenarios.written()
    level = LEVELS[version]
    # A change without a flag differs from the latest release, so a sample is enough for the others.
    logs = walks.walks(version, stride=1 if version == list(LEVELS)[-1] else 6)
    if level >= levels.RELEASE_0_5:
        logs["memory limit"] = walks.at_memory_limit(level)
    return logs


def _record(kind: str, version: str) -> list[Recording]:
    logs = {name: each.build(LEVELS[version]) for name, each in _prepare(kind, version).items()}
    with tempfile.TemporaryDirectory() as directory:
        check_out(version, Path(directory), "resplock")
        output = subprocess.check_output(
            [sys.executable, driver.__file__],
            input=encode(list(logs.values())),
            cwd=directory,
            env={**os.environ, "PYTHONPATH": directory},
        )
    recordings = []
    for (name, log), effects in zip(
        logs.items(), decode(output, type=list[list[Effects]]), strict=True
    ):
        for each in effects:
            each.state = crc32(b"".join(in_current_format(each.state)))
        recordings.append(Recording(version, name, log, effects))
    return recordings


def main() -> None:
    parser = argparse.ArgumentParser(description="Record logs on every release.")
    parser.add_argument("kind", choices=("scenarios", "walks"))
    kind = parser.parse_args().kind
    recordings = [each for version in LEVELS for each in _record(kind, version)]
    path_of(kind).write_bytes(lzma.compress(encode(recordings)))


if __name__ == "__main__":
    main()
