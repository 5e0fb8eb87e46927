"""Resolve host names before connecting, so that a slow lookup does not count toward a connect timeout.

I/O. If the first name server is dead, every lookup takes 5 s. A connect timeout that includes it would fail
every attempt.

Each lookup has a daemon thread. The event loop's `getaddrinfo` uses a small pool, in which lookups wait for
each other, and which delays the exit of the process. Results are not cached, because a node can move.
"""

import asyncio
import errno
import ipaddress
import socket
import threading
from concurrent.futures import Future
from contextlib import suppress

from resplock import limits


class Resolver:
    """Runs at most one lookup per name. It continues if its callers give up, so that a retry can join it."""

    def __init__(self) -> None:
        self._lookups: dict[str, Future[tuple[str, ...]]] = {}

    async def resolve(self, host: str) -> tuple[str, ...]:
        """Return the IP addresses of a host, at least one, in the order in which to try them.

        Raises OSError.
        """
        with suppress(ValueError):
            ipaddress.ip_address(host)
            return (host,)
        self._lookups = {name: each for name, each in self._lookups.items() if not each.done()}
        lookup = self._lookups.get(host)
        if lookup is None:
            lookup = Future()
            lookup.set_running_or_notify_cancel()  # a canceled caller must not cancel the others
            threading.Thread(target=_look_up, args=(host, lookup), name="dns", daemon=True).start()
            self._lookups[host] = lookup
        try:
            async with asyncio.timeout(limits.LOOKUP_TIMEOUT_MS / 1000):
                return await asyncio.wrap_future(lookup)
        except TimeoutError:
            raise OSError(errno.ETIMEDOUT, f"the DNS lookup of {host} timed out") from None


def _look_up(host: str, lookup: Future[tuple[str, ...]]) -> None:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        # Unlike the first item of a socket address, this includes the interface of a link-local address.
        numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
        ips = [socket.getnameinfo(each[4], numeric)[0] for each in found]
    except OSError as error:
        lookup.set_exception(error)
    except ValueError:
        lookup.set_exception(OSError(errno.EINVAL, f"{host!r} is not a valid host name"))
    else:
        lookup.set_result(tuple(dict.fromkeys(ips)))
