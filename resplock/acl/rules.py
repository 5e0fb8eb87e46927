"""Parse ACL SETUSER rules into a `User`, and format a `User` as rules.

Pure. Rules are applied in order. The first (root) selector holds the rules outside parentheses.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Final

from msgspec.structs import replace

from resplock import limits
from resplock.acl.catalogue import CATEGORIES, Catalogue
from resplock.errors import CommandError
from resplock.operations import Bounds, KeyRule, Selector, User

ALL_KEYS: Final = KeyRule(b"*")
ALL_CHANNELS: Final = b"*"
NO_COMMANDS: Final = ("-@all",)
ALL_COMMANDS: Final = ("+@all",)
FULL_ACCESS: Final = Selector(ALL_COMMANDS, (ALL_KEYS,), (ALL_CHANNELS,), None)

_SYNTAX: Final = "Syntax error"
_UNKNOWN: Final = "Unknown command or category name in ACL"
_AFTER_ALL: Final = (
    "Adding a pattern after the * pattern (or the '{}' flag) is not valid and does not have any effect. "
    "Try '{}' to start with an empty list of {}"
)
_NO_HASH: Final = (
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
    "characters"
)
_NO_PASSWORD: Final = "The password you are trying to remove from the user does not exist"
_FIRST_OF_SUBCOMMAND: Final = "Allowing first-arg of a subcommand is not supported"
_DATABASE_RULES: Final = "Restricting a user to some databases is not supported"
_HASH: Final = re.compile(rb"[0-9a-f]{64}")
_MODULE_COMMAND: Final = re.compile(r"(bf|cf|cms|_?ft|json|tdigest|topk|ts)\.[a-z_]+(\|[a-z_]+)?")
"""Matches the commands of the modules bundled with Redis 8. Rules may name them, but have no effect."""
_BOUND: Final = re.compile(rb"max-(commands|connections|locks|waiters)=([0-9]{1,9})", re.IGNORECASE)


class RuleError(ValueError):
    """An ACL rule is invalid, or is not allowed in this position."""


def password_hash(password: bytes) -> str:
    """Return the SHA-256 hex digest under which a password is stored."""
    return sha256(password).hexdigest()


def modified(user: User, words: Sequence[bytes], catalogue: Catalogue) -> User:
    """Apply ACL SETUSER rules, and return the new user. Raises CommandError with Redis's message."""
    for word in _merged(words):
        try:
            user = _change(user, word, catalogue)
        except RuleError as error:
            shown = word.decode(errors="replace")
            raise CommandError(f"Error in ACL SETUSER modifier '{shown}': {error}") from None
    if size_of(user) > limits.USER_BYTES_MAX:
        raise CommandError(f"a user's rules must be at most {limits.USER_BYTES_MAX} bytes")
    return user


def size_of(user: User) -> int:
    """Return the approximate length of a user's rules."""
    return len(described(user))


def _merged(words: Sequence[bytes]) -> list[bytes]:
    """Join each parenthesized selector into one word, since clients send `(+get` and `~a)` separately."""
    merged: list[bytes] = []
    selector: list[bytes] = []
    for word in words:
        if not selector and word.startswith(b"(") and not word.endswith(b")"):
            selector = [word]
        elif selector:
            selector.append(word)
            if word.endswith(b")"):
                merged.append(b" ".join(selector))
                selector = []
        else:
            merged.append(word)
    if selector:
        shown = selector[0].decode(errors="replace")
        raise CommandError(f"Unmatched parenthesis in acl selector starting at '{shown}'.")
    return merged


def _change(user: User, word: bytes, catalogue: Catalogue) -> User:
    """Return the user with one rule applied. Raises RuleError."""
    if not word:
        return user
    simple = _OF_USERS.get(word.lower())
    if simple is not None:
        return simple(user)
    if word[:1] in b">#<!":
        return _change_passwords(user, word)
    if word.startswith(b"(") and word.endswith(b")"):
        selector = Selector()
        for part in word[1:-1].split():
            selector = _changed_selector(selector, part, catalogue)
        return replace(user, selectors=(*user.selectors, selector))
    if bound := _BOUND.fullmatch(word):
        name, number = bound[1].decode().lower(), int(bound[2])
        return replace(user, bounds=replace(user.bounds, **{name: number}))
    root, *others = user.selectors
    return replace(user, selectors=(_changed_selector(root, word, catalogue), *others))


_OF_USERS: Final[dict[bytes, Callable[[User], User]]] = {
    b"on": lambda user: replace(user, is_on=True),
    b"off": lambda user: replace(user, is_on=False),
    b"nopass": lambda user: replace(user, needs_no_password=True, passwords=()),
    b"resetpass": lambda user: replace(user, needs_no_password=False, passwords=()),
    b"clearselectors": lambda user: replace(user, selectors=user.selectors[:1]),
    b"reset": lambda user: User(user.name, changed_at=user.changed_at),
    # No-ops: RESTORE payloads are always validated.
    b"sanitize-payload": lambda user: user,
    b"skip-sanitize-payload": lambda user: user,
}


def _change_passwords(user: User, word: bytes) -> User:
    kind, text = word[:1], word[1:]
    if kind in b"#!":
        if not _HASH.fullmatch(text):
            raise RuleError(_NO_HASH)
        hashed = text.decode()
    else:
        hashed = password_hash(text)
    if kind in b">#":
        passwords = tuple(dict.fromkeys((*user.passwords, hashed)))
        return replace(user, needs_no_password=False, passwords=passwords)
    if hashed not in user.passwords:
        raise RuleError(_NO_PASSWORD)
    return replace(user, passwords=tuple([each for each in user.passwords if each != hashed]))


def _changed_selector(selector: Selector, word: bytes, catalogue: Catalogue) -> Selector:
    """Return the selector with one rule applied. Raises RuleError."""
    low = word.lower()
    if low in (b"allkeys", b"~*"):
        return replace(selector, keys=(ALL_KEYS,))
    if low == b"resetkeys":
        return replace(selector, keys=())
    if low in (b"allchannels", b"&*"):
        return replace(selector, channels=(ALL_CHANNELS,))
    if low == b"resetchannels":
        return replace(selector, channels=())
    if low in (b"allcommands", b"+@all"):
        return replace(selector, commands=ALL_COMMANDS)
    if low in (b"nocommands", b"-@all"):
        return replace(selector, commands=NO_COMMANDS)
    if low == b"alldbs":  # Valkey 9.1; every user can access all databases
        return selector
    if low == b"resetdbs" or low.startswith(b"db="):
        raise RuleError(_DATABASE_RULES)
    if word[:1] in b"~%":
        return _with_key_rule(selector, word)
    if word[:1] == b"&":
        if ALL_CHANNELS in selector.channels:
            raise RuleError(_AFTER_ALL.format("allchannels", "resetchannels", "channels"))
        channels = dict.fromkeys((*selector.channels, _checked_pattern(word[1:])))
        return replace(selector, channels=tuple(channels))
    if word[:1] in b"+-":
        rule = _command_rule(low.decode("latin-1"), catalogue)
        kept = [each for each in selector.commands if not _is_replaced(each[1:], rule[1:])]
        return replace(selector, commands=(*kept, rule))
    raise RuleError(_SYNTAX)


def _with_key_rule(selector: Selector, word: bytes) -> Selector:
    if ALL_KEYS in selector.keys:
        raise RuleError(_AFTER_ALL.format("allkeys", "resetkeys", "patterns"))
    reads = writes = word[:1] == b"~"
    pattern = word[1:]
    if not reads:
        uses, tilde, pattern = pattern.partition(b"~")
        letters = sorted(uses.upper().decode("latin-1"))
        if not tilde or letters not in (["R"], ["W"], ["R", "W"]):
            raise RuleError(_SYNTAX)
        reads, writes = "R" in letters, "W" in letters
    _checked_pattern(pattern)
    rules = {rule.pattern: rule for rule in selector.keys}
    known = rules.get(pattern, KeyRule(pattern, False, False))
    rules[pattern] = KeyRule(pattern, known.reads or reads, known.writes or writes)
    return replace(selector, keys=tuple(rules.values()))


def _checked_pattern(pattern: bytes) -> bytes:
    if any(byte in b" \t\n\v\f\r\0" for byte in pattern):
        raise RuleError(_SYNTAX)
    if len(pattern) > limits.PATTERN_BYTES_MAX:
        raise RuleError(f"A pattern must be at most {limits.PATTERN_BYTES_MAX} bytes")
    return pattern


def _command_rule(rule: str, catalogue: Catalogue) -> str:
    """Validate and return a `+` or `-` rule for a command or category. Raises RuleError."""
    sign, name = rule[0], rule[1:]
    if name.startswith("@"):
        if name[1:] not in CATEGORIES:
            raise RuleError(_UNKNOWN)
        return rule
    if name in catalogue or _MODULE_COMMAND.fullmatch(name):
        return rule
    command, bar, first = name.rpartition("|")
    if sign == "-" or not bar or command not in catalogue:
        raise RuleError(_UNKNOWN)
    subject = catalogue[command]
    if subject.parent:
        raise RuleError(_FIRST_OF_SUBCOMMAND)
    if not first:
        raise RuleError(_SYNTAX)
    if subject.has_subcommands:
        raise RuleError(_UNKNOWN)
    return rule


def _is_replaced(old: str, new: str) -> bool:
    """Return whether a rule for `new` supersedes one for `old`: the same name, or a subcommand of it."""
    return old != "@all" and (old == new or old.startswith(new + "|"))


# --- formatting ----------------------------------------------------------------------------------


def described(user: User) -> str:
    """Format a user's rules as ACL LIST shows them."""
    words = ["on" if user.is_on else "off"]
    if user.needs_no_password:
        words.append("nopass")
    words += [f"#{each}" for each in user.passwords]
    words += [f"max-{name}={number}" for name, number in bounds_of(user.bounds).items() if number]
    root, *others = user.selectors
    return " ".join(
        [*words, _selector_words(root), *(f"({_selector_words(each)})" for each in others)]
    )


def bounds_of(bounds: Bounds) -> dict[str, int]:
    """Return a user's quotas by name."""
    return {name: getattr(bounds, name) for name in bounds.__struct_fields__}


def _selector_words(selector: Selector) -> str:
    channels = channel_words(selector)
    if ALL_CHANNELS not in selector.channels:
        channels = f"resetchannels {channels}".rstrip()
    return " ".join(filter(None, (key_words(selector), channels, " ".join(selector.commands))))


def key_words(selector: Selector) -> str:
    """Format the selector's key patterns as ACL rules."""
    return " ".join(map(_key_word, selector.keys))


def channel_words(selector: Selector) -> str:
    """Format the selector's channel patterns as ACL rules."""
    return " ".join("&" + _text(each) for each in selector.channels)


def _key_word(rule: KeyRule) -> str:
    uses = "" if rule.reads and rule.writes else "%R" if rule.reads else "%W"
    return f"{uses}~{_text(rule.pattern)}"


def _text(pattern: bytes) -> str:
    return pattern.decode(errors="surrogateescape")
