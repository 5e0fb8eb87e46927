"""Show a value that may be a secret, such as a string key's, so that only someone who knows it recognizes it.

Pure. The history stores this form, so it must not change.
"""

import hashlib


def mask(value: bytes) -> bytes:
    """Return a short prefix and a digest of a value."""
    digest = hashlib.sha256(value).hexdigest()[:16]
    return value[: min(4, len(value) // 4)] + b"#" + digest.encode()


def is_from_lock_command(mode: str, *, has_metadata: bool) -> bool:
    """Return whether a LOCK.GET reply shows that a LOCK command created its holds. mode: its type or mode."""
    return has_metadata or mode in ("shared", "semaphore")


def may_be_value(mode: str, *, is_from_lock_command: bool) -> bool:
    """Return whether a current hold's owner must be masked, unless the history shows it.

    The owners of a hash are its field names, which are not values.
    """
    return not is_from_lock_command and mode != "hash"
