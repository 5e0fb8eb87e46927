"""resplock backup: copy a snapshot of a running node to a file."""

import fcntl
import itertools
import os
import shutil
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

import click

from resplock.cli.common import parameters
from resplock.cli.common.connection import connection_options
from resplock.cli.common.target import Target
from resplock.cli.common.usage import SectionedCommand
from resplock.errors import ResplockError

_STDOUT = 1


@click.command(cls=SectionedCommand, context_settings=parameters.ENVIRONMENT_CONTEXT)
@click.argument("file", type=parameters.ExpandedPath())
@connection_options
@click.option(
    "--keep",
    default=1,
    show_default=True,
    type=click.IntRange(1, 1000),
    allow_from_autoenv=False,
    metavar="N",
    help="Number of backups to keep. Earlier backups are renamed to FILE.1 (the newest), FILE.2 and so on.",
)
def backup(file: Path, target: Target, keep: int) -> None:
    """Save a snapshot of a node's locks, users and scripts to FILE.

    The node keeps serving clients. FILE is created or replaced atomically, after the backup has been
    verified; only then is the exit status 0. Use `resplock restore` to create a new cluster from the backup.

    If FILE is `-`, the backup is written to standard output. FILE can also be a pipe.
    """
    import redis

    is_stdout = _is_stdout(file)
    if is_stdout and os.isatty(_STDOUT):
        raise click.UsageError(
            "Refusing to write a binary backup to a terminal; specify a file or redirect stdout."
        )
    if keep > 1 and (is_stdout or _is_stream(file)):
        raise click.UsageError("--keep needs a regular file, not standard output or a pipe.")
    try:
        with _atomic_output(file, is_stdout, keep) as copy:
            with target.client() as client:
                snapshot = client.execute_command("RAFT.SNAPSHOT")
                copy.writelines(_download(client, snapshot))
            copy.flush()
            os.fsync(copy.fileno())
            contents = _verify(Path(copy.name), snapshot)
    except (redis.RedisError, ResplockError, OSError) as error:
        click.echo(f"resplock: backup of {target} failed: {target.explain(error)}", err=True)
        sys.exit(1)
    click.echo(
        f"{file}: {contents} up to log index {int(snapshot['index']):,}, "
        f"{int(snapshot['bytes']):,} bytes",
        # Keep the summary out of a backup that goes to stdout.
        err=is_stdout,
    )


def _is_stdout(file: Path) -> bool:
    """Return whether `file` is standard output: `-`, or a path such as /dev/stdout."""
    if str(file) == "-":
        return True
    try:
        return os.path.samestat(file.stat(), os.fstat(_STDOUT))
    except OSError:
        return False


@contextmanager
def _atomic_output(file: Path, is_stdout: bool, keep: int) -> Iterator[IO[bytes]]:
    """Yield a temporary file. On success, rename it to `file`, or copy it to `file` if that is a stream."""
    if is_stdout or _is_stream(file):
        with tempfile.NamedTemporaryFile(prefix="resplock-") as copy:
            yield copy
            copy.seek(0)
            with open(_STDOUT if is_stdout else file, "wb", closefd=not is_stdout) as stream:
                shutil.copyfileobj(copy, stream)
        return
    file = Path(os.path.realpath(file))  # replace a symlink's target, not the symlink
    with _open_temporary(file) as copy:
        try:
            yield copy
            _rotate(file, keep)
            os.replace(copy.name, file)
        except BaseException:
            with suppress(OSError):
                os.unlink(copy.name)
            raise
    _sync_directory(file.parent)


def _rotate(file: Path, keep: int) -> None:
    """Rename `file` to FILE.1, that one to FILE.2, and so on, which leaves room for one more of `keep` files.

    The renames stop at the first missing name, so a rotation that was interrupted costs no further backup.
    """
    names = [file, *(Path(f"{file}.{number}") for number in range(1, keep))]
    last = next((number for number, name in enumerate(names) if not name.is_file()), keep - 1)
    for number in range(last, 0, -1):
        os.replace(names[number - 1], names[number])


def _is_stream(file: Path) -> bool:
    """Return whether `file` is a stream, such as a pipe or a device, which a rename must not replace."""
    try:
        mode = file.stat().st_mode
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def _open_temporary(file: Path) -> IO[bytes]:
    """Open and lock an empty temporary file next to `file`, reusing one that a killed backup left behind.

    Only the owner can read the file, because it will contain password hashes.
    """
    for number in itertools.count(1):
        path = f"{file}.unfinished{number if number > 1 else ''}"
        copy = open(path, "ab", opener=lambda path, flags: os.open(path, flags, 0o600))  # noqa: SIM115
        try:
            fcntl.flock(copy, fcntl.LOCK_EX | fcntl.LOCK_NB)
            found = os.fstat(copy.fileno())
            if os.path.samestat(found, os.stat(path)):  # else another backup has renamed it
                os.fchmod(copy.fileno(), 0o600)
                if found.st_size:
                    copy.truncate(0)
                return copy
        except BlockingIOError, FileNotFoundError:
            pass  # another backup is using this file or has renamed it, so try the next name
        except BaseException:
            copy.close()
            raise
        copy.close()
    raise AssertionError("unreachable: the loop is infinite")


def _download(client: Any, snapshot: dict[str, Any]) -> Iterator[bytes]:
    """Yield the snapshot file in parts, using RAFT.READ. `snapshot` is the reply to RAFT.SNAPSHOT."""
    offset = 0
    while part := client.execute_command(
        "RAFT.READ", snapshot["index"], snapshot["term"], offset, NEVER_DECODE=True
    ):
        yield part
        offset += len(part)


def _verify(path: Path, snapshot: dict[str, Any]) -> str:
    """Load the copy as `resplock restore` would, and describe its contents. Raises StorageError."""
    from resplock.errors import StorageError
    from resplock.server.disk.snapshot_files import read_file
    from resplock.state.snapshots import restore
    from resplock.state.views.plain_data import describe_keys

    meta, chunks = read_file(path)
    if meta.index != snapshot["index"] or path.stat().st_size != snapshot["bytes"]:
        raise StorageError("the downloaded file does not match the node's snapshot")
    if meta.index == 0:
        raise StorageError(
            "the node has not received any data from a leader yet. Retry, or use another node."
        )
    return describe_keys(restore(chunks))


def _sync_directory(path: Path) -> None:
    from resplock.server.disk.files import sync_directory

    sync_directory(path)
