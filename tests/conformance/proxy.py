"""A TCP proxy that drops selected commands or replies, to hold a client at a chosen stage."""

from __future__ import annotations

import select
import socket
import socketserver
import threading
from dataclasses import dataclass
from enum import Enum, auto


class Fault(Enum):
    DROP_COMMAND = auto()
    """The server does not get the command, and the connection goes silent."""
    DROP_REPLY = auto()
    """The server executes the command, and the connection goes silent."""
    CLOSE_BEFORE_REPLY = auto()
    """The server executes the command, and the connection is closed."""


@dataclass
class Rule:
    lock: str
    command: str
    """A command name, or "" for all commands."""
    fault: Fault
    once: bool
    matches: int = 0

    def applies_to(self, data: bytes) -> bool:
        """Clients write each of these short commands in one piece, so there is no need to parse RESP."""
        return (
            not (self.once and self.matches)
            and self.command.encode() in data.upper()
            and f"\r\n{self.lock}\r\n".encode() in data
        )


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards connections from a free loopback port to `target` during a `with` block."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port: int = self.server_address[1]
        self.target: tuple[str, int]
        self._rules: list[Rule] = []

    def __enter__(self) -> Proxy:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def inject(self, lock: str, command: str, fault: Fault, *, once: bool = False) -> Rule:
        """Apply the fault to later commands for this lock."""
        rule = Rule(lock, command, fault, once)
        self._rules.append(rule)
        return rule

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        try:
            with socket.create_connection(self.target) as server:
                self._forward(request, server)
        except OSError:
            pass  # one side has gone, so close the other

    def _forward(self, client: socket.socket, server: socket.socket) -> None:
        fault = None
        while True:
            source = select.select([client, server], [], [])[0][0]
            if not (data := source.recv(1 << 16)):
                return
            if source is server:
                if fault is Fault.CLOSE_BEFORE_REPLY:
                    return
                if fault is None:
                    client.sendall(data)
            elif fault is None:
                if rule := next((each for each in self._rules if each.applies_to(data)), None):
                    fault = rule.fault
                    rule.matches += 1
                if fault is not Fault.DROP_COMMAND:
                    server.sendall(data)
