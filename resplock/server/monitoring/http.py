"""A minimal HTTP server that serves one GET or HEAD request per connection.

I/O layer. The port is unauthenticated, so request size, request duration and connection count are all
limited.
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import cast, override

import h11
import msgspec

from resplock import limits

PLAIN_TEXT = "text/plain; charset=utf-8"


class Response(msgspec.Struct, frozen=True):
    """An HTTP response."""

    body: bytes
    status: HTTPStatus = HTTPStatus.OK
    content_type: str = PLAIN_TEXT


type RequestHandler = Callable[[str], Response]
"""Returns the response for a URL path."""


class HttpConnections:
    """The open HTTP connections."""

    def __init__(self, handler: RequestHandler) -> None:
        self.handler = handler
        self.open: set[HttpConnection] = set()

    def connect(self) -> HttpConnection:
        """Return the protocol object of a new connection."""
        return HttpConnection(self)

    def close(self) -> None:
        """Close all connections."""
        for connection in list(self.open):
            connection.close()


class HttpConnection(asyncio.Protocol):
    """An HTTP connection, which closes after its first response."""

    def __init__(self, connections: HttpConnections) -> None:
        self._connections = connections
        self._http = h11.Connection(h11.SERVER, limits.HTTP_REQUEST_BYTES_MAX)
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_head = False

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if len(self._connections.open) >= limits.HTTP_CONNECTIONS_MAX:
            self._transport.abort()
            return
        self._connections.open.add(self)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(limits.HTTP_MS_MAX / 1000, self._transport.abort)

    @override
    def connection_lost(self, _: Exception | None) -> None:
        self._connections.open.discard(self)
        if self._timer is not None:
            self._timer.cancel()

    @override
    def data_received(self, data: bytes) -> None:
        if self._http.our_state is not h11.IDLE:
            return  # already responded
        try:
            self._http.receive_data(data)
            request = self._http.next_event()
        except h11.RemoteProtocolError as error:
            self._send(_error(HTTPStatus(error.error_status_hint), str(error)))
            return
        # Otherwise, the request's headers are still incomplete.
        if isinstance(request, h11.Request):
            self._send(self._handle(request))

    def close(self) -> None:
        """Close the connection once its response is sent."""
        if self._transport is not None:
            self._transport.close()

    def _handle(self, request: h11.Request) -> Response:
        self._is_head = request.method == b"HEAD"
        if request.method not in (b"GET", b"HEAD"):
            return _error(HTTPStatus.METHOD_NOT_ALLOWED, "only GET and HEAD are allowed")
        return self._connections.handler(request.target.decode("ascii").partition("?")[0])

    def _send(self, page: Response) -> None:
        assert self._transport is not None
        headers = [
            ("Content-Type", page.content_type),
            ("Content-Length", str(len(page.body))),
            ("Connection", "close"),
        ]
        if page.status is HTTPStatus.METHOD_NOT_ALLOWED:
            headers.append(("Allow", "GET, HEAD"))
        response = h11.Response(
            status_code=page.status, headers=headers, reason=page.status.phrase.encode()
        )
        head = self._http.send(response)
        assert head is not None
        self._transport.write(head + (b"" if self._is_head else page.body))
        self.close()


def _error(status: HTTPStatus, text: str) -> Response:
    return Response(f"{text}\n".encode(), status)
