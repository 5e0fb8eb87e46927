"""Tracks logged-in users and their browser sessions.

A `Person` represents one set of credentials. The password is kept only in memory, and only while a session
uses it. A cluster without a password has one permanent `Person` without credentials.

Invariant: a session ends when the cluster rejects its credentials, after `SESSION_IDLE_S` without a request,
or when it is the least recently used of more than `SESSIONS_MAX`.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import OrderedDict
from collections.abc import Callable

from resplock.console.client import Client, Login
from resplock.console.observer import Observer

SESSIONS_MAX = 200
SESSION_IDLE_S = 12 * 3600.0
_SWEEP_EVERY_S = 60.0
_TOKEN_BYTES = 32


class Person:
    """A logged-in user, with their cluster client and the data fetched on their behalf."""

    def __init__(self, login: Login | None, client: Client, observer: Observer) -> None:
        """login: None for a cluster without a password."""
        self.login = login
        self.client = client
        self.observer = observer
        self.task: asyncio.Task[None] | None = None
        """The task that runs `observer`. It ends when the cluster rejects the credentials."""

    @property
    def is_refused(self) -> bool:
        """Whether the cluster no longer accepts the credentials."""
        return self.task is not None and self.task.done()


class Session:
    """One browser session of a user."""

    def __init__(self, person: Person) -> None:
        self.person = person
        self.cookie = secrets.token_urlsafe(_TOKEN_BYTES)
        self.action_token = secrets.token_urlsafe(_TOKEN_BYTES)
        """The CSRF token that the page sends with each action. Pages of other origins cannot read it."""
        self.used_at = time.monotonic()


class People:
    """All logged-in users and their sessions."""

    def __init__(self, meet: Callable[[Login | None], Person]) -> None:
        """meet: creates a `Person` whose observer is not running yet."""
        self._meet = meet
        self._people: dict[Login | None, Person] = {}
        self._sessions: OrderedDict[str, Session] = OrderedDict()

    async def log_in(self, login: Login | None) -> Session:
        """Verify the credentials and start a session. Raises NotLoggedIn or Unreachable."""
        person = self._people.get(login) or self._meet(login)
        await person.client.verify()
        person = self._people.setdefault(login, person)  # a concurrent login may have won
        self.observe(person)
        session = Session(person)
        self._sessions[session.cookie] = session
        if len(self._sessions) > SESSIONS_MAX:
            await self.log_out(next(iter(self._sessions.values())))
        return session

    def observe_without_login(self) -> None:
        """Start observing without credentials before the first visit, so that the history starts now."""
        self.observe(self._people.get(None) or self._meet(None))

    def observe(self, person: Person) -> None:
        """Register a user, and start their observer unless it is running."""
        self._people[person.login] = person
        if person.task is None or person.task.done():
            person.task = asyncio.create_task(person.observer.run())

    async def find(self, cookie: str) -> Session | None:
        """Return the session for a cookie and mark it as used, or return None if it has ended."""
        session = self._sessions.get(cookie)
        if session is None:
            return None
        if session.person.is_refused:
            await self.log_out(session)
            return None
        session.used_at = time.monotonic()
        self._sessions.move_to_end(cookie)
        return session

    async def end_idle(self) -> None:
        """End idle sessions periodically, until canceled."""
        while True:
            await asyncio.sleep(_SWEEP_EVERY_S)
            oldest = time.monotonic() - SESSION_IDLE_S
            for session in [each for each in self._sessions.values() if each.used_at < oldest]:
                await self.log_out(session)

    async def turn_out(self, person: Person) -> None:
        """End all sessions of a user."""
        for session in [each for each in self._sessions.values() if each.person is person]:
            await self.log_out(session)

    async def log_out(self, session: Session) -> None:
        """End a session, and discard the user's password if it was their last session."""
        self._sessions.pop(session.cookie, None)
        person = session.person
        if person.login is None or any(each.person is person for each in self._sessions.values()):
            return
        if self._people.pop(person.login, None) is person:
            await _part(person)

    async def close(self) -> None:
        """End all sessions, stop all observers, and close their connections."""
        self._sessions.clear()
        people, self._people = self._people, {}
        for person in people.values():
            await _part(person)


async def _part(person: Person) -> None:
    if person.task is not None:
        person.task.cancel()
        await asyncio.gather(person.task, return_exceptions=True)
    await person.client.close()
