"""Parse ACL SETUSER rules into a `User`, and format a `User` as rules.

Pure. Rules are applied in order. The first (root) selector holds the rules outside parentheses.

Rules may name any command, subcommand or category of Redis 8.8 (including its modules) and Valkey 9.1. Names
that resplock does not implement have no effect. Valkey's `alldbs` is accepted, but `db=` and `resetdbs` are
rejected, because resplock cannot restrict a user to specific databases.
"""

import re
from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Final

from msgspec.structs import replace

from resplock import limits
from resplock.acl.catalog import CATEGORIES, Catalog
from resplock.errors import CommandError
from resplock.operations import KeyRule, Selector, User, UserQuotas

ALL_KEYS: Final = KeyRule(b"*")
ALL_CHANNELS: Final = b"*"
NO_COMMANDS: Final = ("-@all",)
ALL_COMMANDS: Final = ("+@all",)
FULL_ACCESS: Final = Selector(ALL_COMMANDS, (ALL_KEYS,), (ALL_CHANNELS,), None)

_SYNTAX_ERROR: Final = "Syntax error"
_UNKNOWN_NAME_ERROR: Final = "Unknown command or category name in ACL"
_PATTERN_AFTER_WILDCARD_ERROR: Final = (
    "Adding a pattern after the * pattern (or the '{}' flag) is not valid and does not have any effect. "
    "Try '{}' to start with an empty list of {}"
)
_INVALID_HASH_ERROR: Final = (
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
    "characters"
)
_NO_SUCH_PASSWORD_ERROR: Final = (
    "The password you are trying to remove from the user does not exist"
)
_SUBCOMMAND_FIRST_ARG_ERROR: Final = "Allowing first-arg of a subcommand is not supported"
_DATABASE_RULE_ERROR: Final = "Restricting a user to some databases is not supported"
_HASH: Final = re.compile(rb"[0-9a-f]{64}")
_MODULE_COMMAND: Final = re.compile(r"(bf|cf|cms|_?ft|json|tdigest|topk|ts)\.[a-z_]+(\|[a-z_]+)?")
"""Matches the commands of the modules bundled with Redis 8. Rules may name them, but have no effect."""
_QUOTA_RULE: Final = re.compile(
    rb"max-(commands|connections|locks|waiters)=([0-9]{1,9})", re.IGNORECASE
)


class RuleError(ValueError):
    """An ACL rule is invalid, or is not allowed in this position."""


class InvalidRuleError(ValueError):
    """Redis's message for an invalid rule, with details that do not quote the rule."""

    def __init__(self, text: str, position: int, reason: str) -> None:
        """position: the zero-based index of the word at which the rule starts."""
        super().__init__(text)
        self.position = position
        self.reason = reason


def password_hash(password: bytes) -> str:
    """Return the SHA-256 hex digest under which a password is stored."""
    return sha256(password).hexdigest()


def apply_rules(user: User, words: Sequence[bytes], catalog: Catalog) -> User:
    """Apply ACL SETUSER rules, and return the new user. Raises CommandError with Redis's message."""
    try:
        return parse_rules(user, words, catalog)
    except InvalidRuleError as error:
        raise CommandError(str(error)) from None


def parse_rules(user: User, words: Sequence[bytes], catalog: Catalog) -> User:
    """Like `apply_rules`, but raise InvalidRuleError for an error in a single rule."""
    for position, word in _merge_selectors(words):
        try:
            user = _apply_rule(user, word, catalog)
        except RuleError as error:
            shown = word.decode(errors="replace")
            text = f"Error in ACL SETUSER modifier '{shown}': {error}"
            raise InvalidRuleError(text, position, str(error)) from None
    if rules_size(user) > limits.USER_BYTES_MAX:
        raise CommandError(f"a user's rules must be at most {limits.USER_BYTES_MAX} bytes")
    return user


def rules_size(user: User) -> int:
    """Return the approximate length of a user's rules."""
    return len(format_rules(user))


def _merge_selectors(words: Sequence[bytes]) -> list[tuple[int, bytes]]:
    """Return each rule with the index of its first word.

    A parenthesized selector is joined into one rule, since clients send `(+get` and `~a)` separately.
    """
    merged: list[tuple[int, bytes]] = []
    selector: list[bytes] = []
    for position, word in enumerate(words):
        if not selector and word.startswith(b"(") and not word.endswith(b")"):
            selector = [word]
        elif selector:
            selector.append(word)
            if word.endswith(b")"):
                merged.append((position + 1 - len(selector), b" ".join(selector)))
                selector = []
        else:
            merged.append((position, word))
    if selector:
        shown = selector[0].decode(errors="replace")
        text = f"Unmatched parenthesis in acl selector starting at '{shown}'."
        raise InvalidRuleError(text, len(words) - len(selector), "Unmatched parenthesis")
    return merged


def _apply_rule(user: User, word: bytes, catalog: Catalog) -> User:
    """Return the user with one rule applied. Raises RuleError."""
    # As in Redis, an empty rule is ignored.
    if not word:
        return user
    simple = _USER_RULES.get(word.lower())
    if simple is not None:
        return simple(user)
    if word[:1] in b">#<!":
        return _apply_password_rule(user, word)
    if word.startswith(b"(") and word.endswith(b")"):
        selector = Selector()
        for part in word[1:-1].split():
            selector = _apply_selector_rule(selector, part, catalog)
        return replace(user, selectors=(*user.selectors, selector))
    if quota := _QUOTA_RULE.fullmatch(word):
        name, number = quota[1].decode().lower(), int(quota[2])
        return replace(user, quotas=replace(user.quotas, **{name: number}))
    root, *others = user.selectors
    return replace(user, selectors=(_apply_selector_rule(root, word, catalog), *others))


_USER_RULES: Final[dict[bytes, Callable[[User], User]]] = {
    b"on": lambda user: replace(user, is_enabled=True),
    b"off": lambda user: replace(user, is_enabled=False),
    b"nopass": lambda user: replace(user, is_nopass=True, passwords=()),
    b"resetpass": lambda user: replace(user, is_nopass=False, passwords=()),
    b"clearselectors": lambda user: replace(user, selectors=user.selectors[:1]),
    b"reset": lambda user: User(user.name, changed_at=user.changed_at),
    # No-ops: RESTORE payloads are always validated.
    b"sanitize-payload": lambda user: user,
    b"skip-sanitize-payload": lambda user: user,
}


def _apply_password_rule(user: User, word: bytes) -> User:
    """Add (`>password`, `#hash`) or remove (`<password`, `!hash`) a password. Raises RuleError."""
    kind, text = word[:1], word[1:]
    if kind in b"#!":
        if not _HASH.fullmatch(text):
            raise RuleError(_INVALID_HASH_ERROR)
        hashed = text.decode()
    else:
        hashed = password_hash(text)
    if kind in b">#":
        passwords = tuple(dict.fromkeys((*user.passwords, hashed)))
        return replace(user, is_nopass=False, passwords=passwords)
    if hashed not in user.passwords:
        raise RuleError(_NO_SUCH_PASSWORD_ERROR)
    return replace(user, passwords=tuple([each for each in user.passwords if each != hashed]))


def _apply_selector_rule(selector: Selector, word: bytes, catalog: Catalog) -> Selector:
    """Return the selector with one rule applied. Raises RuleError."""
    lower = word.lower()
    if lower in (b"allkeys", b"~*"):
        return replace(selector, keys=(ALL_KEYS,))
    if lower == b"resetkeys":
        return replace(selector, keys=())
    if lower in (b"allchannels", b"&*"):
        return replace(selector, channels=(ALL_CHANNELS,))
    if lower == b"resetchannels":
        return replace(selector, channels=())
    if lower in (b"allcommands", b"+@all"):
        return replace(selector, commands=ALL_COMMANDS)
    if lower in (b"nocommands", b"-@all"):
        return replace(selector, commands=NO_COMMANDS)
    if lower == b"alldbs":  # Valkey 9.1; every user can access all databases
        return selector
    if lower == b"resetdbs" or lower.startswith(b"db="):
        raise RuleError(_DATABASE_RULE_ERROR)
    if word[:1] in b"~%":
        return _apply_key_rule(selector, word)
    if word[:1] == b"&":
        if ALL_CHANNELS in selector.channels:
            raise RuleError(
                _PATTERN_AFTER_WILDCARD_ERROR.format("allchannels", "resetchannels", "channels")
            )
        channels = dict.fromkeys((*selector.channels, _check_pattern(word[1:])))
        return replace(selector, channels=tuple(channels))
    if word[:1] in b"+-":
        rule = _command_rule(lower.decode("latin-1"), catalog)
        kept = [each for each in selector.commands if not _is_superseded(each[1:], rule[1:])]
        return replace(selector, commands=(*kept, rule))
    raise RuleError(_SYNTAX_ERROR)


def _apply_key_rule(selector: Selector, word: bytes) -> Selector:
    """Add a key pattern: `~pattern` for full access, or `%R~`, `%W~` or `%RW~` followed by the pattern.

    Access that an earlier rule gave for the same pattern is kept. Raises RuleError.
    """
    if ALL_KEYS in selector.keys:
        raise RuleError(_PATTERN_AFTER_WILDCARD_ERROR.format("allkeys", "resetkeys", "patterns"))
    reads = writes = word[:1] == b"~"
    pattern = word[1:]
    if not reads:
        access, tilde, pattern = pattern.partition(b"~")
        letters = sorted(access.upper().decode("latin-1"))
        if not tilde or letters not in (["R"], ["W"], ["R", "W"]):
            raise RuleError(_SYNTAX_ERROR)
        reads, writes = "R" in letters, "W" in letters
    _check_pattern(pattern)
    rules = {rule.pattern: rule for rule in selector.keys}
    known = rules.get(pattern, KeyRule(pattern, False, False))
    rules[pattern] = KeyRule(pattern, known.reads or reads, known.writes or writes)
    return replace(selector, keys=tuple(rules.values()))


def _check_pattern(pattern: bytes) -> bytes:
    """Return the pattern if it is valid. As in Redis, whitespace and NUL are not, because ACL LIST and ACL
    files separate rules with spaces.
    """
    if any(byte in b" \t\n\v\f\r\0" for byte in pattern):
        raise RuleError(_SYNTAX_ERROR)
    if len(pattern) > limits.PATTERN_BYTES_MAX:
        raise RuleError(f"A pattern must be at most {limits.PATTERN_BYTES_MAX} bytes")
    return pattern


def _command_rule(rule: str, catalog: Catalog) -> str:
    """Validate and return a `+` or `-` rule for a command or category. Raises RuleError."""
    sign, name = rule[0], rule[1:]
    if name.startswith("@"):
        if name[1:] not in CATEGORIES:
            raise RuleError(_UNKNOWN_NAME_ERROR)
        return rule
    if name in catalog or _MODULE_COMMAND.fullmatch(name):
        return rule
    # What remains is `+command|argument`, which allows a command only with that first argument. As in Redis,
    # it cannot deny, and is not for subcommands or for commands that have them.
    command, bar, first = name.rpartition("|")
    if sign == "-" or not bar or command not in catalog:
        raise RuleError(_UNKNOWN_NAME_ERROR)
    subject = catalog[command]
    if subject.parent:
        raise RuleError(_SUBCOMMAND_FIRST_ARG_ERROR)
    if not first:
        raise RuleError(_SYNTAX_ERROR)
    if subject.has_subcommands:
        raise RuleError(_UNKNOWN_NAME_ERROR)
    return rule


def _is_superseded(old: str, new: str) -> bool:
    """Return whether a rule for `new` supersedes one for `old`: the same name, or a subcommand of it."""
    # The leading `+@all` or `-@all` is the baseline that all later rules modify, so it always stays.
    return old != "@all" and (old == new or old.startswith(new + "|"))


# --- formatting ----------------------------------------------------------------------------------


def format_rules(user: User) -> str:
    """Format a user's rules as ACL LIST shows them."""
    words = ["on" if user.is_enabled else "off"]
    if user.is_nopass:
        words.append("nopass")
    words += [f"#{each}" for each in user.passwords]
    words += [
        f"max-{name}={number}" for name, number in quotas_by_name(user.quotas).items() if number
    ]
    root, *others = user.selectors
    return " ".join(
        [*words, _format_selector(root), *(f"({_format_selector(each)})" for each in others)]
    )


def quotas_by_name(bounds: UserQuotas) -> dict[str, int]:
    """Return a user's quotas by name."""
    return {name: getattr(bounds, name) for name in bounds.__struct_fields__}


def _format_selector(selector: Selector) -> str:
    channels = format_channel_patterns(selector)
    # Redis prints this too, so that the rules mean the same under any `acl-pubsub-default`.
    if ALL_CHANNELS not in selector.channels:
        channels = f"resetchannels {channels}".rstrip()
    return " ".join(
        filter(None, (format_key_patterns(selector), channels, " ".join(selector.commands)))
    )


def format_key_patterns(selector: Selector) -> str:
    """Format the selector's key patterns as ACL rules."""
    return " ".join(map(_format_key_rule, selector.keys))


def format_channel_patterns(selector: Selector) -> str:
    """Format the selector's channel patterns as ACL rules."""
    return " ".join("&" + _decode(each) for each in selector.channels)


def _format_key_rule(rule: KeyRule) -> str:
    access = "" if rule.reads and rule.writes else "%R" if rule.reads else "%W"
    return f"{access}~{_decode(rule.pattern)}"


def _decode(pattern: bytes) -> str:
    return pattern.decode(errors="surrogateescape")
