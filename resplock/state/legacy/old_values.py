"""The limit on the string values that a script writes, as in 0.11.0. Pure."""

from typing import Final

from resplock.errors import LimitExceeded
from resplock.limits import ARGUMENT_BYTES_MAX
from resplock.redis.payloads import STRING_TOO_LONG_ERROR
from resplock.redis.strings import parse_key

_VALUE_POSITIONS: Final = {b"SET": 2, b"SETNX": 2, b"GETSET": 2, b"SETEX": 3, b"PSETEX": 3}


def check_string_values(argv: list[bytes], db: int) -> None:
    """Raise LimitExceeded for a string value that is too long, as the text of a caught error can be."""
    name = argv[0].upper()
    if name in _VALUE_POSITIONS:
        keys, values = [argv[1]], [argv[_VALUE_POSITIONS[name]]]
    elif name in (b"MSET", b"MSETNX") and len(argv) % 2:
        keys, values = argv[1::2], argv[2::2]
    else:
        return
    for key in keys:  # an invalid key is reported first
        parse_key(key, db)
    if max(map(len, values)) > ARGUMENT_BYTES_MAX:
        raise LimitExceeded(STRING_TOO_LONG_ERROR)
