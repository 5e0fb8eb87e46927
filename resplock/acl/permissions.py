"""Check a user's access to commands, keys and channels.

Pure. As in Redis, a single selector must allow the command together with all its keys and channels.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

from resplock import glob
from resplock.acl.catalogue import Subject
from resplock.acl.rules import ALL_CHANNELS, ALL_COMMANDS, ALL_KEYS
from resplock.errors import CommandError
from resplock.operations import Selector, User

_ONLY_EMPTY: Final = b"".__eq__


class Reason(StrEnum):
    """The kind of permission that is missing, as ACL LOG names it."""

    COMMAND = "command"
    KEY = "key"
    CHANNEL = "channel"


class KeyUse(NamedTuple):
    """A command's read or write access to a key."""

    key: bytes
    reads: bool
    writes: bool


class ChannelUse(NamedTuple):
    """A command's access to a channel, or to a channel pattern that it subscribes to."""

    name: bytes
    is_pattern: bool = False


class Denial(NamedTuple):
    """Why an ACL check failed."""

    reason: Reason
    subject: bytes
    """The name of the denied command, key or channel."""

    def error(self, user: User) -> CommandError:
        """Return the NOPERM error for the client."""
        if self.reason is Reason.COMMAND:
            return CommandError(self.explained(user), "NOPERM")
        return CommandError(f"No permissions to access a {self.reason}", "NOPERM")

    def explained(self, user: User) -> str:
        """Return a message that names the denied command, key or channel, as ACL DRYRUN shows it."""
        who, subject = _text(user.name), _text(self.subject)
        if self.reason is Reason.COMMAND:
            return f"User {who} has no permissions to run the '{subject}' command"
        return f"User {who} has no permissions to access the '{subject}' {self.reason}"


class _Rights:
    """The permission checks for one selector, with its patterns compiled."""

    def __init__(self, selector: Selector) -> None:
        self.selector = selector
        self.has_all_keys = ALL_KEYS in selector.keys
        self.has_all_channels = ALL_CHANNELS in selector.channels
        self._keys = [(_matcher(rule.pattern), rule) for rule in selector.keys]
        self._channels = [_matcher(pattern) for pattern in selector.channels]

    def allows_command(self, subject: Subject, argv: Sequence[bytes]) -> bool:
        if subject.needs_no_login or self.selector.commands == ALL_COMMANDS:
            return True
        allowed, firsts = False, set[str]()
        for rule in self.selector.commands:
            name = rule[1:]
            if name in ("@all", subject.name, subject.parent) or (
                name.removeprefix("@") in subject.categories and name.startswith("@")
            ):
                allowed, firsts = rule[0] == "+", set[str]()
            elif name.startswith(subject.name + "|"):
                firsts.add(name.removeprefix(subject.name + "|"))
        return allowed or (len(argv) > 1 and _text(argv[1]).lower() in firsts)

    def allows_key(self, use: KeyUse) -> bool:
        return self.has_all_keys or any(
            (rule.reads or not use.reads) and (rule.writes or not use.writes) and matches(use.key)
            for matches, rule in self._keys
        )

    def allows_channel(self, use: ChannelUse) -> bool:
        if self.has_all_channels:
            return True
        if use.is_pattern:
            return use.name in self.selector.channels
        return any(matches(use.name) for matches in self._channels)

    def allows_in_script(self, command: bytes) -> bool:
        commands = self.selector.in_scripts
        return commands is None or command in commands


class Permissions:
    """The permission checks for one user, across all selectors."""

    def __init__(self, user: User) -> None:
        self.user = user
        self._rights = [_Rights(selector) for selector in user.selectors]

    @cached_property
    def has_full_access(self) -> bool:
        """Whether the user may access all commands, keys and channels, so checks can be skipped."""
        return any(
            each.selector.commands == ALL_COMMANDS and each.has_all_keys and each.has_all_channels
            for each in self._rights
        )

    @cached_property
    def simple_keys(self) -> Callable[[bytes], bool] | None:
        """A fast predicate for key access; None if access depends on the command or the access mode."""
        [first, *others] = self._rights
        if others or not all(rule.reads and rule.writes for rule in first.selector.keys):
            return None
        patterns = [rule.pattern for rule in first.selector.keys]
        if first.has_all_keys:
            return _always
        if len(patterns) == 1:
            return _matcher(patterns[0])
        return lambda key: first.allows_key(KeyUse(key, True, True))

    def denial(
        self,
        subject: Subject,
        argv: Sequence[bytes],
        keys: Sequence[KeyUse],
        channels: Sequence[ChannelUse],
    ) -> Denial | None:
        """Return why the user may not run the command, or None if it is allowed.

        If several selectors deny it, report the one that came closest to allowing it, as Redis does.
        """
        nearest = (0, 0, Denial(Reason.COMMAND, subject.name.encode()))
        for rights in self._rights:
            if not rights.allows_command(subject, argv):
                continue
            found = _first(keys, rights.allows_key)
            if found is not None:
                denied = 1, found, Denial(Reason.KEY, keys[found].key)
            else:
                found = _first(channels, rights.allows_channel)
                if found is None:
                    return None
                denied = 2, found, Denial(Reason.CHANNEL, channels[found].name)
            if denied[:2] >= nearest[:2]:
                nearest = denied
        return nearest[2]

    def denial_in_script(
        self, command: bytes, keys: Sequence[KeyUse], channels: Sequence[ChannelUse]
    ) -> Denial | None:
        """Return why a script running as this user may not call the command, or None if it is allowed."""
        reason = Reason.COMMAND
        for rights in self._rights:
            if not rights.allows_in_script(command):
                continue
            if not all(map(rights.allows_key, keys)):
                reason = Reason.KEY
            elif not all(map(rights.allows_channel, channels)):
                reason = Reason.CHANNEL
            else:
                return None
        return Denial(reason, command.lower())

    def may_subscribe(self, use: ChannelUse) -> bool:
        """Return whether any selector allows the channel, regardless of the command."""
        return any(rights.allows_channel(use) for rights in self._rights)

    def may_read(self, key: bytes) -> bool:
        """Return whether any selector allows reading the key, regardless of the command."""
        return any(rights.allows_key(KeyUse(key, True, False)) for rights in self._rights)

    def may_read_all(self, command: Subject | bytes) -> bool:
        """Return whether the user may read all keys with `command`. Scripts pass the command's name."""
        return any(
            each.allows_in_script(command)
            if isinstance(command, bytes)
            else each.allows_command(command, ())
            for each in self._rights
            if any(rule.pattern == b"*" and rule.reads for rule in each.selector.keys)
        )

    def may_write(self, key: bytes) -> bool:
        """Return whether any selector allows writing the key, regardless of the command."""
        return any(rights.allows_key(KeyUse(key, False, True)) for rights in self._rights)


_Use: TypeAlias = KeyUse | ChannelUse


def _first(uses: Sequence[_Use], allows: Callable[..., bool]) -> int | None:
    """Return the position of the first denied key or channel; None if all are allowed."""
    return next((at for at, use in enumerate(uses) if not allows(use)), None)


def _always(_: bytes) -> bool:
    return True


def _matcher(pattern: bytes) -> Callable[[bytes], bool]:
    return glob.compile(pattern) if pattern else _ONLY_EMPTY


def _text(name: bytes) -> str:
    return name.decode(errors="surrogateescape")


def callable_in_scripts(
    selector: Selector, subjects: Iterable[Subject]
) -> tuple[bytes, ...] | None:
    """Return the upper-case names of the `subjects` that the selector allows; None if it has +@all only."""
    if selector.commands == ALL_COMMANDS:
        return None
    rights = _Rights(selector)
    return tuple(
        [each.name.upper().encode() for each in subjects if rights.allows_command(each, ())]
    )
