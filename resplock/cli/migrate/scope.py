"""Check what a run omits, because a copy of the wrong keys succeeds, and then two clients hold one lock."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

from resplock.cli.migrate.reading import Reading, first_key
from resplock.cli.migrate.selection import Selection
from resplock.cli.migrate.servers import MigrationError, RejectedError, Server
from resplock.resp.quoting import quote


def check(
    source: Server, selection: Selection, reading: Reading, *, allow_empty: bool, is_dry_run: bool
) -> Iterator[str]:
    """Yield warnings. Raises MigrationError if the patterns or the database are probably wrong."""
    found = len(reading.keys.keys() | reading.problems.keys())
    sizes = source.database_sizes
    others = [db for db in sizes if db != source.db]
    if others:
        yield f"other databases with keys, which need their own runs: {', '.join(map(str, others))}"
    may_be_wrong = not found and "db" not in source.address.arguments
    # A scan of the other databases would prolong the pause, so a copy makes it only if it must.
    for db in others if may_be_wrong or is_dry_run else ():
        try:
            match = _first_match(source, db, selection)
        except RejectedError as error:
            yield f"warning: cannot search database {db}: {error}"
            continue
        if match is not None and may_be_wrong:
            raise MigrationError(
                f"no key matches in database 0, but database {db} has {quote(match)}; "
                f"add /{db} to both URLs, or /0 if the applications use database 0"
            )
        if match is not None and not source.is_resplock:
            yield (
                f"warning: database {db} also has matching keys, such as {quote(match)}; writes to them "
                "fail the copy, so lock their clients out too, or narrow the patterns"
            )

    omitted = max(sizes.get(source.db, 0) - found, 0)
    if omitted or not found:
        example = first_key(source, b"*", lambda name: name not in selection)
    else:
        example = None
    if example is not None:
        if not found and not allow_empty:
            raise MigrationError(
                f"no key matches the patterns, but the source has others, such as {quote(example)}; "
                "check the patterns, or specify --allow-empty if the applications hold no locks"
            )
        yield f"warning: the patterns omit {count(max(omitted, 1))}, such as {quote(example)}"
        if is_dry_run and not allow_empty:
            yield "if no selected key remains by the time of the copy, it needs --allow-empty"
    if not found:
        yield (
            f"warning: no keys to copy; check that {source} is the server that the applications used, "
            "and not a former primary that restarted empty"
        )


def count(number: int) -> str:
    """Return a number of keys as text."""
    return f"{number:,} key{'' if number == 1 else 's'}"


def _first_match(source: Server, db: int, selection: Selection) -> bytes | None:
    address = replace(source.address, arguments={**source.address.arguments, "db": db})
    with closing(Server(source.side, address)) as other:
        return first_key(other, selection.scan_pattern, selection.__contains__)
