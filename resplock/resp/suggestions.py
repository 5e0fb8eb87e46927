"""Suggest a LOCK.* or RAFT.* command for a mistyped name.

Pure. Other unknown commands keep Redis's exact error text. A suggestion costs only a few dictionary lookups,
so a flood of unknown commands cannot stall the node.
"""

from collections.abc import Iterable

_NAME_BYTES_MAX = 24
_SYNONYMS = {
    b"LOCK.LOCK": b"LOCK.ACQUIRE",
    b"LOCK.TRYLOCK": b"LOCK.ACQUIRE",
    b"LOCK.SET": b"LOCK.ACQUIRE",
    b"LOCK.UNLOCK": b"LOCK.RELEASE",
    b"LOCK.DEL": b"LOCK.RELEASE",
    b"LOCK.EXTEND": b"LOCK.RENEW",
    b"LOCK.REFRESH": b"LOCK.RENEW",
    b"LOCK.EXPIRE": b"LOCK.RENEW",
    b"LOCK.INFO": b"LOCK.GET",
    b"LOCK.STATUS": b"LOCK.GET",
    b"LOCK.TTL": b"LOCK.GET",
    b"RAFT.INFO": b"RAFT.STATUS",
    b"RAFT.MEMBERS": b"RAFT.STATUS",
    b"RAFT.JOIN": b"RAFT.ADD",
}
_PREFIXES = (b"LOCK.", b"RAFT.")


def _variants(name: bytes) -> list[bytes]:
    """Return the name, and the name without each of its bytes. Names one typo apart share a variant."""
    return [name, *(name[:index] + name[index + 1 :] for index in range(len(name)))]


class Suggestions:
    """An index of the LOCK.* and RAFT.* commands by their likely misspellings."""

    def __init__(self, names: Iterable[bytes]) -> None:
        self._by_variant = {
            variant: name
            for name in names
            if name.startswith(_PREFIXES)
            for variant in _variants(name)
        }

    def hint(self, unknown: bytes) -> str:
        """Return a suggestion in parentheses, or "" if there is none."""
        if len(unknown) > _NAME_BYTES_MAX or not unknown.upper().startswith(_PREFIXES):
            return ""
        name = unknown.upper()
        matches = [_SYNONYMS.get(name), *map(self._by_variant.get, _variants(name))]
        match = next(filter(None, matches), None)
        if match is not None:
            return f"(did you mean {match.decode()}?)"
        return "(LOCK.HELP lists the lock commands)" if name.startswith(b"LOCK.") else ""
