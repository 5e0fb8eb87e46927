"""Comparisons of deadlines and TTLs, in which 0 means never.

Pure.
"""


def earlier_deadline(one_ms: int, other_ms: int) -> int:
    """Return the earlier of two deadlines, where 0 means never."""
    return min(one_ms, other_ms) if one_ms and other_ms else one_ms or other_ms


def longer_time(one_ms: int, other_ms: int) -> int:
    """Return the longer of two TTLs, or the later of two deadlines, where 0 means never."""
    return max(one_ms, other_ms) if one_ms and other_ms else 0
