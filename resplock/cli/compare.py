"""resplock compare: check whether the replicas of a cluster have diverged."""

import io
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, override

import click
import msgspec

from resplock.cli.cluster_client import ClusterClient, NodeClient, Unavailable, exit_on_signals
from resplock.cli.common.connection import connection_options
from resplock.cli.common.parameters import ENVIRONMENT_CONTEXT
from resplock.cli.common.target import Target
from resplock.cli.common.units import Duration
from resplock.cli.common.usage import SectionedCommand

if TYPE_CHECKING:
    from resplock.cli.snapshot_diff import Difference

_ATTEMPTS_MAX = 4
"""The maximum number of attempts. Locks that expire between snapshots cause transient differences."""
_NOT_COMPARED = 2
"""The exit status if the comparison failed."""


@click.command(cls=SectionedCommand, context_settings=ENVIRONMENT_CONTEXT)
@connection_options
@click.option(
    "--pause",
    "pause_s",
    default=10,
    show_default=True,
    type=Duration("seconds", 1, 3600),
    metavar="SECONDS",
    help="Maximum time for which client writes are paused.",
)
def compare(target: Target, pause_s: int) -> None:
    """Check whether the nodes of a cluster have diverged.

    Finds the members through any one node, and takes a snapshot on each while client writes are paused,
    including renewals. With many locks, that takes seconds. Then compares the keys of all types and
    databases, users, scripts and waiters, and lists each difference with the nodes that agree on each value.

    The exit status is 0 if the nodes are consistent, 1 if they have diverged, and 2 if the comparison failed.
    """
    from resplock.errors import StorageError

    try:
        with exit_on_signals(), ClusterClient(target, pause_s) as cluster:
            has_diverged = _compare(cluster)
    except msgspec.DecodeError:
        click.echo(
            "resplock: comparison failed: a node runs a newer release than this command", err=True
        )
        sys.exit(_NOT_COMPARED)
    except (Unavailable, StorageError) as error:
        click.echo(f"resplock: comparison failed: {error}", err=True)
        sys.exit(_NOT_COMPARED)
    sys.exit(int(has_diverged))


def _compare(cluster: ClusterClient) -> bool:
    """Compare the nodes, and print and return whether they differ. Raises Unavailable or StorageError."""
    from resplock.cli.snapshot_diff import SnapshotDiff  # expensive import

    if len(cluster.nodes) < 2:
        raise Unavailable("this cluster has only one node")
    names = [node.id for node in cluster.nodes]
    persistent: set[object] | None = None
    for _ in range(_ATTEMPTS_MAX):
        with cluster.writes_paused():
            snapshots = cluster.take_snapshots()
        diff = SnapshotDiff(names, list(map(_chunks, cluster.nodes, snapshots)))
        # Keep only the differences that every attempt has found.
        persistent = diff.differences.keys() & (
            diff.differences if persistent is None else persistent
        )
        if not persistent or len({each["index"] for each in snapshots}) == 1:
            break  # else a lock may have expired between the snapshots, so retry
    waited = f"writes were paused for {cluster.paused_s:.1f} s"
    if not persistent:
        click.echo(f"{', '.join(names)} are consistent: {diff.keys:,} keys; {waited}")
        return False
    _print_differences([each for key, each in diff.differences.items() if key in persistent])
    count = f"{len(persistent):,}{' or more' if diff.has_more else ''}"
    click.echo(f"{count} difference{'s' if count != '1' else ''} in {diff.keys:,} keys; {waited}")
    return True


def _print_differences(differences: list[Difference]) -> None:
    for difference in differences:
        click.echo(difference.title)
        for nodes, text in difference.variants:
            click.echo(f"    {', '.join(nodes)}: {text}")


def _chunks(node: NodeClient, snapshots: dict[str, Any]) -> Iterator[bytes]:
    """Return an iterator that streams the chunks of a node's snapshot. Raises Unavailable or StorageError."""
    from resplock.server.disk.snapshot_files import read_stream

    file = io.BufferedReader(_IteratorReader(node.snapshot(snapshots)))
    _, chunks = read_stream(file, Path(f"the snapshot of {node.id}"))
    return chunks


class _IteratorReader(io.RawIOBase):
    """A read-only file backed by an iterator of byte strings."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts = parts
        self._part = memoryview(b"")

    @override
    def readable(self) -> bool:
        return True

    @override
    def readinto(self, buffer: Any) -> int:
        part = self._part or memoryview(next(self._parts, b""))
        count = min(len(part), len(buffer))
        buffer[:count] = part[:count]
        self._part = part[count:]
        return count
