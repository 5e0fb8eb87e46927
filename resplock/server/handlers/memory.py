"""Handlers of MEMORY, and measurements of this process's memory use."""

import resource
import sys
from pathlib import Path
from typing import Any

from resplock.resp.local_call import LocalCall
from resplock.resp.values import VerbatimString
from resplock.server.clients.connection import Connection
from resplock.server.handlers.context import OK, Handler, ServerContext

_SMALL_BYTES = 256 << 20
"""MEMORY DOCTOR reports no findings below this resident size."""
_PEAK_RATIO_THRESHOLD = 1.5
_CLIENT_RATIO_THRESHOLD = 0.5


def resident_bytes() -> int:
    """Return this process's resident memory, or its peak if /proc is unavailable."""
    try:
        pages = int(Path("/proc/self/statm").read_text().split()[1])
    except OSError, ValueError, IndexError:
        return peak_bytes()
    return pages * resource.getpagesize()


def peak_bytes() -> int:
    """Return this process's peak resident memory."""
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024  # macOS reports bytes, and Linux KiB


def clients_bytes(context: ServerContext) -> int:
    """Return the memory used for all clients, such as partial commands and unsent replies."""
    return sum(context.clients.memory_bytes(connection) for connection in context.clients)


def memory_stats(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    resident, peak, start = resident_bytes(), peak_bytes(), context.startup_memory_bytes
    locks = sum(context.engine.node.table.locks_by_db)
    dataset = max(resident - start, 0)
    return {
        "peak.allocated": peak,
        "total.allocated": resident,
        "startup.allocated": start,
        "replication.backlog": 0,
        "clients.slaves": 0,
        "clients.normal": clients_bytes(context),
        "overhead.total": start,
        "keys.count": locks,
        "keys.bytes-per-key": dataset // locks if locks else 0,
        "dataset.bytes": dataset,
        "dataset.percentage": round(100 * dataset / resident, 2),
        "peak.percentage": round(100 * resident / peak, 2),
    }


def memory_doctor(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return VerbatimString("\n".join(_findings(context)) + "\n")


def _findings(context: ServerContext) -> list[str]:
    resident, peak, clients = resident_bytes(), peak_bytes(), clients_bytes(context)
    shown = f"{resident / 2**20:.0f} MiB resident"
    if resident < _SMALL_BYTES:
        return [f"This node uses little memory: {shown}. No issues detected."]
    findings = []
    if peak > resident * _PEAK_RATIO_THRESHOLD:
        findings.append(
            f"Peak: memory usage peaked at {peak / 2**20:.0f} MiB. Freed memory is reused before more is "
            "allocated; a restart returns it to the operating system."
        )
    if clients > resident * _CLIENT_RATIO_THRESHOLD:
        findings.append(
            f"Clients: {clients / 2**20:.0f} MiB is used by unread replies and partial commands. See "
            "tot-mem in CLIENT LIST for each client's usage."
        )
    if not findings:
        return [f"No memory issues detected: {shown}."]
    return [f"{shown}. Possible issues:", *(f" * {finding}" for finding in findings)]


def memory_purge(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    """Handle MEMORY PURGE, which does nothing, as in a Redis that is built without jemalloc."""
    return OK


def memory_malloc_stats(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    """Handle MEMORY MALLOC-STATS."""
    return "Stats not supported for the current allocator"


HANDLERS: dict[str, Handler] = {
    "MEMORY DOCTOR": memory_doctor,
    "MEMORY MALLOC-STATS": memory_malloc_stats,
    "MEMORY PURGE": memory_purge,
    "MEMORY STATS": memory_stats,
}
