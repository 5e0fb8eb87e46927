"""Encodes binary keys reversibly as IDs for use in URLs.

Pure.
"""

from urllib.parse import quote_from_bytes, unquote_to_bytes


def encode_key(key: bytes) -> str:
    """Percent-encode a key."""
    return quote_from_bytes(key, safe="")


def decode_key(id: str) -> bytes:
    """Decode an ID to its key; the inverse of `encode_key`."""
    return unquote_to_bytes(id)
