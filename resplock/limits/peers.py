"""Limits that a node enforces on the messages of its peers.

Pure. A released value must never change, because two releases form one cluster in an upgrade. With a higher
value, the older nodes would reject this node's messages; with a lower one, it would reject theirs. To send
smaller messages, add a local limit.
"""

from typing import Final

ARGUMENTS_MAX = 1024
"""Arguments per command. Some commands, such as CLIENT LIST, are relayed to peers."""
BATCH_COMMANDS_MAX = 4096
"""Commands per log entry."""
BATCH_BYTES_MAX = 4 << 20
"""Approximate size limit of one entry's commands."""
APPEND_BYTES_MAX: Final = 4 << 20
"""Bytes of entries in one AppendEntries message. A single larger entry is sent alone."""
LEADER_PRIORITY_MAX: Final = 1_000
APPLY_ERROR_CHARACTERS_MAX: Final = 500
"""An apply error's text is truncated to this length when it is sent to peers."""
READS_FORWARDED_MAX = 12
"""Queries per forwarded message. Each query can be as large as `COMMAND_BYTES_MAX`, and its answer as
`LIST_BYTES_MAX` or `VALUES_BYTES_MAX`.
"""
TOMBSTONES_MAX: Final = 256
"""Removed servers that a configuration records. The oldest is dropped first."""
PEER_HANDSHAKE_BYTES_MAX: Final = 32 * 1024
"""Size of the handshake frame on a peer connection, in each direction."""
PEER_COMMANDS_BYTES_MAX = 24 << 20
"""Size of a frame with forwarded commands or their answers."""
SNAPSHOT_CHUNK_BYTES_MAX = 256 * 1024
"""Snapshot bytes per message between nodes."""
SNAPSHOT_WINDOW_BYTES: Final = 8 * SNAPSHOT_CHUNK_BYTES_MAX
"""Unacknowledged snapshot bytes in flight."""
