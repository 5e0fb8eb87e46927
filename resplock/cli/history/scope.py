"""Notes on what an answer does not cover: other databases, and keys that the user may not read.

These queries are optional. If one fails, its note is less specific, and the answer is unaffected.
"""

import time
from collections.abc import Callable
from contextlib import suppress

from resplock import limits
from resplock.cli.history.report import OPTIONAL_QUERIES_S, Execute, QueryError, Report
from resplock.client.protocol.commands import fields


def database_notes(
    report: Report, db: int, execute: Execute, ask: Callable[[int], Report]
) -> list[str]:
    """Name the databases other than `db` that may have the answer. `ask` repeats the question in one."""
    advice = "select one with --url redis://HOST:PORT/DB"
    if report.where.key is None:
        if others := [each for each in _databases_with_keys(execute) if each != db]:
            return [
                f"This covers only database {db}. There are keys in {_names(others)} too; {advice}."
            ]
    elif report.is_empty and (others := _databases_with_answer(db, execute, ask)):
        return [f"This covers only database {db}. The key was found in {_names(others)}; {advice}."]
    return [f"This covers only database {db}."] if report.is_empty else []


def permission_notes(report: Report, execute: Execute) -> list[str]:
    """Report that the user's permissions may be the reason for an empty answer, unless they cannot be."""
    if not report.is_empty:
        return []
    with suppress(QueryError):
        if fields(execute(("HELLO",))).get("all_keys"):
            return []
        if report.where.key is not None:
            execute(
                ("LOCK.GET", report.where.key)
            )  # unlike the history, it rejects an unreadable key
            return []
    return ["The answer covers only the keys that this user may read."]


def _databases_with_keys(execute: Execute) -> list[int]:
    try:
        section = execute(("INFO", "keyspace"))  # which redis-py parses
    except QueryError:
        return []
    return [db for db in range(limits.DATABASES) if f"db{db}" in section]


def _databases_with_answer(db: int, execute: Execute, ask: Callable[[int], Report]) -> list[int]:
    found: list[int] = []
    deadline = time.monotonic() + OPTIONAL_QUERIES_S
    with suppress(QueryError):
        # The likely ones come first, because a hung node can leave time for only one query.
        for other in dict.fromkeys([*_databases_with_keys(execute), *range(limits.DATABASES)]):
            if time.monotonic() > deadline:
                break
            if other != db and not ask(other).is_empty:
                found.append(other)
    return found


def _names(databases: list[int]) -> str:
    return f"database{'s' * (len(databases) > 1)} {', '.join(map(str, databases))}"
