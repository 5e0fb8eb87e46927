"""A TCP proxy that records a client's commands, and drops, delays, duplicates or intercepts messages.

As on any TCP connection, nothing overtakes a delayed message, and a connection does not survive a lost one.
"""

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
from functools import partial

from tests.framework import wire

type Command = list[bytes]
type Intercept = Callable[[bytes], bytes | None]
"""Gets each chunk that the client sends. Returns the reply to it, or None to forward it."""

_HANDSHAKE = ("HELLO", "AUTH", "SELECT")
_KEYWORD = re.compile(rb"[A-Z][A-Z.]{1,15}")
"""Owners and request IDs are longer, or have other characters."""
_REPLY_TIMEOUT_S = 60
_COPY_INTERVAL_MS = 20
_PACKET_BYTES = 4096


class Fault(Enum):
    DROP_COMMAND = auto()
    """The server does not get the command, and the connection goes silent."""
    DELAY_COMMAND = auto()
    """The connection stalls before the command, until the rule's `resumed` is set."""
    DROP_REPLY = auto()
    """The server executes the command, and the connection goes silent."""
    CLOSE_BEFORE_REPLY = auto()
    """The server executes the command, and the connection is closed."""
    CLOSE_BEFORE_COMMAND = auto()
    """The server does not get the command, and the connection is closed."""
    DELAY_REPLY = auto()
    """The connection stalls before the command's reply, until the rule's `resumed` is set."""
    DUPLICATE = auto()
    """The message is forwarded, and the rule's `send_copy` delivers it again."""
    REPLACE_COMMAND = auto()
    """The server gets the rule's `substitute` instead, so the client gets a reply of the wrong form."""


@dataclass
class Rule:
    command: str
    """A command name, one of `Proxy.shapes`, or "" for all commands."""
    fault: Fault
    once: bool
    freezes: bool = False
    """Whether a match also freezes all other connections."""
    substitute: Sequence[str] = ()
    matches: list[Command] = field(default_factory=list)
    fired: threading.Event = field(default_factory=threading.Event)
    """Set when the fault takes effect, which for a reply is later than the match."""
    resumed: threading.Event = field(default_factory=threading.Event)
    settled: threading.Event = field(default_factory=threading.Event)
    """Set once the server has handled all that the delay held up, including the client's disconnect."""
    send_copy: Callable[[], None] | None = None

    def applies_to(self, shape: str) -> bool:
        if self.once and self.matches:
            return False
        return self.command == shape or (
            not is_push(shape) and self.command in ("", shape.split()[0])
        )


def is_push(shape: str) -> bool:
    return shape.startswith(">")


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
        address: tuple[str, int] = ("127.0.0.1", 0),
    ) -> None:
        super().__init__(address, socketserver.BaseRequestHandler)
        self.port: int = self.server_address[1]
        self.ports = ports
        self.latency_s = 0.0
        """The delay of the link in each direction. It does not limit the throughput."""
        self.bytes_per_s: float | None = None
        """The bandwidth that all connections and both directions share."""
        self._busy_until = 0.0
        self._scheduling = threading.Lock()
        self.connections: set[socket.socket] = set()
        """The client's open connections."""
        self.accepted = 0
        """How many connections the client has opened."""
        self.error_replies: list[bytes] = []
        """Each error from the server, including those that are pipelined or inside a push."""
        self.answered: set[str] = set()
        """The names of the commands after which the server has sent something on the same connection."""
        self.shapes: list[str] = []
        """The shape of each message, without repetitions. A command's shape is its name and keywords, such
        as "LOCK.RELEASE VERSION ...", and that of a push is its kind, such as ">wait"."""
        self._commands: list[Command] = []
        self._matching = threading.Lock()
        self._rules: list[Rule] = []
        self.tls = tls
        self.intercept = intercept
        self._is_flowing = threading.Event()
        self._is_flowing.set()
        self._is_closed = False
        self._forgotten: set[socket.socket] = set()
        self._turns = itertools.count()

    def __enter__(self) -> Proxy:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        self._is_closed = True
        self.thaw()
        for rule in self._rules:
            rule.resumed.set()
        self.disconnect()

    def inject(
        self, command: str, fault: Fault, *, once: bool = False, freezes: bool = False
    ) -> Rule:
        """Apply the fault to later messages with this name or shape, unless an earlier rule applies."""
        rule = Rule(command, fault, once, freezes)
        self._rules.append(rule)
        return rule

    def replace(self, command: str, substitute: Sequence[str], *, once: bool = False) -> Rule:
        """Reply to later commands with this name or shape as the server replies to `substitute`."""
        rule = Rule(command, Fault.REPLACE_COMMAND, once, substitute=substitute)
        self._rules.append(rule)
        return rule

    def freeze(self) -> None:
        """Forward nothing more in either direction, and close nothing, like a network that drops packets."""
        self._is_flowing.clear()

    def thaw(self) -> None:
        """Deliver all that `freeze` has held up."""
        self._is_flowing.set()

    def forget_connections(self) -> None:
        """Silence the open connections but not later ones, like a NAT that has lost its state."""
        self._forgotten |= self.connections

    def disconnect(self) -> None:
        """Close all open connections."""
        for connection in [*self.connections]:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def commands(self, *names: str) -> list[Command]:
        """Return the commands with these names, or else all commands, that the client has sent."""
        return [each for each in self._commands[:] if not names or _name(each) in names]

    def process_request(self, request: socket.socket, client_address: object) -> None:
        self.accepted += 1
        super().process_request(request, client_address)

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
                _Link(self, client, server).run(lambda: request in self._forgotten)
        except OSError:
            pass  # one side has gone, so close the other
        finally:
            self.connections.discard(request)

    def match(self, shape: str, message: Command) -> Rule | None:
        """Record a message, and return the rule that applies to it."""
        with self._matching:
            if shape not in self.shapes:
                self.shapes.append(shape)
            if not is_push(shape):
                self._commands.append(message)
            rule = next((each for each in self._rules if each.applies_to(shape)), None)
            if rule:
                rule.matches.append(message)
            return rule

    def throttle(self, data: bytes) -> Iterator[bytes]:
        """Yield the data as it crosses the link, on which the connections' packets take turns."""
        if (bytes_per_s := self.bytes_per_s) is None:
            yield data
            return
        for start in range(0, len(data), _PACKET_BYTES):
            packet = data[start : start + _PACKET_BYTES]
            with self._scheduling:
                now = time.monotonic()
                self._busy_until = max(self._busy_until, now) + len(packet) / bytes_per_s
                delay_s = self._busy_until - now
            time.sleep(delay_s)
            yield packet

    def wait_until_flowing(self) -> bool:
        """Block while the proxy is frozen. Return False if it has been closed."""
        self._is_flowing.wait()
        return not self._is_closed


class _Link:
    """One client connection, and its connection to a node. One thread serves both directions."""

    def __init__(self, proxy: Proxy, client: socket.socket, server: socket.socket) -> None:
        self._proxy, self._client, self._server = proxy, client, server
        self._from_client = self._from_server = b""
        self._unanswered: deque[Rule | None] = deque()
        """For each command that awaits its reply, the rule that applies to it."""
        self._forwarded: set[str] = set()
        self._handshake: list[Command] = []
        self._silenced_by: Rule | None = None
        self._unsettled: list[Rule] = []
        self._copies: deque[bytes] | None = None
        """Pushes to send again, once a rule may ask for that. A TLS socket cannot be shared by threads."""

    def run(self, is_forgotten: Callable[[], bool]) -> None:
        try:
            for sender, data in self._receive():
                if is_forgotten():
                    continue
                if sender is self._server:
                    self._handle_replies(data)
                else:
                    self._handle_commands(data)
        finally:
            try:
                if self._unsettled:
                    _disconnect(self._server, len(self._unanswered), self._from_server)
            finally:
                self._settle()

    def _receive(self) -> Iterator[tuple[socket.socket, bytes]]:
        """Yield each chunk with its sender, `latency_s` after its arrival, until one side closes."""
        in_transit: deque[tuple[float, socket.socket, bytes]] = deque()
        sides = (self._server, self._client)
        sockets = select.poll()
        for side in sides:
            sockets.register(side, select.POLLIN)
        while True:
            while self._copies:
                self._client.sendall(self._copies.popleft())
            if self._unsettled and not (self._unanswered or in_transit or sockets.poll(0)):
                self._settle()
            timeout_ms = None if self._copies is None else _COPY_INTERVAL_MS
            if in_transit:
                timeout_ms = max(in_transit[0][0] - time.monotonic(), 0) * 1000
            readable = dict(sockets.poll(timeout_ms))
            for side in sides:
                if side.fileno() in readable:
                    data = b""
                    with contextlib.suppress(OSError):  # a reset must not overtake earlier data
                        data = side.recv(1 << 16)
                    if not data:
                        sockets.unregister(side)
                    in_transit.append((time.monotonic() + self._proxy.latency_s, side, data))
            while in_transit and in_transit[0][0] <= time.monotonic():
                _, side, data = in_transit.popleft()
                if not self._proxy.wait_until_flowing() or not data:
                    return
                for packet in self._proxy.throttle(data):
                    yield side, packet

    def _handle_commands(self, data: bytes) -> None:
        intercept = self._proxy.intercept
        if intercept and (reply := intercept(data)) is not None:
            self._client.sendall(reply)
            return
        self._from_client += data
        while not self._silenced_by and (parsed := _parse(self._from_client)):
            command, size = parsed
            encoded, self._from_client = self._from_client[:size], self._from_client[size:]
            rule = self._proxy.match(_shape(command), command)
            if rule:
                self._apply_to_command(rule, command)
            if rule and rule.fault is Fault.DROP_COMMAND:
                return
            if rule and rule.fault is Fault.REPLACE_COMMAND:
                encoded = wire.command(*rule.substitute)
                rule.fired.set()
            self._forwarded.add(_name(command))
            self._unanswered.append(rule)
            if _name(command) in _HANDSHAKE:
                self._handshake.append(command)
            # If the server has closed the connection, the client must still get its last reply.
            with contextlib.suppress(OSError):
                self._server.sendall(encoded)

    def _apply_to_command(self, rule: Rule, command: Command) -> None:
        fault = rule.fault
        if fault is Fault.DELAY_COMMAND:
            self._stall(rule)
        elif fault is Fault.CLOSE_BEFORE_COMMAND:
            self._close(rule)
        elif fault is Fault.DUPLICATE:
            commands = [*self._handshake, command]
            rule.send_copy = partial(_send_alone, self._server.getpeername(), commands)
            rule.fired.set()
        elif fault is Fault.DROP_COMMAND:
            self._silenced_by = rule
            rule.fired.set()
        elif fault in (Fault.DROP_REPLY, Fault.CLOSE_BEFORE_REPLY):
            self._silenced_by = rule

    def _handle_replies(self, data: bytes) -> None:
        self._proxy.answered |= self._forwarded
        self._proxy.error_replies += re.findall(rb"^-[A-Z].*", data, re.MULTILINE)
        self._from_server += data
        while size := _reply_end(self._from_server):
            reply, self._from_server = self._from_server[:size], self._from_server[size:]
            if reply.startswith(b">"):
                kind = reply.split(b"\r\n", 3)[2]
                rule = self._proxy.match(f">{kind.decode()}", [reply])
                if rule and rule.fault is Fault.DUPLICATE:
                    self._copies = deque()
                    rule.send_copy = partial(self._copies.append, reply)
                    rule.fired.set()
            else:
                # In RESP2, a subscriber's messages look like replies, but have no command.
                rule = self._unanswered.popleft() if self._unanswered else None
            fault = rule and rule.fault
            if fault is Fault.CLOSE_BEFORE_REPLY:
                self._close(rule)
            elif fault is Fault.DELAY_REPLY:
                self._stall(rule)
            elif fault is Fault.DROP_REPLY:
                self._silenced_by = rule
                rule.fired.set()
            if not self._silenced_by:
                # Even if the client has gone, the server must still get the commands that it has sent.
                with contextlib.suppress(OSError):
                    self._client.sendall(reply)

    def _stall(self, rule: Rule) -> None:
        if rule.freezes:
            self._proxy.freeze()
        self._unsettled.append(rule)
        rule.fired.set()
        rule.resumed.wait()

    def _settle(self) -> None:
        while self._unsettled:
            self._unsettled.pop().settled.set()

    def _close(self, rule: Rule) -> None:
        rule.fired.set()
        raise ConnectionAbortedError


def _send_alone(address: tuple[str, int], commands: Sequence[Command]) -> None:
    """Send commands on a connection of their own, as a client that retries would, and close it."""
    with socket.create_connection(address) as server:
        server.sendall(b"".join(wire.command(*each) for each in commands))
        _disconnect(server, len(commands))


def _disconnect(server: socket.socket, unanswered: int, received: bytes = b"") -> None:
    """Wait for the replies to the last commands, and then until the server has seen the disconnect."""
    server.settimeout(_REPLY_TIMEOUT_S)
    while unanswered:
        if size := _reply_end(received):
            unanswered -= not received.startswith(b">")
            received = received[size:]
        elif data := server.recv(1 << 16):
            received += data
        else:
            return
    server.shutdown(socket.SHUT_WR)
    while server.recv(1 << 16):
        pass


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


def _shape(command: Command) -> str:
    """The dots keep a shape from being mistaken for a name, which matches all shapes of that command."""
    keywords = [word.decode() for word in command[1:] if _KEYWORD.fullmatch(word)]
    return " ".join([_name(command), *keywords, "..."])


def _reply_end(data: bytes) -> int:
    """Return the size of the first RESP2 or RESP3 reply, or 0 if it is incomplete."""
    position, missing = 0, 1
    while missing:
        if (end := data.find(b"\r\n", position)) < 0:
            return 0
        kind, header = data[position : position + 1], data[position + 1 : end]
        position, missing = end + 2, missing - 1
        if kind in b"$=!" and header != b"-1":
            position += int(header) + 2
        elif kind in b"*~>%":
            missing += max(int(header), 0) * (2 if kind == b"%" else 1)
    return position if position <= len(data) else 0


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
