"""Handlers of LOCK.HISTORY and LOCK.WAITS, which ask all nodes and merge their answers.

I/O layer. The request to a peer is a `FanoutRequest` with the words `REQUEST` and an encoded `Query`, which
carries the caller's key patterns. A release without a history cannot parse that, and responds with None.
"""

import asyncio
from typing import Any, Final

import msgspec
import structlog

from resplock import limits
from resplock.errors import CommandError
from resplock.resp.commands import find
from resplock.resp.local_call import LocalCall
from resplock.resp.replies import encode
from resplock.resp.values import Encoded, ErrorValue
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.handlers.context import Handler, ServerContext
from resplock.server.handlers.fanout import Fanout
from resplock.server.history.break_terms import break_terms
from resplock.server.history.files import sqlite_problem
from resplock.server.history.filters import selects_key
from resplock.server.history.merge import merge
from resplock.server.history.rows import FOREVER, Answer, Query
from resplock.types import lock_name

logger = structlog.get_logger()

REQUEST: Final = b"LOCK.HISTORY"
_COUNT_DEFAULT: Final = 100


class HistoryQueries:
    """Runs the history commands of this node's clients, and answers those of other nodes."""

    def __init__(self, context: ServerContext, fanout: Fanout) -> None:
        self._context = context
        self._fanout = fanout
        self._running = 0
        fanout.responders[REQUEST] = self._respond

    def run(self, connection: Connection, call: LocalCall) -> Any:
        """Start a command, and return REPLIES_LATER. Raises CommandError."""
        query = _query(connection, call)
        if self._running >= limits.HISTORY_QUERIES_MAX:
            raise CommandError(
                f"this node is already running {self._running} history queries; retry later", "BUSY"
            )
        self._running += 1
        send_reply, acl_index = connection.reply_later(), connection.login.access.acl_index

        async def reply() -> None:
            value: object
            try:
                answers = await self._ask_all(query)
                protocol = connection.output.protocol
                terms = self._break_terms(connection, query)
                value = await asyncio.to_thread(_encode_reply, query, answers, terms, protocol)
            except AssertionError:
                raise
            except Exception:
                logger.exception("query failed: internal error (this is a bug, please report it)")
                value = ErrorValue("ERR", "the query failed: internal error")
            finally:
                self._running -= 1
            if connection.login.access.acl_index != acl_index:
                value = ErrorValue("BUSY", "the user's permissions changed during the query; retry")
            send_reply(value)

        self._context.run_in_background(reply())
        return REPLIES_LATER

    def _break_terms(self, connection: Connection, query: Query) -> dict[str, Any]:
        """Return the `break_terms` of the query's lock, from this node's state; empty if there are none."""
        node, key = self._context.engine.node, query.key
        if query.kind != "holds" or key is None or not selects_key(query, key):
            return {}
        if not node.recovery.health.has_valid_state:
            return {}
        argv = [b"LOCK.BREAK", key]
        may_break = connection.login.access.denial(find(argv), argv) is None
        return break_terms(node.table, lock_name(query.db, key), may_break=may_break)

    async def _ask_all(self, query: Query) -> dict[str, Answer]:
        core = self._context.engine.node.core
        members = core.configuration.voters + core.configuration.learners
        request = [REQUEST, msgspec.msgpack.encode(query)]
        # Each node gives up after HISTORY_ANSWER_MS. The extra 500 ms lets its response arrive.
        own, responses = await asyncio.gather(
            self._answer(query), self._fanout.gather(request, limits.HISTORY_ANSWER_MS + 500)
        )
        answers: dict[str, Answer] = {member.id: Answer("unreachable") for member in members}
        for id, response in responses.items():
            try:
                answers[id] = msgspec.msgpack.decode(response, type=Answer)
            except msgspec.DecodeError:
                answers[id] = Answer("unsupported")
        return answers | {core.id: own}

    async def _answer(self, query: Query) -> Answer:
        if (history := self._context.history) is not None:
            return await history.answer(query)
        lacks_sqlite = self._context.settings.history_days and sqlite_problem()
        return Answer("no-sqlite" if lacks_sqlite else "disabled")

    async def _respond(self, argv: list[bytes]) -> Answer | None:
        try:
            query = msgspec.msgpack.decode(argv[-1], type=Query)
        except msgspec.DecodeError:
            return None  # the sender may run a newer release
        return await self._answer(query)


def _encode_reply(
    query: Query, answers: dict[str, Answer], terms: dict[str, Any], protocol: int
) -> Encoded:
    """Merge and encode a reply. For a thread, because a page of 1,000 holds takes tens of milliseconds."""
    return Encoded(encode(merge(query, answers) | terms, protocol))


def _query(connection: Connection, call: LocalCall) -> Query:
    """Return the question that a command asks. Raises CommandError."""
    values, name = call.values, call.command.name
    from_ms = values["from_ms"] or 0
    to_ms = FOREVER if values["to_ms"] is None else values["to_ms"]
    if from_ms > to_ms:
        raise CommandError(f"{name}: FROM ({from_ms}) must not be later than TO ({to_ms})")
    is_late = name == "LOCK.HISTORY" and bool(values["late"])
    if name == "LOCK.HISTORY":
        kind: Any = "lost" if values["lost"] or is_late else "holds"
    else:
        kind = "waits" if values["list"] else "ranking"
    if kind == "ranking" and (values["owner"] is not None or values["cursor"]):
        raise CommandError(f"{name}: OWNER and CURSOR are allowed only with LIST")
    if kind == "ranking" and values["client"] is not None:
        raise CommandError(f"{name}: CLIENT is allowed only with LIST")
    return Query(
        kind,
        connection.session.db,
        values["key"],
        values["match"],
        values["owner"],
        from_ms,
        to_ms,
        values["cursor"] or FOREVER,
        values["count"] or _COUNT_DEFAULT,
        connection.login.access.permissions.readable_patterns,
        values["client"],
        is_late,
        connection.login.access.hides_addresses,
    )


def _in_transaction(_: ServerContext, __: Connection, call: LocalCall) -> Any:
    raise CommandError(f"{call.command.name} is not allowed inside a transaction")


HANDLERS: dict[str, Handler] = {"LOCK.HISTORY": _in_transaction, "LOCK.WAITS": _in_transaction}
"""Outside a transaction, `HistoryQueries.run` handles these commands."""
