"""Pass a history to porcupine and to the built-in checker, within limits on time and memory."""

from __future__ import annotations

import subprocess
import time

from tests.compat.fetching import CannotFetch
from tests.e2e import porcupine
from tests.e2e.history import (
    History,
    KeyHistory,
    Undecided,
    Violation,
    by_key,
    check_tokens,
    is_linearizable,
)
from tests.safety import double_grants
from tests.safety.results import Check

TIME_LIMIT_S = 60.0
"""Keys whose turn comes after this time are undecided. porcupine has its own limit for each key."""
STATES_MAX = 200_000
"""The built-in checker's step limit for one key, which also limits its memory."""


def porcupine_skip_reason() -> str:
    """Build porcupine if necessary. Return why it is unavailable, or an empty string."""
    try:
        porcupine.program()
    except (CannotFetch, subprocess.CalledProcessError, OSError) as error:
        return str(error)
    return ""


def check(history: History, *, uses_porcupine: bool, time_limit_s: float = TIME_LIMIT_S) -> Check:
    """Check the fencing tokens, and then each key until a checker rejects one."""
    parts = list(by_key(history))
    result = Check(keys=len(parts))
    try:
        check_tokens(history)
    except Violation as error:
        result.violations.append(f"fencing tokens are not unique and increasing: {error}")
    examples = double_grants.find(history)
    suspects = {each.key for each in examples}
    deadline = time.monotonic() + time_limit_s
    for part in sorted(parts, key=lambda each: each.key not in suspects):
        if time.monotonic() >= deadline:
            result.undecided += 1
            continue
        external = _ask_porcupine(part, history.looked) if uses_porcupine else None
        built_in = None if external is False else _ask_built_in(part, history.looked)
        if False in (external, built_in):
            checker = "porcupine" if external is False else "the built-in checker"
            result.violations.append(f"{checker}: the history of {part.key} is not linearizable")
            break
        result.accepted_by_porcupine += external is True
        result.accepted_by_built_in += built_in is True
        result.undecided += not (external or built_in)
    if result.violations:
        result.double_grants = examples
    return result


def _ask_porcupine(part: KeyHistory, looked: float) -> bool | None:
    return {"Ok": True, "Illegal": False}.get(porcupine.check_keys([part], looked)[part.key])


def _ask_built_in(part: KeyHistory, looked: float) -> bool | None:
    try:
        return is_linearizable(part, looked, STATES_MAX)
    except Undecided:
        return None
