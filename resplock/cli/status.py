"""resplock status: show the cluster's nodes as a table."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import click
from msgspec.structs import replace

from resplock.addresses import join_host, split_host
from resplock.cli import options
from resplock.cli.connection import Target, connection_options
from resplock.cli.node_query import query_status
from resplock.cluster_status import Answers, ClusterStatus, NoAnswer, NodeStatus, Row

_NUMERIC_COLUMNS = ("TERM", "COMMIT", "APPLIED", "LAG")
_HEADER = ("NODE", "ROLE", "ADDRESS", *_NUMERIC_COLUMNS, "VERSION", "LINK")


@click.command(context_settings=options.SETTINGS_CONTEXT)
@connection_options
def status(target: Target) -> None:
    """Show the nodes of a cluster as a table.

    The named node tells the members, and each of them is asked. LAG and LINK are as seen by the leader. Below
    the table are the build, the problems of nodes that cannot serve, with advice, nodes whose locks and keys
    differ from those of the others, and during an update what it still waits for. The exit status is 0 if the
    cluster can decide commands, otherwise 1.
    """
    try:
        entry = query_status(target)
    except NoAnswer as error:
        address = join_host(target.host, target.port)
        click.echo(f"resplock: {address} does not answer: {error}", err=True)
        sys.exit(1)
    answers = _query_members(entry, target)
    cluster = ClusterStatus(entry, answers)
    click.echo(cluster.headline)
    click.echo()
    for line, color in table(cluster.rows()):
        click.secho(line, fg=color)
    for number, line in enumerate(cluster.builds()):
        click.echo(line if number else f"\n{line}")
    for line in cluster.advice():
        click.echo(f"\n{line}")
    if cluster.differences:
        click.echo(f"\n{cluster.differences}")
    if cluster.upgrade:
        click.echo(f"\n{cluster.upgrade}")
    sys.exit(0 if cluster.can_decide else 1)


def _query_members(entry: NodeStatus, target: Target) -> Answers:
    """Query all members for their status concurrently."""

    def query(member: NodeStatus) -> NodeStatus | NoAnswer:
        if member["id"] == entry["id"]:
            return entry
        try:
            host, port = split_host(member["address"])
            return query_status(replace(target, host=host, port=port))
        except NoAnswer as error:
            return error

    members = entry["members"]
    with ThreadPoolExecutor(max_workers=max(len(members), 1)) as pool:
        return dict(
            zip((member["id"] for member in members), pool.map(query, members), strict=True)
        )


def table(rows: Sequence[Row]) -> Iterator[tuple[str, str | None]]:
    """Yield each line of the table with its color."""
    cells = [_HEADER, *(_cells(row) for row in rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    yield _format_row(_HEADER, widths), None
    colors = {"leader": "green", "down": "red"}
    for row, shown in zip(rows, cells[1:], strict=True):
        yield _format_row(shown, widths), colors.get(row.role)


def _cells(row: Row) -> tuple[str, ...]:
    numbers = (row.term, row.commit, row.applied, row.lag)
    shown = ("-" if number is None else str(number) for number in numbers)
    return (row.id, row.role, row.address, *shown, row.version, row.link)


def _format_row(cells: Sequence[str], widths: Sequence[int]) -> str:
    """Format the cells as a line, with numbers right-aligned and text left-aligned."""
    numbers = range(_HEADER.index(_NUMERIC_COLUMNS[0]), _HEADER.index(_NUMERIC_COLUMNS[-1]) + 1)
    padded = [
        cell.rjust(width) if column in numbers else cell.ljust(width)
        for column, (cell, width) in enumerate(zip(cells, widths, strict=True))
    ]
    return "  ".join(padded).rstrip()
