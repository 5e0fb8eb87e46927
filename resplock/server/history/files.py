"""The history's files, and whether this Python's SQLite can use them.

I/O layer. `sqlite3` is an optional part of Python, so this module works without it. A server imports the
modules that need it only after `sqlite_problem` has returned None.
"""

from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Final

FILE_NAME: Final = "history.db"
SQLITE_VERSION_MIN: Final = (3, 26)
"""The version in RHEL 8. Statements must not use newer functions or syntax."""


@cache
def sqlite_problem() -> str | None:
    """Return why this Python cannot store a history, or None if it can."""
    try:
        import sqlite3
    except ImportError as error:
        return f"this Python cannot import sqlite3: {error}"
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        minimum = ".".join(map(str, SQLITE_VERSION_MIN))
        return f"SQLite {sqlite3.sqlite_version} is older than {minimum}"
    try:
        with closing(sqlite3.connect(":memory:")) as connection:
            connection.execute("SELECT json_array()")  # a build option before SQLite 3.38
    except sqlite3.Error as error:
        return f"SQLite {sqlite3.sqlite_version} was built without JSON functions: {error}"
    return None


def delete_files(directory: Path) -> None:
    """Delete a closed history file, if there is one."""
    for suffix in ("-wal", "-shm", "-journal", ""):
        (directory / (FILE_NAME + suffix)).unlink(missing_ok=True)
