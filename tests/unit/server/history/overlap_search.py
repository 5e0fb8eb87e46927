"""Runs the Python client's search for overlapping holds against a `Replica`."""

from typing import Any

from resplock.client.protocol import history
from resplock.resp.commands import find
from resplock.server.history.rows import FOREVER
from tests.unit.server.history.replica import Replica


async def search_overlaps(replica: Replica, limit: int = 100) -> list[history.Overlap]:
    """Run the client's search."""
    search = history.overlaps(history.Filter(), limit)
    while command := search.next_command():
        argv = [each if isinstance(each, bytes) else str(each).encode() for each in command]
        values = find(argv).bind(argv, 0).values
        reply = await replica.ask(
            "lost" if values["lost"] else "holds",
            key=values["key"],
            from_ms=values["from_ms"] or 0,
            to_ms=values["to_ms"] or FOREVER,
            before=values["cursor"] or FOREVER,
            count=values["count"],
            is_late=values["late"],
        )
        search.add(reply)
    return search.records


async def overlaps(replica: Replica, *fields: str, limit: int = 100) -> list[tuple[Any, ...]]:
    """Return some fields of each lost hold with a late attempt, and of its successor."""
    return [
        tuple(hold and getattr(hold, name) for hold in overlap[:2] for name in fields or ("owner",))
        for overlap in await search_overlaps(replica, limit)
    ]
