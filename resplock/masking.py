"""Show a value that may be a secret, such as a string key's, so that only someone who knows it recognizes it.

Pure. The history stores this form, so it must not change.
"""

import hashlib


def mask(value: bytes) -> bytes:
    """Return a short prefix and a digest of a value."""
    digest = hashlib.sha256(value).hexdigest()[:16]
    return value[: min(4, len(value) // 4)] + b"#" + digest.encode()
