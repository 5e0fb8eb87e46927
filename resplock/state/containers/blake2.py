"""BLAKE2b for checksums and scan positions, also on a Python in FIPS mode.

Pure. Nodes compare these digests, and clients keep cursors that contain them, so no other hash can replace
this one. A distribution may point `hashlib.blake2b` to OpenSSL, which has no `digest_size`, and rejects the
algorithm in FIPS mode. CPython's own module, which `hashlib` uses everywhere else, only requires
`usedforsecurity=False` there.
"""

from _blake2 import blake2b


def new_blake2b(size_bytes: int, data: bytes = b"") -> blake2b:
    """Return a hash object with digests of `size_bytes`, which has consumed `data`."""
    return blake2b(data, digest_size=size_bytes, usedforsecurity=False)
