"""Find the locks in resplock that Redis cannot represent.

This reads a snapshot, as `resplock backup` does. No query reports a hold's DELAY, ATLEAST or ONCLOSE, and
SCAN omits a lock that is in its lock-delay, which Redis would grant too early.
"""

import io
import time
from pathlib import Path

from resplock.cli.migrate.keys import Problems
from resplock.cli.migrate.selection import Selection
from resplock.cli.migrate.servers import MigrationError, Server
from resplock.errors import StorageError
from resplock.server.disk.snapshot_files import read_stream
from resplock.state.components.records import DEFAULT_TERMS, Lock, Mode
from resplock.state.snapshots import restore
from resplock.state.store import Store
from resplock.types import key_of

_ATTEMPTS_MAX = 5
_RETRY_DELAY_S = 0.2


def unrepresentable(source: Server, selection: Selection) -> Problems:
    """Return the selected locks that are more than a Redis key with a TTL. Raises MigrationError."""
    problems = {}
    for name, lock in _current_state(source).locks:
        if name[0] == source.db and key_of(name) in selection and (feature := _feature(lock)):
            problems[key_of(name)] = f"Redis cannot represent {feature}"
    return problems


def _feature(lock: Lock) -> str | None:
    if lock.has_waiters:
        return "a queue of waiters"
    if not lock.holds or (lock.extra is not None and lock.extra.cooldowns):
        return "a lock-delay or minimum hold time"
    hold = lock.holds[0]
    terms = hold.terms or DEFAULT_TERMS
    features = {
        "a shared lock": lock.mode is Mode.SHARED,
        "a semaphore": lock.mode is Mode.SEMAPHORE,
        "a lock-delay or minimum hold time": terms.delay_ms or terms.at_least_ms,
        "a reentrancy count": terms.reentry_count > 1,
        "ONCLOSE RELEASE": terms.clients,
        "metadata": hold.metadata,
    }
    return next((feature for feature, is_used in features.items() if is_used), None)


def _current_state(source: Server) -> Store:
    """Return a state with every grant so far. A follower's snapshot can lag."""
    last_token = source.last_token()
    for _ in range(_ATTEMPTS_MAX):
        store = _download_state(source)
        if store.last_version >= last_token:
            return store
        time.sleep(_RETRY_DELAY_S)
    raise MigrationError(f"{source} lags behind its leader; specify the leader")


def _download_state(source: Server) -> Store:
    snapshot = source.fields("RAFT.SNAPSHOT")
    file = io.BytesIO()
    while part := source.call("RAFT.READ", snapshot[b"index"], snapshot[b"term"], file.tell()):
        file.write(part)
    file.seek(0)
    try:
        return restore(read_stream(file, Path("snapshot"))[1])
    except StorageError as error:
        raise MigrationError(f"cannot read the snapshot of {source}: {error}") from error
