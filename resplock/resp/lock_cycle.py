"""A fast path that binds the uncontended acquire and the release of the official clients.

Pure. Each of these commands has a new owner, so `repeated_command` never matches them, and the generated
binders are interpreted even in the compiled build. Those binders define the correct result, and get every
command that is not exactly in one of these forms:

    LOCK.ACQUIRE key owner TTL ms REQUEST id
    LOCK.ACQUIRE key owner REQUEST id TTL ms
    LOCK.RELEASE key owner VERSION version
"""

from typing import Any, Final

from resplock import limits
from resplock.operations import Acquire, Release
from resplock.resp.arguments import Integer
from resplock.resp.commands import COMMANDS
from resplock.resp.validation import integer_cache
from resplock.types import DB_PREFIXES, LockName

_bind_any_acquire: Final = COMMANDS[b"LOCK.ACQUIRE"].bind
_bind_any_release: Final = COMMANDS[b"LOCK.RELEASE"].bind
_KNOWN_TTLS: Final[dict[bytes, Any]] = integer_cache(Integer(maximum=limits.TTL_MS_MAX))
"""The valid TTLs that the generated binders have recently parsed."""
_ZERO: Final = 0x30
_VERSION_DIGITS_MAX: Final = len(str(limits.VERSION_MAX))


def bind_acquire(argv: list[bytes], db: int) -> Any:
    """Bind LOCK.ACQUIRE. Raises CommandError."""
    if len(argv) == 7 and _has_valid_key_and_owner(argv):
        ttl_at, request_at = (3, 5) if argv[3] == b"TTL" else (5, 3)
        if argv[ttl_at] == b"TTL" and argv[request_at] == b"REQUEST":
            ttl_ms, request = _KNOWN_TTLS.get(argv[ttl_at + 1]), argv[request_at + 1]
            if ttl_ms is not None and 1 <= len(request) <= limits.REQUEST_BYTES_MAX:
                return Acquire(LockName(DB_PREFIXES[db] + argv[1]), argv[2], ttl_ms, request)
    return _bind_any_acquire(argv, db)


def bind_release(argv: list[bytes], db: int) -> Any:
    """Bind LOCK.RELEASE. Raises CommandError."""
    if len(argv) == 5 and argv[3] == b"VERSION" and _has_valid_key_and_owner(argv):
        digits = argv[4]
        if len(digits) <= _VERSION_DIGITS_MAX and digits.isdigit() and digits[0] != _ZERO:
            version = int(digits)
            if version <= limits.VERSION_MAX:
                return Release(LockName(DB_PREFIXES[db] + argv[1]), argv[2], version)
    return _bind_any_release(argv, db)


def _has_valid_key_and_owner(argv: list[bytes]) -> bool:
    return 1 <= len(argv[1]) <= limits.KEY_BYTES_MAX and 1 <= len(argv[2]) <= limits.OWNER_BYTES_MAX


BINDERS: Final = {b"LOCK.ACQUIRE": bind_acquire, b"LOCK.RELEASE": bind_release}
