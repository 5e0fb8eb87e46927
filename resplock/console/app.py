"""The console's HTTP API.

    GET  /api/session     the current user; logs in automatically if the cluster has no password. The page
                          uses POST, because browsers then send the Origin header
    POST /api/login       {"user": "", "password": ""}
    POST /api/logout
    GET  /api/overview    nodes, counters, the longest queues, and samples after the time `after`
    GET  /api/locks       a page of locks: name, owner, metadata, contested, cursor, count
    GET  /api/lock        one lock with its queue and its events: id
    POST /api/break       {"id": "orders%2F42", "version": 7, "reason": ""}

A request without a session gets only a 401 error. Logging out and breaking a lock also need the session's
CSRF token; see `people.Session`. A reverse proxy may add any path prefix.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from resplock import __version__
from resplock.console import locks
from resplock.console.client import Login, NotLoggedIn, Refused, Unreachable
from resplock.console.people import People, Session
from resplock.console.texts import key_of
from resplock.console.web import (
    AnyPrefix,
    SafeHeaders,
    number,
    read_body,
    reply,
    show_error,
    why_foreign,
)
from resplock.resp.quoting import readable

TOKEN_HEADER = "X-Resplock-Token"
_STATIC = Path(__file__).with_name("static")

Endpoint = Callable[[Request], Awaitable[Response]]


class LoginForm(msgspec.Struct):
    """The body of /api/login."""

    user: str
    password: str


class BreakForm(msgspec.Struct):
    """The body of /api/break."""

    id: str
    version: int = 0
    reason: str = ""


def make_app(people: People, port: int, *, requires_login: bool = False) -> Starlette:
    """Return the console as an ASGI application.

    port: the listening port, which is part of the cookie's name.
    requires_login: whether to deny all access while the cluster has no password.
    """
    console = Console(people, port, requires_login)
    routes = [
        Route("/", console.page),
        Route("/api/session", console.session, methods=["GET", "POST"]),
        Route("/api/login", console.log_in, methods=["POST"]),
        Route("/api/logout", console.log_out, methods=["POST"]),
        Route("/api/overview", console.overview),
        Route("/api/locks", console.locks),
        Route("/api/lock", console.lock),
        Route("/api/break", console.break_lock, methods=["POST"]),
        Mount("/static", StaticFiles(directory=_STATIC)),
    ]
    return Starlette(
        routes=routes,
        middleware=[Middleware(SafeHeaders), Middleware(AnyPrefix)],
        exception_handlers={
            HTTPException: show_error,
            Unreachable: _show_unreachable,
            NotLoggedIn: console.turn_out,
            Refused: _show_refused,
        },
        lifespan=console.lifespan,
    )


class Console:
    """The HTTP request handlers."""

    def __init__(self, people: People, port: int, requires_login: bool) -> None:
        self._people = people
        self._requires_login = requires_login
        self._cookie = f"resplock_console_{port}"
        """The session cookie's name. It includes the port, because browsers share cookies across ports."""

    @asynccontextmanager
    async def lifespan(self, _: Starlette) -> AsyncIterator[None]:
        """Run the background tasks for the lifetime of the application."""
        sweeper = asyncio.create_task(self._people.end_idle())
        self._people.observe_without_login()
        try:
            yield
        finally:
            sweeper.cancel()
            await self._people.close()

    async def page(self, _: Request) -> Response:
        """Serve the HTML page, which loads all data through the API."""
        return FileResponse(_STATIC / "index.html")

    # --- sessions --------------------------------------------------------------------------------

    async def session(self, request: Request) -> Response:
        """Return this browser's session, or start one if the cluster has no password."""
        session = await self._people.find(request.cookies.get(self._cookie, ""))
        if session is not None:
            return reply(_described(session))
        return self._with_cookie(request, await self._log_in_without_password(request))

    async def _log_in_without_password(self, request: Request) -> Session:
        """Start a session without a password. Raises HTTPException, NotLoggedIn or Unreachable."""
        opened = await self._people.log_in(None)
        if reason := self._stranger(request):
            await self._people.log_out(opened)
            raise HTTPException(403, f"the cluster has no password, {reason}")
        return opened

    async def log_in(self, request: Request) -> Response:
        """Log in as a user of the cluster."""
        form = await read_body(request, LoginForm)
        if not form.password:  # redis-py would skip authentication
            raise HTTPException(401, "the password is missing")
        if self._stranger(request):
            # A cluster without a password accepts any password for its default user.
            with suppress(NotLoggedIn):
                await self._log_in_without_password(request)
        opened = await self._people.log_in(Login(form.user, form.password))
        before = await self._people.find(request.cookies.get(self._cookie, ""))
        if before is not None:
            await self._people.log_out(before)
        return self._with_cookie(request, opened)

    async def log_out(self, request: Request) -> Response:
        """End the session of this browser."""
        await self._people.log_out(await self._acting(request))
        response = reply({})
        response.delete_cookie(self._cookie)
        return response

    async def turn_out(self, request: Request, error: Exception) -> Response:
        """Reply 401 because the cluster rejected the credentials, and end all sessions that use them."""
        session = await self._people.find(request.cookies.get(self._cookie, ""))
        if session is not None and not request.url.path.endswith("/api/login"):
            await self._people.turn_out(session.person)
        return reply({"error": str(error)}, 401)

    def _stranger(self, request: Request) -> str:
        """Return why a request may not log in without a password; empty if it may."""
        if self._requires_login:
            return "and this console wants one (--require-login)"
        return why_foreign(request)

    def _with_cookie(self, request: Request, session: Session) -> Response:
        response = reply(_described(session))
        response.set_cookie(
            self._cookie,
            session.cookie,
            httponly=True,
            samesite="strict",
            secure=request.url.scheme == "https",
        )
        return response

    async def _seeing(self, request: Request) -> Session:
        """Return the session of a read-only request, and mark its page as open. Raises HTTPException."""
        session = await self._people.find(request.cookies.get(self._cookie, ""))
        if session is None:
            raise HTTPException(401, "log in first")
        session.person.observer.look()
        return session

    async def _acting(self, request: Request) -> Session:
        """Return the session of a modifying request after checking its CSRF token. Raises HTTPException."""
        session = await self._seeing(request)
        token = request.headers.get(TOKEN_HEADER, "")
        if not secrets.compare_digest(token.encode(), session.action_token.encode()):
            raise HTTPException(403, f"the header {TOKEN_HEADER} is not that of this session")
        return session

    # --- the cluster and its locks ---------------------------------------------------------------

    async def overview(self, request: Request) -> Response:
        """Return the cluster overview, and the samples taken after the time `after`."""
        after_ms = number(request, "after")
        observer = (await self._seeing(request)).person.observer
        return reply({"cluster": observer.overview, "samples": observer.samples.after(after_ms)})

    async def locks(self, request: Request) -> Response:
        """Return one page of the locks that match the query."""
        client = (await self._seeing(request)).person.client
        given = request.query_params
        query = locks.Query(
            given.get("name", ""),
            given.get("owner", ""),
            given.get("metadata", ""),
            bool(given.get("contested")),
        )
        count = number(request, "count", range(locks.PAGE_LOCKS + 1)) or locks.PAGE_LOCKS
        cursor = given.get("cursor", "")
        try:
            page = await locks.search(client, query, cursor, count, time.monotonic)
        except ValueError as error:
            raise HTTPException(400, str(error)) from error
        return reply(page)

    async def lock(self, request: Request) -> Response:
        """Return one lock (None if it is free) and its events."""
        person = (await self._seeing(request)).person
        key = key_of(request.query_params.get("id", ""))
        lock = await locks.show(person.client, key)
        return reply(
            {"name": readable(key), "lock": lock, "history": person.observer.events.of(key)}
        )

    async def break_lock(self, request: Request) -> Response:
        """Break a lock as the logged-in user."""
        client = (await self._acting(request)).person.client
        form = await read_body(request, BreakForm)
        await locks.break_lock(client, key_of(form.id), form.version, form.reason)
        return reply({})


def _described(session: Session) -> dict[str, str]:
    login = session.person.login
    user = (login.user or "default") if login else ""
    return {"user": user, "token": session.action_token, "version": __version__}


async def _show_unreachable(_: Request, error: Exception) -> Response:
    return reply({"error": f"no node of the cluster answers: {error}"}, 503)


async def _show_refused(_: Request, error: Exception) -> Response:
    assert isinstance(error, Refused)
    return reply({"error": str(error)}, 403 if error.is_denied else 409)
