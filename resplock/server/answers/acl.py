"""Handlers of the ACL subcommands.

ACL SETUSER is a compare-and-swap: this node applies the rules to its copy of the user, and proposes the
complete new user. If another client has modified the user meanwhile, the change is recomputed and retried.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from resplock.acl.catalogue import CATEGORIES
from resplock.acl.permissions import callable_in_scripts
from resplock.acl.rules import bounds_of, channel_words, described, key_words, modified
from resplock.errors import CommandError
from resplock.operations import DeleteUsers, Numbers, Operation, PutUser, Result, Selector, User
from resplock.resp import introspection
from resplock.resp.access import CATALOGUE, IN_SCRIPTS
from resplock.resp.binder import Call
from resplock.resp.checks import parse_integer
from resplock.resp.commands import find
from resplock.resp.quoting import verbatim
from resplock.resp.values import Members
from resplock.server.answers.context import OK, Handler, ServerContext
from resplock.server.clients.access import DEFAULT, Access
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.clocks import unix_ms

_BITS_DEFAULT = 256
_ENTRIES_DEFAULT = 10
_LOOK_EVERY_S = 0.002
_TRIES_MAX = 20
"""The maximum number of attempts for a change that conflicts with concurrent changes to the same user."""


def whoami(_: ServerContext, connection: Connection, __: Call) -> Any:
    return connection.access.user.name


def users(context: ServerContext, _: Connection, __: Call) -> Any:
    return [user.name for user in context.clients.logins.all()]


def list_(context: ServerContext, _: Connection, __: Call) -> Any:
    return [
        b"user %b %b" % (user.name, described(user).encode(errors="surrogateescape"))
        for user in context.clients.logins.all()
    ]


def get_user(context: ServerContext, _: Connection, call: Call) -> Any:
    user = context.clients.logins.get(call.values["username"])
    if user is None:
        return None
    flags = ("on" if user.is_on else "off", *(("nopass",) if user.needs_no_password else ()))
    root, *others = user.selectors
    shown = {
        "flags": Members(flags),
        "passwords": list(user.passwords),
        **_described(root),
        "selectors": [_described(each) for each in others],
    }
    bounds = {name: number for name, number in bounds_of(user.bounds).items() if number}
    return {**shown, "limits": bounds} if bounds else shown


def _described(selector: Selector) -> dict[str, Any]:
    return {
        "commands": " ".join(selector.commands),
        "keys": key_words(selector).encode(errors="surrogateescape"),
        "channels": channel_words(selector).encode(errors="surrogateescape"),
    }


def categories(_: ServerContext, __: Connection, call: Call) -> Any:
    """Handle ACL CAT."""
    category = call.values["category"]
    if category is None:
        return introspection.categories()
    names = introspection.names(category)
    if not names and category.decode("latin-1").lower() not in CATEGORIES:
        shown = category.decode(errors="replace")
        raise CommandError(f"Unknown category '{shown}'")
    return names


def generate_password(_: ServerContext, __: Connection, call: Call) -> Any:
    """Handle ACL GENPASS."""
    bits = _BITS_DEFAULT if call.values["bits"] is None else call.values["bits"]
    digits = (bits + 3) // 4
    return secrets.token_hex((digits + 1) // 2)[:digits]


def dry_run(context: ServerContext, _: Connection, call: Call) -> Any:
    """Handle ACL DRYRUN: reply OK if a user may run a command, or else with the reason for the denial."""
    name, argv = call.values["username"], list(call.values["command"])
    user = context.clients.logins.get(name)
    if user is None:
        raise CommandError(f"User '{verbatim(name)}' not found")
    try:
        command = find(argv)
    except CommandError:
        raise CommandError(f"Command '{verbatim(argv[0])}' not found") from None
    if not command.has_arity(argv):
        raise command.wrong_arity()
    denial = Access(user).denial(command, argv)
    return OK if denial is None else denial.explained(user)


def log(context: ServerContext, _: Connection, call: Call) -> Any:
    denials = context.clients.logins.denials
    wanted = call.values["operation"]
    if wanted is not None and wanted.upper() == b"RESET":
        denials.reset()
        return OK
    count = _ENTRIES_DEFAULT if wanted is None else parse_integer(wanted)
    if count is None:
        raise CommandError("value is not an integer or out of range")
    now_ms = unix_ms()
    return [
        {
            "count": each.count,
            "reason": each.reason,
            "context": each.context,
            "object": each.subject,
            "username": each.user,
            "age-seconds": (now_ms - each.last_ms) / 1000,
            "client-info": each.client,
            "entry-id": each.id,
            "timestamp-created": each.first_ms,
            "timestamp-last-updated": each.last_ms,
        }
        for each in denials.latest(max(count, 0))
    ]


# --- changes -------------------------------------------------------------------------------------


def set_user(context: ServerContext, connection: Connection, call: Call) -> Any:
    """Handle ACL SETUSER."""
    name, words = call.values["username"], call.values["rules"]
    if any(byte in b" \t\n\v\f\r\0" for byte in name):
        raise CommandError("Usernames can't contain spaces or null characters")
    logins = context.clients.logins

    def change() -> Operation:
        _check_is_allowed(connection, call)
        known = logins.get(name) or User(name)
        user = modified(known, words, CATALOGUE)
        selectors = tuple(
            [
                replace(each, in_scripts=callable_in_scripts(each, IN_SCRIPTS))
                for each in user.selectors
            ]
        )
        return PutUser(replace(user, selectors=selectors), known.changed_at)

    return _submit(context, connection, change, lambda _: OK)


def delete_users(context: ServerContext, connection: Connection, call: Call) -> Any:
    """Handle ACL DELUSER."""
    names = call.values["usernames"]
    if DEFAULT in names:
        raise CommandError("The 'default' user cannot be removed")
    return _submit(context, connection, lambda: DeleteUsers(names), lambda count: count)


def _check_is_allowed(connection: Connection, call: Call) -> None:
    """Raise NOPERM if the client has lost permission to modify users. Checked on every attempt."""
    if denial := connection.access.denial(call.command, call.argv):
        raise denial.error(connection.access.user)


def _submit(
    context: ServerContext,
    connection: Connection,
    work_out: Callable[[], Operation],
    reply: Callable[[int], Any],
) -> Any:
    operation = work_out()  # may raise CommandError, so call it before `await_delivery`
    connection.await_delivery()
    _Change(context, connection, work_out, reply).submit(operation)
    return REPLIES_LATER


class _Change:
    """The engine client for ACL SETUSER and ACL DELUSER. Replies once this node has applied the change."""

    sender: Final = b""

    def __init__(
        self,
        context: ServerContext,
        connection: Connection,
        work_out: Callable[[], Operation],
        reply: Callable[[int], Any],
    ) -> None:
        """work_out: builds the operation from the current users.
        reply: returns the reply value, given the number of changed users.
        """
        self._context = context
        self.connection = connection
        self._work_out = work_out
        self._reply = reply
        self._tries = 0

    def submit(self, operation: Operation) -> None:
        """Propose the change."""
        self._tries += 1
        self._context.engine.submit(self, [operation])

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        if not isinstance(result, Numbers):
            self.connection.deliver(results)
            return
        count, index = result.values
        if self._context.engine.node.table.users.changed_at >= index:
            self._go_on(count, results)
        else:
            self._context.run_in_background(self._wait(index, count, results))

    def abort(self) -> None:
        self.connection.abort()

    async def _wait(self, index: int, count: int, results: Sequence[Result]) -> None:
        """Poll until this follower has applied the change at `index`, then continue."""
        pause_s = _LOOK_EVERY_S
        while self._context.engine.node.table.users.changed_at < index:
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, 1.0)
        self._go_on(count, results)

    def _go_on(self, count: int, results: Sequence[Result]) -> None:
        """Reply, or recompute and retry the change after a conflict (a negative `count`)."""
        connection = self.connection
        if count >= 0:
            connection.finish(lambda: connection.output.reply(self._reply(count)))
            return
        try:
            if self._tries >= _TRIES_MAX:
                raise CommandError("too many concurrent changes to this user: try again", "BUSY")
            self.submit(self._work_out())
        except CommandError as error:
            connection.deliver([error])


HANDLERS: dict[str, Handler] = {
    "ACL CAT": categories,
    "ACL DELUSER": delete_users,
    "ACL DRYRUN": dry_run,
    "ACL GENPASS": generate_password,
    "ACL GETUSER": get_user,
    "ACL LIST": list_,
    "ACL LOG": log,
    "ACL SETUSER": set_user,
    "ACL USERS": users,
    "ACL WHOAMI": whoami,
}
