"""The `users` file in the data directory, which stores the node's `UsersMarker`.

I/O layer. Releases before 0.7.0 check only that the file exists.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.disk.files import exists, replace_file, storage_errors

NAME: Final = "users"


def open_users_marker(directory: Path) -> UsersMarker:
    """Return the marker of a data directory. Raises StorageError, and so does its `record`."""
    path = directory / NAME

    def store(data: bytes) -> None:
        with storage_errors(path, "write it"):
            replace_file(path, data)

    with storage_errors(path, "read it"):
        return UsersMarker(path.read_bytes() if exists(path) else None, store)
