"""Persist where this server's cluster came from, and which startup checks it has yet to pass.

I/O layer. These facts decide whether a node may serve while another cluster might exist. Neither the members
nor the fencing tokens reveal them reliably, because both can change before a check has ended.

The `provenance` file is one line of JSON. It names the server that it applies to, because releases up to
0.6.0 kept it when they started over as a new server. Without an applicable file, the facts are derived once,
from the cluster file and the data, and then stored.
"""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.limits import MICROSECOND_TOKEN_MIN
from resplock.server.disk.file_contents import ClusterFile, Origin, Provenance, Rivalry
from resplock.server.disk.small_files import PROVENANCE
from resplock.server.membership.formation import initial_token_of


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
        uuid = self.current.uuid
        try:
            stored = PROVENANCE.read(self._directory)
        except StorageError as error:
            self._fatal(error)
            return
        if stored is not None and stored.uuid == uuid:
            self.current = stored
            return
        origin = _derive_origin(cluster, last_token)
        self._store(Provenance(uuid, origin, awaits_claims=origin is Origin.ALONE and is_new))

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
            PROVENANCE.write(self._directory, provenance)
        except StorageError as error:
            self._fatal(error)
        self.current = provenance


def _derive_origin(cluster: ClusterFile, last_token: int) -> Origin:
    """Return the origin of a server that has none stored: a new one, or one from an earlier release."""
    if len(cluster.initial) != 1:
        return Origin.FORMED if cluster.initial else Origin.JOINED
    # An earlier release's restore raised the tokens to microseconds, but did not say so in the ID.
    is_restored = (
        last_token >= MICROSECOND_TOKEN_MIN and initial_token_of(cluster.cluster_id) == "one"
    )
    return Origin.RESTORED if is_restored else Origin.ALONE
