"""The contents of the JSON files in `small_files`. Pure. Checksums depend on the order of the fields."""

import enum

import msgspec

from resplock import levels
from resplock.raft.entries import Member
from resplock.raft.log_reports import AckWatermark


class Identity(msgspec.Struct, frozen=True):
    """The contents of the `identity` file.

    Its format is that of the whole directory. Release 0.1 reads only format 1. Format 2 adds the feature
    level that a release must support to open it. A directory at the first level stays in format 1.
    """

    format: int
    node: str
    uuid: str
    crc32: int = 0
    level: int | msgspec.UnsetType = msgspec.UNSET
    """The highest feature level that data in the directory may require. Absent in format 1."""

    @property
    def newest_level(self) -> int:
        return levels.FIRST if self.level is msgspec.UNSET else self.level


class ClusterFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of the `cluster` file."""

    cluster_id: str
    """The cluster's ID. Empty if the node has no cluster yet, in which case the file is not written."""
    initial: tuple[Member, ...] = ()
    """The cluster's initial members, sorted by ID. Empty on a server that was added later."""
    me: Member | None = None
    """This server, as its peers know it."""
    voters: int = 0
    """The number of voters after the last membership change, or 0 if there was none."""
    format: int = 1
    crc32: int = 0

    @property
    def size(self) -> int:
        """The last recorded number of voters, or 0 if unknown."""
        return self.voters or len(self.initial)

    @property
    def is_standalone(self) -> bool:
        """Whether this is a single-node cluster, so that no other node has the data."""
        return self.size == 1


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


class Rivalry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a node remembers about other clusters across restarts."""

    rival_id: str = ""
    """The cluster that this node is waiting for, or an empty string."""
    has_yielded: bool = False


class Provenance(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of the `provenance` file."""

    uuid: str
    origin: Origin
    is_verified: bool = True
    """False from when `verification` starts to rule out another cluster until it has succeeded."""
    awaits_claims: bool = False
    """Whether a new single-node cluster has yet to wait for claims; see `membership_conflict`."""
    rivalry: Rivalry = Rivalry()
    format: int = 1
    crc32: int = 0


class MembershipClaim(msgspec.Struct, frozen=True):
    """The cluster and peer that list this node as a member, as stored in the data directory."""

    cluster_id: str
    node: str
    client_address: str
    peer_address: str


class Watermarks(msgspec.Struct, frozen=True):
    """The contents of the `marks` file."""

    format: int = 1
    marks: tuple[AckWatermark, ...] = ()
    crc32: int = 0
