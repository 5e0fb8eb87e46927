"""The HTTP monitoring port, from a client's side."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus

import pytest

from resplock import limits
from resplock.server.monitoring.http import HttpConnections, Response


def page(path: str) -> Response:
    return Response(f"{path}\n".encode(), HTTPStatus.OK if path == "/a" else HTTPStatus.NOT_FOUND)


@asynccontextmanager
async def port() -> AsyncIterator[tuple[int, HttpConnections]]:
    """Serve `page` on a port of this machine."""
    connections = HttpConnections(page)
    loop = asyncio.get_running_loop()
    server = await loop.create_server(connections.connect, "127.0.0.1", 0)
    try:
        yield server.sockets[0].getsockname()[1], connections
    finally:
        server.close()
        connections.close()


async def exchange(port: int, *parts: bytes) -> bytes:
    """Send a request in parts, and return all that the server sends until it ends the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        for part in parts:
            writer.write(part)
            await writer.drain()
        return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()


HEADERS = b"Content-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\nConnection: close\r\n"


@pytest.mark.parametrize(
    ("request_", "status", "body"),
    [
        (b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n", b"200 OK", b"/a\n"),
        (b"GET /a?b=c HTTP/1.1\r\nHost: x\r\n\r\n", b"200 OK", b"/a\n"),
        (b"GET /a HTTP/1.0\r\n\r\n", b"200 OK", b"/a\n"),
        (b"GET /b HTTP/1.1\r\nHost: x\r\n\r\n", b"404 Not Found", b"/b\n"),
    ],
)
async def test_get_returns_page_and_closes(request_: bytes, status: bytes, body: bytes) -> None:
    async with port() as (number, connections):
        answer = await exchange(number, request_)
        assert answer == b"HTTP/1.1 %b\r\n%b\r\n%b" % (status, HEADERS % len(body), body)
        assert await exchange(number, request_[:5], request_[5:]) == answer
        assert not connections.open


async def test_head_request_gets_no_body() -> None:
    async with port() as (number, _):
        answer = await exchange(number, b"HEAD /a HTTP/1.1\r\nHost: x\r\n\r\n")
        assert answer == b"HTTP/1.1 200 OK\r\n%b\r\n" % (HEADERS % 3)


async def test_other_methods_get_405() -> None:
    async with port() as (number, _):
        answer = await exchange(number, b"DELETE /a HTTP/1.1\r\nHost: x\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 405 Method Not Allowed\r\n")
        assert b"\r\nAllow: GET, HEAD\r\n" in answer


@pytest.mark.parametrize("words", [b"PING", b"GET /a HTTP/1.1", b"\x16\x03\x01\0"])
async def test_malformed_request_gets_400(words: bytes) -> None:
    async with port() as (number, _):
        answer = await exchange(number, words + b"\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 400 Bad Request\r\n")


async def test_oversized_request_gets_431() -> None:
    async with port() as (number, _):
        long = b"GET /a HTTP/1.1\r\nX: " + b"x" * limits.HTTP_REQUEST_BYTES_MAX
        answer = await exchange(number, long)
        assert answer.startswith(b"HTTP/1.1 431 ")


async def test_incomplete_request_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_MS_MAX", 10)
    async with port() as (number, _):
        assert await exchange(number, b"GET /a HTTP/1.1\r\n") == b""


async def test_connection_over_limit_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 1)
    request = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n"
    async with port() as (number, _):
        reader, writer = await asyncio.open_connection("127.0.0.1", number)
        writer.write(request[:5])
        await writer.drain()
        assert await exchange(number, request) == b""
        writer.write(request[5:])
        assert (await reader.read()).endswith(b"/a\n")
        writer.close()
        assert (await exchange(number, request)).endswith(b"/a\n")
