"""Converts between the bytes in the cluster and the text that the page shows and searches for.

Pure. Invariant: the text that `show` returns for a value finds that value.
"""

import re
import shlex
from collections.abc import Mapping

from resplock import limits
from resplock.resp.quoting import readable, truncate

_PREVIEW_BYTES = 256
_ELLIPSIS = "\N{HORIZONTAL ELLIPSIS}"
_UNKNOWN = re.compile(rf"\\(?:x[0-9a-f]{{2}}|u[0-9a-f]{{4}}|U[0-9a-f]{{8}}|[nrt])|{_ELLIPSIS}")
"""Matches what `show` puts in place of other bytes. Such text may also stand for itself."""
_FIELD = re.compile(r"(?:^|\s+)([^\s=]+)=")


def show(value: bytes) -> str:
    """Escape a value for display. One that is longer than any owner is data, so only its start is shown."""
    if len(value) <= limits.OWNER_BYTES_MAX:
        return readable(value)
    return readable(truncate(value, _PREVIEW_BYTES)) + _ELLIPSIS


def to_glob(text: str) -> bytes:
    """Convert a search text to a glob. With a `*`, it must match a whole value, and otherwise any part.

    `*` and `?` are the only wildcards, because they also match themselves, unlike brackets.
    """
    parts = [re.sub(r"[\\[]", r"\\\g<0>", part) for part in _UNKNOWN.split(text)]
    pattern = ("%s" if "*" in text else "*%s*") % "*".join(parts)
    encoded = pattern.encode()
    if len(encoded) <= limits.PATTERN_BYTES_MAX:
        return encoded
    # Leave out the middle, without splitting an escape.
    units = re.findall(rb"\\.|.", encoded, re.DOTALL)
    kept = (limits.PATTERN_BYTES_MAX - 1) // 4
    return b"".join([*units[:kept], b"*", *units[-kept:]])


def matches_metadata(text: str, metadata: Mapping[str, str]) -> bool:
    """Return whether the text is a run of `field=value` pairs as the page shows them, or lists some pairs.

    A list is written `host=web-1 "team=a b"`. Without such quoting, a value extends to the next field, as in
    `note=it's me team=b`.
    """
    shown = [f"{field}={value}" for field, value in metadata.items()]
    text = text.strip()
    if any(f" {text} " in f" {separator.join(shown)} " for separator in (" ", " \N{MIDDLE DOT} ")):
        return True
    before, *parts = _FIELD.split(text)
    pairs = [f"{field}={value}" for field, value in zip(parts[::2], parts[1::2], strict=True)]
    if not before and set(pairs) <= set(shown):
        return True
    try:
        return set(shlex.split(text)) <= set(shown)
    except ValueError:  # an unbalanced quote
        return False
