"""A client that ties each lock to a connection with ONCLOSE RELEASE, and its driver.

It follows docs/waiting.md: it retries with the same REQUEST, and closes each connection that it gives up on.
The matrix never cuts the connection of a holder, so nothing excuses the end of a hold.
"""

import json
import secrets
import sys
from urllib.parse import urlsplit

from tests.clients.conformance.clients import Client, Feature
from tests.clients.conformance.drivers.python.translation import report
from tests.framework.wire import ConnectionClosed, Wire, by_field

CLIENT = Client(
    "onclose",
    [sys.executable, "-m", "tests.clients.conformance.faults.onclose"],
    frozenset(Feature),
)
_PATIENCE_S = 2


def send(port: int, *command: object) -> tuple[Wire, object]:
    """Send a command on new connections until one has a reply. Return that connection and the reply."""
    while True:
        wire = Wire(port, patience_s=_PATIENCE_S)
        try:
            return wire, wire.call(*command)
        except OSError, ConnectionClosed:
            wire.close()


def main(settings: dict) -> None:
    port = urlsplit(settings["urls"][0]).port
    connections: dict[int, Wire] = {}
    report("ready")
    for request in map(json.loads, sys.stdin):
        id = request["id"]
        if request["op"] == "lock":
            options = ("TTL", 0, "ONCLOSE", "RELEASE", "REQUEST", id)
            wire, reply = send(port, "LOCK.ACQUIRE", request["name"], secrets.token_hex(), *options)
            if by_field(reply)["status"] == b"granted":
                connections[id] = wire
                report("started", id, token=str(by_field(reply)["version"]))
            else:
                wire.close()
                report("done", id, error="held")
        elif id in connections:
            connections.pop(id).close()
            report("done", id)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
