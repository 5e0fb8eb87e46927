"""The listening sockets for client connections.

I/O layer. During startup, the server binds the port first and listens last. A port conflict is thus detected
before a cluster is bootstrapped, and connections are refused instead of hanging until the server is ready.

libuv accepts one connection per listening socket per event loop iteration. If 1,000 clients connect at the
same time, as after a failover, the last would wait for 1,000 iterations, each busy with the earlier clients'
work. This module therefore accepts connections itself, several at a time.

Invariant: no connection to these ports keeps one of the highest descriptors that the process may open. The
kernel always assigns the lowest free number, so those remain for the node's files and peers, however many
connections are admitted, in a TLS handshake, or being rejected.
"""

import asyncio
import contextlib
import errno
import math
import resource
import socket
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from resplock import limits
from resplock.errors import ConfigError

_ACCEPT_RETRY_S = 0.1
_EXHAUSTED_ERRNOS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_TCP_KEEPIDLE: Final[int] = vars(socket).get("TCP_KEEPIDLE") or vars(socket)["TCP_KEEPALIVE"]
"""macOS has the second name for this option."""


class Listener:
    """A bound TCP port, created by `bind`."""

    def __init__(self, host: str, sockets: list[socket.socket], flag: str = "--port") -> None:
        """sockets: one bound socket for each address of the host.
        flag: the command-line option that set the port, for error messages.
        """
        self._host = host
        self._flag = flag
        self._sockets = sockets
        self._loop = asyncio.get_running_loop()
        self.port: int = sockets[0].getsockname()[1]
        """The bound port, which the kernel chose if port 0 was requested."""

    async def open(
        self,
        connect: Callable[[socket.socket], asyncio.Protocol],
        reject: Callable[[], bytes] = bytes,
        kept_free: int = limits.DESCRIPTORS_KEPT_FREE,
    ) -> None:
        """Start listening. Raises ConfigError.

        connect: returns the protocol for an accepted socket.
        reject: called for a connection that is closed for lack of descriptors. Returns the bytes to send.
        kept_free: the number of descriptors that this port's connections must not use.
        """
        self._connect, self._reject, self._kept_free = connect, reject, kept_free
        for bound in self._sockets:
            try:
                bound.listen(limits.LISTEN_BACKLOG)
            except OSError as error:  # another process also bound the port, and listened first
                raise _listen_error(self._host, self.port, error, self._flag) from error
            self._watch(bound)

    def close(self) -> None:
        """Stop accepting connections. Idempotent."""
        while self._sockets:
            bound = self._sockets.pop()
            self._loop.remove_reader(bound)
            bound.close()

    def _watch(self, bound: socket.socket) -> None:
        if bound in self._sockets:
            self._loop.add_reader(bound, self._accept, bound)

    def _accept(self, bound: socket.socket) -> None:
        end = _descriptors_end(self._kept_free)
        for _ in range(limits.ACCEPTED_PER_TURN):
            try:
                client, _ = bound.accept()
            except OSError as error:  # usually, no connection is waiting
                if error.errno in _EXHAUSTED_ERRNOS:
                    # The socket stays readable, so the event loop would spin.
                    self._loop.remove_reader(bound)
                    self._loop.call_later(_ACCEPT_RETRY_S, self._watch, bound)
                return
            if client.fileno() < end:
                _run_eagerly(self._attach(client))
            else:
                with client, contextlib.suppress(OSError):
                    client.send(self._reject(), socket.MSG_DONTWAIT)

    async def _attach(self, client: socket.socket) -> None:
        try:
            await self._loop.connect_accepted_socket(partial(self._connect, client), client)
        except OSError:  # the client has already reset the connection
            client.close()


def _run_eagerly(coroutine: Coroutine[asyncio.Future[Any], None, None]) -> None:
    """Run a coroutine until it awaits a future, and continue it when that future is done.

    A task would start one event loop iteration later, which delays a new connection by a whole sync on a slow
    disk.
    """
    try:
        future = coroutine.send(None)
    except StopIteration:
        return
    future.add_done_callback(lambda _: _run_eagerly(coroutine))


def _descriptors_end(kept_free: int) -> float:
    """Return the lowest descriptor that a connection must not use."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return math.inf
    # Under a very low limit, the node must still be able to serve a client.
    return limit - min(kept_free, limit // 3)


type SocketFactory = Callable[[int, int], socket.socket]


async def bind(
    host: str, port: int, new_socket: SocketFactory = socket.socket, flag: str = "--port"
) -> Listener:
    """Bind a port. Clients can connect after `Listener.open`. Raises ConfigError.

    The host `localhost` means the IPv4 and IPv6 loopback addresses, and `*` means all addresses. Both skip
    IPv6 if the system does not support it.

    new_socket: creates a socket, given its family and type.
    flag: the command-line option that set the port, for error messages.
    """
    try:
        addresses = await _resolve(host, port)
        for _ in range(_EPHEMERAL_PORT_ATTEMPTS):
            try:
                return Listener(host, _bind_all(addresses, port, new_socket), flag)
            except OSError as error:
                # Retry only port 0: the port chosen for the first address may be in use on another.
                if port or error.errno != errno.EADDRINUSE:
                    raise
        raise OSError(errno.EADDRINUSE, "no port is available on all of the host's addresses")
    except OSError as error:
        raise _listen_error(host, port, error, flag) from error


_DUAL_STACK_HOSTS = {"localhost": ("127.0.0.1", "::1"), "*": ("0.0.0.0", "::")}
"""Host names that expand to one IPv4 and one IPv6 address."""
_EPHEMERAL_PORT_ATTEMPTS = 16
"""The maximum number of ephemeral ports to try, to find one that is free on all addresses."""

type _Address = tuple[socket.AddressFamily, Any, bool]
"""An address family, a socket address, and whether to skip the address if the system does not support it."""


async def _resolve(host: str, port: int) -> list[_Address]:
    """Resolve a host to the addresses to listen on. Raises OSError."""
    loop = asyncio.get_running_loop()
    names = _DUAL_STACK_HOSTS.get(host, (host,))
    found: dict[_Address, None] = {}
    for name in names:
        for family, _, _, _, address in await loop.getaddrinfo(
            name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        ):
            found[family, address, len(names) > 1 and family == socket.AF_INET6] = None
    return list(found)


def _bind_all(
    addresses: list[_Address], port: int, new_socket: SocketFactory
) -> list[socket.socket]:
    """Bind one socket per address, all to the same port; 0 picks a free port. Raises OSError."""
    bound: list[socket.socket] = []
    try:
        for family, address, is_optional in addresses:
            try:
                bound.append(
                    _bind_one(
                        new_socket(family, socket.SOCK_STREAM), (address[0], port, *address[2:])
                    )
                )
            except OSError as error:
                if not is_optional or error.errno not in _UNSUPPORTED_FAMILY_ERRNOS:
                    raise
            port = port or bound[0].getsockname()[1]
    except OSError:
        for each in bound:
            each.close()
        raise
    return bound


_UNSUPPORTED_FAMILY_ERRNOS = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


def _bind_one(bound: socket.socket, address: Any) -> socket.socket:
    """Bind a new socket, and close it on failure. Raises OSError."""
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if bound.family == socket.AF_INET6:
            # Otherwise, a socket on `::` would also occupy the IPv4 port.
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.setblocking(False)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def enable_keepalive(sock: socket.socket, interval_s: int) -> None:
    """Enable TCP keepalive, so that the kernel detects a dead peer.

    As in Redis (anetKeepAlive), the first probe is sent after `interval_s` of silence. The connection is
    dropped after three unanswered probes, or twice the interval in total. An interval of 0 does nothing.
    """
    if not interval_s:
        return
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_KEEPIDLE, interval_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(interval_s // 3, 1))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
    except OSError:
        pass  # the client has already disconnected, or the kernel rejects the interval as too long


def _listen_error(host: str, port: int, error: OSError, flag: str) -> ConfigError:
    reason = error.strerror or str(error)
    host_flag = "--metrics-host" if flag == "--metrics-port" else "--host"
    advice = (
        f"Stop the process that is using the port, or choose a different {flag}."
        if error.errno == errno.EADDRINUSE
        else f"Set {host_flag} to an address of this machine, and {flag} to a port that you have "
        "permission to bind."
    )
    return ConfigError(f"cannot listen on {host}:{port}: {reason}. {advice}")
