"""The queries that a follower has forwarded, and the lanes that keep slow ones from delaying others.

Pure. The leader replies to the messages of a *lane* in order. Most queries share lane 0, so that one message
carries those of many connections. But a query that names no key, such as DBSIZE, waits until all overdue keys
have expired, which can take seconds (see `reads`). Its connection therefore gets a lane of its own, until all
of its queries have their results.

Invariant: the outstanding queries of a connection are in one lane, so they are evaluated in order.
"""

from collections.abc import Callable
from typing import Final, final

from resplock import limits
from resplock.node.batches import Client, Replies
from resplock.node.requests.reads import PendingQuery
from resplock.node.submissions import source_of
from resplock.operations import InDoubt, Query, Result, keys_read_by

_SHARED_LANE: Final = 0


@final
class QueryMessage:
    """The queries of one message to the leader."""

    __slots__ = ("clients", "lane", "previous", "queries", "serial")

    def __init__(self, serial: int, lane: int, previous: int) -> None:
        self.serial = serial
        self.lane = lane
        self.previous = previous
        """The serial number of the lane's previous message; 0 if there is none."""
        self.queries: list[Query] = []
        self.clients: list[Client | None] = []
        """The client of each query; None if the query has been repeated in another lane."""


@final
class ForwardedQueries:
    """The messages with queries that await the leader's reply."""

    def __init__(self, next_serial: Callable[[], int]) -> None:
        self.messages: dict[int, QueryMessage] = {}
        """By serial number, in order."""
        self._next_serial = next_serial
        self._latest: dict[object, QueryMessage] = {}
        """The message with each connection's latest outstanding query, by `source_of`."""
        self._last_shared = 0
        """The serial number of the last message in the shared lane."""

    def add(self, pending: list[PendingQuery]) -> list[QueryMessage]:
        """Put queries into new messages, and return those in the order in which to send them."""
        created: list[QueryMessage] = []
        filling: dict[int, QueryMessage] = {}
        for client, query in pending:
            source = source_of(client)
            latest = self._latest.get(source)
            lane = _SHARED_LANE if latest is None else latest.lane
            to_add = [(client, query)]
            if lane == _SHARED_LANE and not keys_read_by(query):
                lane = self._next_serial()  # any number that is never reused
                if latest is not None:
                    to_add = self._withdraw(source) + to_add
            for each_client, each_query in to_add:
                message = filling.get(lane)
                if message is None or len(message.queries) >= limits.READS_FORWARDED_MAX:
                    message = filling[lane] = self._create(lane, self._latest.get(source))
                    created.append(message)
                message.clients.append(each_client)
                message.queries.append(each_query)
                self._latest[source] = message
        return created

    def _create(self, lane: int, latest: QueryMessage | None) -> QueryMessage:
        serial = self._next_serial()
        if lane == _SHARED_LANE:
            previous, self._last_shared = self._last_shared, serial
        else:
            previous = 0 if latest is None else latest.serial
        message = self.messages[serial] = QueryMessage(serial, lane, previous)
        return message

    def _withdraw(self, source: object) -> list[PendingQuery]:
        """Return a connection's outstanding queries, and ignore their results from now on."""
        del self._latest[source]
        withdrawn: list[PendingQuery] = []
        for message in self.messages.values():
            for position, client in enumerate(message.clients):
                if client is not None and source_of(client) is source:
                    withdrawn.append((client, message.queries[position]))
                    message.clients[position] = None
        return withdrawn

    def is_next(self, serial: int) -> bool:
        """Return whether an outstanding message is the oldest of its lane. If not, a reply was lost."""
        return self.messages[serial].previous not in self.messages

    def complete(self, serial: int, results: list[Result], replies: Replies) -> None:
        """Pass on the results of a message, or `InDoubt` if their number is wrong."""
        message = self.messages.pop(serial)
        if len(results) != len(message.clients):
            results = [InDoubt()] * len(message.clients)
        for client, result in zip(message.clients, results, strict=True):
            if client is not None:
                replies.append((client, [result]))
                source = source_of(client)
                if self._latest.get(source) is message:
                    del self._latest[source]

    def take_all(self) -> list[PendingQuery]:
        """Forget all outstanding queries, and return them in an order that preserves each connection's."""
        pending = [
            (client, query)
            for message in self.messages.values()
            for client, query in zip(message.clients, message.queries, strict=True)
            if client is not None
        ]
        self.messages.clear()
        self._latest.clear()
        return pending
