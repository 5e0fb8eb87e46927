"""Pass a history to all checkers, within limits on time and memory."""

import subprocess
import time
from dataclasses import replace

from tests.campaigns.safety import double_grants, queue_order, retries
from tests.campaigns.safety.results import Check
from tests.framework.fetching import CannotFetch
from tests.framework.histories import porcupine
from tests.framework.histories.history import (
    History,
    KeyHistory,
    Undecided,
    Violation,
    by_key,
    check_tokens,
    is_linearizable,
)

TIME_LIMIT_S = 60.0
"""porcupine skips the keys whose turn comes after this time."""
SECOND_OPINION_S = 3.0
"""porcupine's time limit for a key that the built-in checker has already decided."""
STATES_MAX = 300_000
"""The built-in checker's step limit for one key, which also limits its memory. It has no time limit, so that
a busy machine cannot make a history undecided."""


def porcupine_skip_reason() -> str:
    """Build porcupine if necessary. Return why it is unavailable, or an empty string."""
    try:
        porcupine.program()
    except (CannotFetch, subprocess.CalledProcessError, OSError) as error:
        return str(error)
    return ""


def check(history: History, *, uses_porcupine: bool, time_limit_s: float = TIME_LIMIT_S) -> Check:
    """Check the retries, the fencing tokens and the queues, and then each key until one is rejected."""
    result = Check(keys=sum(1 for _ in by_key(history)))
    history = _merge_retries(history, result)
    try:
        check_tokens(history)
    except Violation as error:
        result.violations.append(f"fencing tokens are not unique and increasing: {error}")
    result.double_grants = double_grants.find(history)
    suspects = {each.key for each in result.double_grants}
    porcupine_left_s = time_limit_s if uses_porcupine else 0
    for part in sorted(by_key(history), key=lambda each: each.key not in suspects):
        built_in, external = _ask_built_in(part, history.looked), None
        if porcupine_left_s > 0:
            began = time.monotonic()
            timeout_s = porcupine.TIMEOUT_S if built_in is None else SECOND_OPINION_S
            external = _ask_porcupine(part, history.looked, timeout_s)
            porcupine_left_s -= time.monotonic() - began
        if violation := _violation(part, built_in, external, part.key in suspects):
            result.violations.append(violation)
            break
        result.accepted_by_porcupine += external is True
        result.accepted_by_built_in += built_in is True
        result.undecided += not (external or built_in)
    return result


def _merge_retries(history: History, result: Check) -> History:
    """Return the history without retries, and without the keys on which they add a violation."""
    commands, after = [], dict(history.after)
    for part in by_key(history):
        try:
            commands += retries.merge(part.commands)
        except Violation as error:
            result.violations.append(f"a retry was executed twice: {error}")
            after.pop(part.key, None)
    return replace(history, commands=commands, after=after)


def _violation(
    part: KeyHistory, built_in: bool | None, external: bool | None, has_double_grant: bool
) -> str:
    """Describe what is wrong with one key, or return an empty string."""
    verdicts = {"porcupine": external, "the built-in checker": built_in}
    if rejected_by := [name for name, verdict in verdicts.items() if verdict is False]:
        return f"{' and '.join(rejected_by)}: the history of {part.key} is not linearizable"
    if has_double_grant:
        return f"mutual exclusion: {part.key} was granted while it was held"
    try:
        queue_order.check(part.commands)
    except Violation as error:
        return f"queue order: {error}"
    return ""


def _ask_porcupine(part: KeyHistory, looked: float, timeout_s: float) -> bool | None:
    verdict = porcupine.check_keys([part], looked, timeout_s)[part.key]
    return {"Ok": True, "Illegal": False}.get(verdict)


def _ask_built_in(part: KeyHistory, looked: float) -> bool | None:
    try:
        return is_linearizable(part, looked, STATES_MAX)
    except Undecided:
        return None
