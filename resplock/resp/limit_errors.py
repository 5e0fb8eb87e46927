"""Recognizes the error replies for a size, an element count or an amount of work that Redis would accept.

Pure. Most of these texts come from `apply`, and so are replicated state, which scripts can read. They are
therefore recognized in the encoded reply, and explained only to the client.
"""

import re
from typing import Final

from resplock.resp.error_texts import REWORDED

_LIMITS: Final = (
    # Commands and their arguments
    "argument too long: at most {} bytes are allowed, got {}",
    "command too large: at most {} bytes are allowed, got {}",
    "too many arguments: at most {} are allowed",
    "must be {} to {} bytes, got {}",
    "must be at most {} bytes, got {}",
    "string exceeds maximum allowed size",
    # Collections
    "a key has at most {} elements",
    "the elements of a key have at most {} bytes",
    "a list has at most {} items and {} bytes",
    "this command scans or copies the whole list",
    "one command returns or removes at most {} items of a list",
    "a hash, set or sorted set has at most {} elements and {} bytes",
    "this command reads or copies the whole key",
    "one command returns at most {} elements and {} bytes",
    "the pattern is too complex for a member over {} bytes",
    "a command returns {} random elements at most",
    "the keys have more than {} elements together",
    "BY and GET look at more than {} keys",
    "BY cannot compare a value over {} bytes",
    "the lengths of two values that are compared may multiply to {}",
    # Replies
    "the reply would have more than {} bytes",
    "the reply would have more than {} bytes: request each field once",
    "the values are together longer than {} bytes",
    "the payload would have more than {} bytes, which RESTORE does not take",
    "there are more than {} keys",
    "they are together longer than {} bytes",
    "they are together longer than {} bytes: use SCAN",
    "their code is together longer than {} bytes: use LIBRARYNAME",
    # Transactions
    "a transaction is limited to {} commands",
    "a transaction is limited to {} expensive commands",
    "a transaction is limited to {} bytes",
    "a connection can watch at most {} keys",
    "its replies are longer than {} bytes",
    "it takes more than {} steps",
    "not run: the replies of EXEC are limited to {} bytes",
    # Scripts and functions
    "the script is longer than {} bytes",
    "the script has more than {} tokens",
    "the script takes more than {} steps",
    "the script makes more than {} bytes",
    "the script makes a string of more than {} bytes",
    "the script returns more than {} bytes",
    "the script uses more than {} keys besides KEYS",
    "the script publishes more than {} messages",
    "the script rewrites more than {} bytes",
    "there may be {} libraries at most",
)
"""The start of each text, with `{}` for a number. A text that `REWORDED` lists must be complete."""
_PREFIXES: Final = (
    "Transaction discarded because of: ",
    r"Error compiling (?:script \(new function\)|function): ",
    "Error registering functions: ",
    r"user_(?:script|function):\d+: ",
    r"[A-Z][A-Z. -]{1,31}: ",  # the command that a binder names
)
_TEXTS: Final = (*_LIMITS, *(REWORDED[text] for text in _LIMITS if text in REWORDED))
_LIMIT_ERROR: Final = re.compile(
    "-(?:ERR|EXECABORT) (?:{}){{0,3}}((?:[\\w-]{{1,32}} (?=must be))?(?:{}))".format(
        "|".join(_PREFIXES),
        "|".join(r"\d{1,20}".join(map(re.escape, text.split("{}"))) for text in _TEXTS),
    ).encode()
)
_EXPLANATION: Final = b" (a limit of resplock, see docs/limits.md)\r\n"


def exceeded_limit(reply: bytes) -> bytes | None:
    """Return the part of a reply that names an exceeded limit, or None. It quotes no value."""
    found = _LIMIT_ERROR.match(reply)
    return found[1] if found else None


def with_explanation(reply: bytes) -> bytes:
    """Extend an error reply for an exceeded limit, so that it is not mistaken for Redis's."""
    return reply.removesuffix(b"\r\n") + _EXPLANATION
