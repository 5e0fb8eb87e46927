"""A TCP proxy that records a client's commands, and drops, delays or intercepts commands or replies."""

from __future__ import annotations

import contextlib
import itertools
import re
import select
import socket
import socketserver
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

Command = list[bytes]
Intercept = Callable[[bytes], "bytes | None"]
"""Gets each chunk that the client sends. Returns the reply to it, or None to forward it."""


class Fault(Enum):
    DROP_COMMAND = auto()
    """The server does not get the command, and the connection goes silent."""
    DELAY_COMMAND = auto()
    """The connection stalls before the command, until the rule's `resumed` is set."""
    DROP_REPLY = auto()
    """The server executes the command, and the connection goes silent."""
    CLOSE_BEFORE_REPLY = auto()
    """The server executes the command, and the connection is closed."""


@dataclass
class Rule:
    command: str
    """A command name, or "" for all commands."""
    fault: Fault
    once: bool
    matches: list[Command] = field(default_factory=list)
    resumed: threading.Event = field(default_factory=threading.Event)

    def applies_to(self, command: Command) -> bool:
        return not (self.once and self.matches) and self.command in ("", _name(command))


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards connections from a free loopback port during a `with` block.

    Like a load balancer without health checks, it sends each connection to the next of `ports`, and closes
    the connection if that node is down. With `tls`, clients connect with TLS, and nodes get plaintext.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(
        self,
        ports: Sequence[int],
        tls: ssl.SSLContext | None = None,
        intercept: Intercept | None = None,
    ) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port: int = self.server_address[1]
        self.ports = ports
        self.latency_s = 0.0
        """The delay of the link in each direction. It does not limit the throughput."""
        self.connections: set[socket.socket] = set()
        """The client's open connections."""
        self.error_replies: list[bytes] = []
        """Each error from the server, including those that are pipelined or inside a push."""
        self.answered: set[str] = set()
        """The names of the commands after which the server has sent something on the same connection."""
        self._commands: list[Command] = []
        self._rules: list[Rule] = []
        self.tls = tls
        self._intercept = intercept
        self._is_frozen = False
        self._closed = threading.Event()
        self._turns = itertools.count()

    def __enter__(self) -> Proxy:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        self._closed.set()
        for rule in self._rules:
            rule.resumed.set()
        self.disconnect()

    def inject(self, command: str, fault: Fault, *, once: bool = False) -> Rule:
        """Apply the fault to later commands with this name."""
        rule = Rule(command, fault, once)
        self._rules.append(rule)
        return rule

    def freeze(self) -> None:
        """Forward nothing more in either direction, and close nothing, like a network that drops packets."""
        self._is_frozen = True

    def disconnect(self) -> None:
        """Close all open connections."""
        for connection in [*self.connections]:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def commands(self, *names: str) -> list[Command]:
        """Return the commands with these names, or else all commands, that the client has sent."""
        return [each for each in self._commands[:] if not names or _name(each) in names]

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        port = self.ports[next(self._turns) % len(self.ports)]
        self.connections.add(request)
        try:
            # TLS takes over a duplicate, so that `disconnect` can still shut down the original.
            with (
                socket.create_connection(("127.0.0.1", port)) as server,
                self.tls.wrap_socket(request.dup(), True) if self.tls else request.dup() as client,
            ):
                for side in (client, server):
                    side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._forward(client, server)
        except OSError:
            pass  # one side has gone, so close the other
        finally:
            self.connections.discard(request)

    def _receive(self, *sides: socket.socket) -> Iterator[tuple[socket.socket, bytes]]:
        """Yield each chunk with its sender, `latency_s` after its arrival, until one side closes."""
        in_transit: deque[tuple[float, socket.socket, bytes]] = deque()
        sockets = select.poll()
        for side in sides:
            sockets.register(side, select.POLLIN)
        while True:
            timeout_ms = max(in_transit[0][0] - time.monotonic(), 0) * 1000 if in_transit else None
            readable = dict(sockets.poll(timeout_ms))
            for side in sides:
                if side.fileno() in readable:
                    data = b""
                    with contextlib.suppress(OSError):  # a reset must not overtake earlier data
                        data = side.recv(1 << 16)
                    if not data:
                        sockets.unregister(side)
                    in_transit.append((time.monotonic() + self.latency_s, side, data))
            while in_transit and in_transit[0][0] <= time.monotonic():
                if self._is_frozen:
                    self._closed.wait()
                    return
                _, side, data = in_transit.popleft()
                if not data:
                    return
                yield side, data

    def _forward(self, client: socket.socket, server: socket.socket) -> None:
        fault, pending = None, b""
        forwarded: set[str] = set()
        for sender, data in self._receive(server, client):
            if sender is server:
                self.answered |= forwarded
                if fault is Fault.CLOSE_BEFORE_REPLY:
                    return
                self.error_replies += re.findall(rb"^-[A-Z].*", data, re.MULTILINE)
                if fault is None:
                    client.sendall(data)
                continue
            if self._intercept and (reply := self._intercept(data)) is not None:
                client.sendall(reply)
                continue
            pending += data
            while fault is None and (parsed := _parse(pending)):
                command, size = parsed
                fault = self._apply_rules(command)
                if fault is not Fault.DROP_COMMAND:
                    forwarded.add(_name(command))
                    # If the server has closed the connection, the client must still get its last reply.
                    with contextlib.suppress(OSError):
                        server.sendall(pending[:size])
                pending = pending[size:]

    def _apply_rules(self, command: Command) -> Fault | None:
        """Record a command, and return the fault that its connection has from now on."""
        self._commands.append(command)
        rule = next((each for each in self._rules if each.applies_to(command)), None)
        if rule is None:
            return None
        rule.matches.append(command)
        if rule.fault is Fault.DELAY_COMMAND:
            rule.resumed.wait()
            return None
        return rule.fault


@contextlib.contextmanager
def proxy(server_port: int, intercept: Intercept) -> Iterator[int]:
    """Run an intercepting proxy for one server, and yield its port."""
    with Proxy([server_port], intercept=intercept) as running:
        yield running.port


def hide_other_nodes(request: bytes) -> bytes | None:
    """An `Intercept` that rejects node discovery, so that the client depends on the proxy."""
    return b"-NOPERM no permissions\r\n" if b"\nCLUSTER\r" in request else None


def _name(command: Command) -> str:
    return command[0].decode().upper()


def _parse(data: bytes) -> tuple[Command, int] | None:
    """Return the first command, an array of bulk strings, and its size. Return None if it is incomplete."""
    end = data.find(b"\r\n")
    if end < 0:
        return None
    command, position = [], end + 2
    for _ in range(int(data[1:end])):
        if (end := data.find(b"\r\n", position)) < 0:
            return None
        position = end + 2 + int(data[position + 1 : end]) + 2
        if position > len(data):
            return None
        command.append(data[end + 2 : position - 2])
    return command, position
