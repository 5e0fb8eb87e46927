"""Rate-limited warnings about peers: at most one line per minute for each kind of problem and peer."""

from resplock.server.reporting.throttled_warnings import ThrottledWarnings


class PeerWarnings(ThrottledWarnings):
    """Logs rate-limited warnings about peers."""

    def warn_peer(self, kind: str, peer: str, *, code: int = 0, **fields: object) -> None:
        """Log a problem with `peer`, which is a node ID or a host.

        code: a `RejectionCode`. Each has its own rate limit, so that a routine rejection hides no other.
        """
        self.warn(kind, f"{peer}/{code}", peer=peer, **fields)
