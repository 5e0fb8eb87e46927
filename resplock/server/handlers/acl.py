"""Handlers of the ACL subcommands.

ACL SETUSER is a compare-and-swap: this node applies the rules to its copy of the user, and proposes the
complete new user. If another client has modified the user meanwhile, the change is recomputed and retried.
"""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from typing import Any, Final

from resplock.acl.catalog import CATEGORIES
from resplock.acl.permissions import with_script_commands
from resplock.acl.rules import (
    apply_rules,
    format_channel_patterns,
    format_key_patterns,
    format_rules,
    quotas_by_name,
)
from resplock.errors import CommandError
from resplock.integers import parse_integer
from resplock.operations import AclDelUser, AclSetUser, Numbers, Operation, Result, Selector, User
from resplock.resp import introspection
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS
from resplock.resp.commands import find
from resplock.resp.local_call import LocalCall
from resplock.resp.quoting import verbatim
from resplock.resp.values import RespSet
from resplock.server.clients.access_control.access import DEFAULT_USER, Access
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.clocks import unix_ms
from resplock.server.handlers.context import OK, Handler, ServerContext

_GENPASS_BITS_DEFAULT = 256
_LOG_ENTRIES_DEFAULT = 10
_POLL_INTERVAL_S = 0.002
_ATTEMPTS_MAX = 20
"""The maximum number of attempts for a change that conflicts with concurrent changes to the same user."""


def acl_whoami(_: ServerContext, connection: Connection, __: LocalCall) -> Any:
    return connection.login.access.user.name


def acl_users(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return [user.name for user in context.clients.auth.all()]


def acl_list(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    return [
        b"user %b %b" % (user.name, format_rules(user).encode(errors="surrogateescape"))
        for user in context.clients.auth.all()
    ]


def acl_getuser(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    user = context.clients.auth.get(call.values["username"])
    if user is None:
        return None
    flags = ("on" if user.is_enabled else "off", *(("nopass",) if user.is_nopass else ()))
    root, *others = user.selectors
    fields = {
        "flags": RespSet(flags),
        "passwords": list(user.passwords),
        **_selector_fields(root),
        "selectors": [_selector_fields(each) for each in others],
    }
    bounds = {name: number for name, number in quotas_by_name(user.quotas).items() if number}
    # Redis has no `limits` field, so it appears only for users that have limits.
    return {**fields, "limits": bounds} if bounds else fields


def _selector_fields(selector: Selector) -> dict[str, Any]:
    return {
        "commands": " ".join(selector.commands),
        "keys": format_key_patterns(selector).encode(errors="surrogateescape"),
        "channels": format_channel_patterns(selector).encode(errors="surrogateescape"),
    }


def acl_cat(_: ServerContext, __: Connection, call: LocalCall) -> Any:
    """Handle ACL CAT."""
    category = call.values["category"]
    if category is None:
        return introspection.acl_categories()
    names = introspection.command_names(category)
    if not names and category.decode("latin-1").lower() not in CATEGORIES:
        shown = category.decode(errors="replace")
        raise CommandError(f"Unknown category '{shown}'")
    return names


def acl_genpass(_: ServerContext, __: Connection, call: LocalCall) -> Any:
    """Handle ACL GENPASS."""
    bits = _GENPASS_BITS_DEFAULT if call.values["bits"] is None else call.values["bits"]
    # Round up to whole hex digits, and then to whole bytes.
    digits = (bits + 3) // 4
    return secrets.token_hex((digits + 1) // 2)[:digits]


def acl_dryrun(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    """Handle ACL DRYRUN: reply OK if a user may run a command, or else with the reason for the denial."""
    name, argv = call.values["username"], list(call.values["command"])
    user = context.clients.auth.get(name)
    if user is None:
        raise CommandError(f"User '{verbatim(name)}' not found")
    try:
        command = find(argv)
    except CommandError:
        raise CommandError(f"Command '{verbatim(argv[0])}' not found") from None
    if not command.matches_arity(argv):
        raise command.wrong_arity()
    denial = Access(user).denial(command, argv)
    return OK if denial is None else denial.detailed_message(user)


def acl_log(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    denials = context.clients.auth.acl_log
    argument = call.values["operation"]
    if argument is not None and argument.upper() == b"RESET":
        denials.reset()
        return OK
    count = _LOG_ENTRIES_DEFAULT if argument is None else parse_integer(argument)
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


def acl_setuser(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle ACL SETUSER."""
    name, words = call.values["username"], call.values["rules"]
    if any(byte in b" \t\n\v\f\r\0" for byte in name):
        raise CommandError("Usernames can't contain spaces or null characters")
    if context.protection is not None:
        context.protection.check_user_change()
    auth = context.clients.auth

    def change() -> Operation:
        _check_is_allowed(connection, call)
        known = auth.get(name) or User(name)
        user = apply_rules(known, words, COMMAND_CATALOG)
        return AclSetUser(with_script_commands(user, SCRIPT_CALLABLE_COMMANDS), known.changed_at)

    return _submit(context, connection, change, lambda _: OK)


def acl_deluser(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle ACL DELUSER."""
    names = call.values["usernames"]
    if DEFAULT_USER in names:
        raise CommandError("The 'default' user cannot be removed")
    return _submit(context, connection, lambda: AclDelUser(names), lambda count: count)


def _check_is_allowed(connection: Connection, call: LocalCall) -> None:
    """Raise NOPERM if the client has lost permission to modify users. Checked on every attempt."""
    if denial := connection.current_access.denial(call.command, call.argv):
        raise denial.error(connection.login.access.user)


def _submit(
    context: ServerContext,
    connection: Connection,
    build_operation: Callable[[], Operation],
    reply: Callable[[int], Any],
) -> Any:
    """Propose a change to the users, and return REPLIES_LATER. `_UserChange` explains the callbacks."""
    operation = build_operation()  # may raise CommandError, so call it before the submission
    _UserChange(context, connection, build_operation, reply).submit(operation)
    return REPLIES_LATER


class _UserChange:
    """The engine client for ACL SETUSER and ACL DELUSER. Replies once this node has applied the change."""

    sender: Final = b""

    def __init__(
        self,
        context: ServerContext,
        connection: Connection,
        build_operation: Callable[[], Operation],
        reply: Callable[[int], Any],
    ) -> None:
        """build_operation: builds the operation from the current users.
        reply: returns the reply value, given the number of changed users.
        """
        self._context = context
        self.connection = connection
        self.submission = connection.start_submission()
        self._build_operation = build_operation
        self._reply = reply
        self._attempts = 0

    def submit(self, operation: Operation) -> None:
        """Propose the change."""
        self._attempts += 1
        self._context.engine.submit(self, [operation])

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        if not isinstance(result, Numbers):
            self.submission.deliver(results)
            return
        # `count` is -1 after a conflict. `index` is the log index of this change, or of the conflicting one.
        count, index = result.values
        if self._context.engine.node.table.users.changed_at >= index:
            self._reply_or_retry(count, results)
        else:
            self._context.run_in_background(self._wait_until_applied(index, count, results))

    def abort(self) -> None:
        self.connection.abort()

    async def _wait_until_applied(self, index: int, count: int, results: Sequence[Result]) -> None:
        """Poll until this follower has applied the change at `index`, then continue."""
        delay_s = _POLL_INTERVAL_S
        while self._context.engine.node.table.users.changed_at < index:
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, 1.0)
        self._reply_or_retry(count, results)

    def _reply_or_retry(self, count: int, results: Sequence[Result]) -> None:
        """Reply, or recompute and retry the change after a conflict (a negative `count`)."""
        connection = self.connection
        if count >= 0:
            connection.finish(self.submission, lambda: connection.output.reply(self._reply(count)))
            return
        try:
            if self._attempts >= _ATTEMPTS_MAX:
                raise CommandError("too many concurrent changes to this user: try again", "BUSY")
            self.submit(self._build_operation())
        except CommandError as error:
            self.submission.deliver([error])


HANDLERS: dict[str, Handler] = {
    "ACL CAT": acl_cat,
    "ACL DELUSER": acl_deluser,
    "ACL DRYRUN": acl_dryrun,
    "ACL GENPASS": acl_genpass,
    "ACL GETUSER": acl_getuser,
    "ACL LIST": acl_list,
    "ACL LOG": acl_log,
    "ACL SETUSER": acl_setuser,
    "ACL USERS": acl_users,
    "ACL WHOAMI": acl_whoami,
}
