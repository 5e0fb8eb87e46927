"""Persist where this server's cluster came from, and which startup checks it has yet to pass.

I/O layer. These facts decide whether a node may serve while another cluster might exist. Neither the members
nor the fencing tokens reveal them reliably, because both can change before a check has ended.

The `provenance` file is one line of JSON. Releases up to 0.6.0 ignore it, and keep it even when they start
over as a new server, so it names the server that it applies to. Without an applicable file, the facts are
derived once, from the cluster file and the data, and then stored.
"""

from __future__ import annotations

import enum
import zlib
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.server.disk.files import exists, replace_file, storage_errors
from resplock.server.membership.formation import ClusterFile, has_clock_tokens
from resplock.server.membership.rivals import Rivalry

logger = structlog.get_logger()

FORMAT = 1
PROVENANCE_FILE = "provenance"
_RESTORED_TOKEN_MIN = 1_500_000_000_000_000
"""Fencing tokens at or above this value identify a cluster that an earlier release has restored, because they
start at the Unix time in microseconds. Only a cluster formed with `--initial-token clock` also reaches it.
"""


class Origin(enum.Enum):
    """How a server came to be in its cluster."""

    FORMED = "formed"
    """It formed the cluster together with the other nodes in --cluster."""
    ALONE = "alone"
    """It formed the cluster by itself, which is also what a member does after losing its disk and peers."""
    RESTORED = "restored"
    """`resplock restore` created the cluster, whose predecessor may still exist."""
    JOINED = "joined"
    """The cluster existed before this server."""


class Provenance(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of the `provenance` file."""

    uuid: str
    origin: Origin
    is_verified: bool = True
    """False from when `verification` starts to rule out another cluster until it has succeeded."""
    awaits_claims: bool = False
    """Whether a new single-node cluster has yet to wait for claims; see `membership_conflict`."""
    rivalry: Rivalry = Rivalry()
    format: int = FORMAT
    crc32: int = 0


class ProvenanceStore:
    """Maintains the `provenance` file of a running server."""

    def __init__(self, directory: Path, uuid: str, fatal: Callable[[Exception], None]) -> None:
        self._directory = directory
        self._fatal = fatal
        self.current = Provenance(uuid, Origin.JOINED)
        """The stored facts. Valid only after `load`."""

    def load(self, cluster: ClusterFile, last_token: int, *, is_new: bool) -> None:
        """Read the file, or create it. Call this once the cluster is known, and before the node can lead.

        last_token: the highest fencing token in the node's snapshot.
        is_new: whether the node has just formed the cluster, and has no term or entry yet.
        """
        path, uuid = self._directory / PROVENANCE_FILE, self.current.uuid
        try:
            with storage_errors(path, "read it"):
                data = path.read_bytes() if exists(path) else None
        except StorageError as error:
            self._fatal(error)
            return
        stored = None if data is None else _decode(data)
        if stored is not None and stored.uuid == uuid:
            self.current = stored
            return
        is_corrupt = data is not None and stored is None
        if is_corrupt:
            logger.warning("replacing a corrupt provenance file", path=str(path))
        origin = _derive_origin(cluster, last_token)
        # A corrupt file may have recorded unfinished checks, so repeat both.
        awaits_claims = origin is Origin.ALONE and (is_new or is_corrupt)
        self._store(Provenance(uuid, origin, not is_corrupt, awaits_claims))

    def set_verified(self, is_verified: bool) -> None:
        """Persist the state of the verification, if it has changed."""
        if is_verified != self.current.is_verified:
            self._store(replace(self.current, is_verified=is_verified))

    def set_rivalry(self, rivalry: Rivalry) -> None:
        """Persist what the node knows about other clusters."""
        self._store(replace(self.current, rivalry=rivalry))

    def mark_claims_awaited(self) -> None:
        """Persist that other clusters have had the time to claim this node."""
        if self.current.awaits_claims:
            self._store(replace(self.current, awaits_claims=False))

    def _store(self, provenance: Provenance) -> None:
        try:
            write_provenance(self._directory, provenance)
        except StorageError as error:
            self._fatal(error)
        self.current = provenance


def write_provenance(directory: Path, provenance: Provenance) -> None:
    """Store the file durably. Raises StorageError."""
    path = directory / PROVENANCE_FILE
    with storage_errors(path, "write it"):
        replace_file(path, msgspec.json.encode(replace(provenance, crc32=_crc(provenance))) + b"\n")


def _derive_origin(cluster: ClusterFile, last_token: int) -> Origin:
    """Return the origin of a server that has none stored: a new one, or one from an earlier release."""
    if len(cluster.initial) != 1:
        return Origin.FORMED if cluster.initial else Origin.JOINED
    is_restored = last_token >= _RESTORED_TOKEN_MIN and not has_clock_tokens(cluster.cluster_id)
    return Origin.RESTORED if is_restored else Origin.ALONE


def _decode(data: bytes) -> Provenance | None:
    """Return the contents of the file, or None if it is corrupt or has a later format."""
    try:
        stored = msgspec.json.decode(data, type=Provenance)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
    return stored if (stored.format, stored.crc32) == (FORMAT, _crc(stored)) else None


def _crc(provenance: Provenance) -> int:
    return zlib.crc32(msgspec.json.encode(replace(provenance, crc32=0)))
