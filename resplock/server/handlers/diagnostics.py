"""Handlers of the diagnostic commands: MONITOR, SLOWLOG, LATENCY and DEBUG."""

import time
from typing import Any

from resplock import limits
from resplock.errors import CommandError
from resplock.resp.local_call import LocalCall
from resplock.resp.values import VerbatimString
from resplock.server.clients.connection import Connection
from resplock.server.handlers.context import OK, Handler, ServerContext
from resplock.server.reporting.observer import COMMAND, COMMIT, TURN

_SLOWLOG_COUNT = 10
_ADVICE = {
    COMMAND: (
        "A command that this node executes locally; SLOWLOG GET shows which one. Request less data per "
        "call, or call it less often."
    ),
    COMMIT: (
        "The time from proposal to reply, which includes the disk syncs of a quorum and the network "
        "between the nodes. Check RAFT.STATUS for a lagging node."
    ),
    TURN: (
        "One event loop iteration, including the log write and sync. Likely causes are a slow disk on "
        "the leader, long scripts, or large KEYS and LOCK.LIST replies."
    ),
}


def monitor(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    context.clients.monitors.add(connection)
    return OK


# --- SLOWLOG -------------------------------------------------------------------------------------


def slowlog_get(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    count = call.values["count"]
    entries = context.engine.observer.slow_log.latest(_SLOWLOG_COUNT if count is None else count)
    return [
        [each.id, each.unix_s, each.duration_us, each.words, each.address, each.client_name]
        for each in entries
    ]


def slowlog_len(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return len(context.engine.observer.slow_log)


def slowlog_reset(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    context.engine.observer.slow_log.reset()
    return OK


# --- LATENCY -------------------------------------------------------------------------------------


def latency_latest(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return [
        [name, *event.samples[-1], event.max_ms]
        for name, event in context.engine.observer.latency.latest()
    ]


def latency_history(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    event = call.values["event"].decode("latin-1")
    return [list(sample) for sample in context.engine.observer.latency.history(event)]


def latency_reset(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    events = tuple(event.decode("latin-1") for event in call.values["events"])
    return context.engine.observer.latency.reset(events)


def latency_histogram(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    times = context.engine.observer.durations
    # Redis names a subcommand `client|list`; the statistics use `CLIENT LIST`.
    names = [each.decode("latin-1").upper().replace("|", " ") for each in call.values["commands"]]
    return {
        name.lower().replace(" ", "|"): {
            "calls": times[name].calls,
            "histogram_usec": times[name].histogram(),
        }
        for name in (names or times)
        if name in times
    }


def latency_doctor(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    observer = context.engine.observer
    if not observer.threshold_ms:
        return VerbatimString(
            "Latency monitoring is disabled. Enable it with CONFIG SET latency-monitor-threshold "
            "<milliseconds>.\n"
        )
    events = observer.latency.latest()
    if not events:
        return VerbatimString(f"No events reached the threshold of {observer.threshold_ms} ms.\n")
    lines = [f"Events that reached the threshold of {observer.threshold_ms} ms:", ""]
    for name, event in events:
        durations_ms = sorted(sample.duration_ms for sample in event.samples)
        median_ms = durations_ms[len(durations_ms) // 2]
        lines.append(
            f"{name}: max {event.max_ms} ms, median {median_ms} ms (samples: {len(durations_ms)})"
        )
        lines.append(f"    {_ADVICE[name]}")
    return VerbatimString("\n".join(lines) + "\n")


# --- DEBUG ---------------------------------------------------------------------------------------


def debug_sleep(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    """Handle DEBUG SLEEP: block the event loop, to simulate a hung disk or CPU starvation."""
    if not context.settings.enable_debug_command:
        raise CommandError("DEBUG command not allowed: start the node with --enable-debug-command")
    try:
        seconds = float(call.values["seconds"])
    except ValueError:
        seconds = -1.0  # fails the range check below
    if not 0 <= seconds <= limits.DEBUG_SLEEP_S_MAX:
        raise CommandError(
            f"DEBUG SLEEP: seconds must be a number from 0 to {limits.DEBUG_SLEEP_S_MAX}"
        )
    time.sleep(seconds)
    return OK


HANDLERS: dict[str, Handler] = {
    "MONITOR": monitor,
    "SLOWLOG GET": slowlog_get,
    "SLOWLOG LEN": slowlog_len,
    "SLOWLOG RESET": slowlog_reset,
    "LATENCY DOCTOR": latency_doctor,
    "LATENCY HISTOGRAM": latency_histogram,
    "LATENCY HISTORY": latency_history,
    "LATENCY LATEST": latency_latest,
    "LATENCY RESET": latency_reset,
    "DEBUG SLEEP": debug_sleep,
}
