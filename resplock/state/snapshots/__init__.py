"""Encoding, restoring and comparing the whole state.

Pure.

    codec.py         snapshot encoding and restore
    chunks.py        the chunk types of the snapshot format
    frozen_table.py  a point-in-time view of the state, for snapshots and digests
    digests.py       state digests, to detect diverged replicas
    diff.py          a key-by-key diff of two states
"""

from resplock.state.snapshots.codec import FORMAT, TableSnapshot, restore

__all__ = ["FORMAT", "TableSnapshot", "restore"]
