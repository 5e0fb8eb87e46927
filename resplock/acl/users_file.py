"""Parse a users file: Redis's ACL file syntax with hashed passwords, plus a revision line.

Pure. Errors name a line and the position of a word, but never quote the file, because any word could be a
misplaced password.
"""

import contextlib
import re
from collections.abc import Sequence
from itertools import dropwhile, takewhile
from typing import Final

from resplock import limits
from resplock.acl.catalog import AclCommand, Catalog
from resplock.acl.permissions import with_script_commands
from resplock.acl.rules import InvalidRuleError, parse_rules, password_hash
from resplock.errors import CommandError, ConfigError
from resplock.operations import LoadUsersFile, User, encode_batch

_HOW_TO_HASH: Final = (
    'write # followed by the output of: printf %s "$PASSWORD" | sha256sum | cut -c1-64'
)
_HASH: Final = re.compile(r"[0-9a-fA-F]{64}")
_EMPTY_PASSWORD_HASHES: Final = (password_hash(b""), password_hash(b"\n"))
"""What `printf` and `echo` pass to sha256sum if the shell variable is not set."""
_FIRST_RULE_POSITION: Final = 3
"""Error messages count words from 1, and the rules follow `user NAME`."""
_ENGLISH_RULES: Final = frozenset({"on", "off", "reset"})
"""Rules that are also ordinary words, and so may be a comment."""


class _LineError(ValueError):
    """A line is invalid. The message does not quote it."""


def parse_users_file(
    path: str, text: str, catalog: Catalog, script_commands: Sequence[AclCommand]
) -> LoadUsersFile:
    """Return the operation that commits a users file. Raises ConfigError.

    text: the file's contents, with LF line endings.
    script_commands: the commands that scripts can call.
    """
    revision = 0
    users: dict[bytes, User] = {}
    for number, line in enumerate(text.split("\n"), 1):
        try:
            words = _split_line(line)
            if not words:
                continue
            if words[0].lower() == "revision":
                if revision:
                    raise _LineError("the file already has a revision line")
                revision = _parse_revision(words)
            elif words[0].lower() == "user":
                user = with_script_commands(_parse_user(words, catalog), script_commands)
                _check_comment(line.split(), len(words), catalog)
                if user.name in users:
                    raise _LineError("an earlier line already defines this user")
                if len(users) == limits.USERS_MAX:
                    raise _LineError(f"there can be at most {limits.USERS_MAX} users")
                users[user.name] = user
            else:
                raise _LineError("expected `user NAME RULES`, `revision NUMBER` or a # comment")
        except _LineError as error:
            raise ConfigError(f"{path}, line {number}: {error}") from None
    if not revision:
        raise ConfigError(
            f"{path}: no revision; add the line `revision 1`, and raise the number with every change"
        )
    if b"default" not in users:
        raise ConfigError(
            f"{path}: the default user is not defined; add the line `user default off`, or "
            "`user default on #HASH ~* &* +@all` for clients that send only a password"
        )
    operation = LoadUsersFile(revision, path, tuple(users[name] for name in sorted(users)))
    if len(encode_batch([operation])) > limits.USERS_FILE_ENTRY_BYTES_MAX:
        raise ConfigError(
            f"{path}: the rules expand to more than {limits.USERS_FILE_ENTRY_BYTES_MAX} bytes; use "
            "fewer users or selectors"
        )
    return operation


def declared_revision(text: str) -> int:
    """Return the revision of a file that may be invalid otherwise; 0 if it has no valid revision line."""
    for line in text.split("\n"):
        # `parse_users_file` reports the errors. Here, an invalid line must not hide the revision.
        with contextlib.suppress(_LineError):
            words = _split_line(line)
            if words and words[0].lower() == "revision":
                return _parse_revision(words)
    return 0


def _split_line(line: str) -> list[str]:
    """Return a line's words without its comment. After a rule, only a lone `#` starts a comment."""
    words = line.split()
    if words and words[0].startswith("#"):
        return []
    if "#" not in words:
        return words
    start = words.index("#")
    # Read as a comment, this would silently drop the password and all later rules.
    if words[start + 1 :] and _HASH.fullmatch(words[start + 1]):
        raise _LineError("remove the space between # and the password hash")
    return words[:start]


def _check_comment(words: list[str], start: int, catalog: Catalog) -> None:
    """Reject a comment at `words[start]` that consists of rules, up to the next lone `#`.

    A template leaves such a line when the variable in `#$HASH` is not set.
    """
    after_signs = dropwhile(lambda word: word == "#", words[start:])
    comment = list(takewhile(lambda word: word != "#", after_signs))
    if _ENGLISH_RULES.issuperset(word.lower() for word in comment):
        return
    try:
        _parse_user([*words[:start], *comment], catalog)
    except _LineError:
        return  # ordinary text
    raise _LineError(
        f"word {start + 1}: a lone # starts a comment, but rules follow it; add the missing password "
        "hash, remove the #, or move the comment to a line of its own"
    )


def _parse_revision(words: list[str]) -> int:
    if len(words) == 2 and re.fullmatch(r"[0-9]{1,32}", words[1]):
        if 1 <= int(words[1]) <= limits.USERS_FILE_REVISION_MAX:
            return int(words[1])
    raise _LineError(f"the revision must be an integer from 1 to {limits.USERS_FILE_REVISION_MAX}")


def _parse_user(words: list[str], catalog: Catalog) -> User:
    # A password rule in this position means that the name is missing.
    if len(words) < 2 or words[1][0] in "#>":
        raise _LineError("expected a user name after `user`")
    name = words[1].encode()
    if b"\0" in name or len(name) > limits.USER_NAME_BYTES_MAX:
        raise _LineError(
            f"a user name must be at most {limits.USER_NAME_BYTES_MAX} bytes, without null characters"
        )
    positions = range(_FIRST_RULE_POSITION, len(words) + 1)
    rules = [_check_rule(words[position - 1], position) for position in positions]
    try:
        return parse_rules(User(name), rules, catalog)
    except InvalidRuleError as error:
        raise _LineError(f"word {positions[error.position]}: {error.reason}") from None
    except CommandError as error:
        raise _LineError(error.text) from None


def _check_rule(word: str, position: int) -> bytes:
    """Return a rule as ACL SETUSER takes it, unless it is a plaintext password or an unusable hash."""
    problem = ""
    # `>` adds a plaintext password and `<` removes one. Quotes copied from a shell command do not hide them.
    if word.lstrip("'\"").startswith((">", "<")):
        problem = "plaintext passwords are not allowed"
    elif word.startswith("#"):
        word = word.lower()
        if not _HASH.fullmatch(word[1:]):
            problem = (
                "a password hash must have 64 hexadecimal digits, and a comment starts with `# `"
            )
        elif word[1:] in _EMPTY_PASSWORD_HASHES:
            problem = "this is the hash of an empty password"
    elif _HASH.fullmatch(word):
        problem = "a password hash must start with #"
    elif word == "-":
        problem = "remove the `-` that sha256sum prints after the hash"
    if problem:
        raise _LineError(f"word {position}: {problem}; {_HOW_TO_HASH}")
    return word.encode()
