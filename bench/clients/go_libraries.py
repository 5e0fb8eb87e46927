"""Build gobench/deployed, a load generator with the Go SDK and redsync, and construct its command lines."""

import itertools
from collections.abc import Sequence

from bench.output.report import Point
from bench.systems.peer import ExternalServer
from bench.systems.security import KEY_PREFIX, Security
from bench.systems.servers import ROOT, Server, fetch_go, output_of

SOURCE = ROOT / "bench" / "gobench"


class GoLibraries:
    """The binary, which is built on creation. Raises BenchError if Go is missing."""

    def __init__(self, security: Security) -> None:
        self._flags = security.client_flags()
        self._binary = ROOT / "build" / "gobench-deployed"
        self._numbers = itertools.count(1)
        go = fetch_go()
        output_of([go, "build", "-o", str(self._binary), "./deployed"], SOURCE)
        module = output_of([go, "list", "-m", "github.com/go-redsync/redsync/v4"], SOURCE)
        self.redsync_version = f"redsync {module.split()[1]}"

    def command(
        self,
        server: Server | ExternalServer,
        point: Point,
        seconds: float,
        warmup_s: float,
        scripts: tuple[str, ...] = (),
        *,
        others: Sequence[Server | ExternalServer] = (),
    ) -> list[str]:
        """Return the command line for one run, with a goroutine for each of the point's connections.

        server: the leader. It is the SDK's last address, and redsync's only one.
        """
        assert not scripts, "the libraries choose their commands"
        addresses = [f"{node.host}:{node.port}" for node in (*others, server)]
        return [
            *(str(self._binary), "-m", "resplock" if server.mode == "resplock" else "redsync"),
            *("-e", ",".join(addresses), "-l", addresses[-1], "-c", str(point.connections)),
            *("-d", str(seconds), "-w", str(warmup_s)),
            *("-k", f"{KEY_PREFIX}-go-{next(self._numbers)}", *self._flags),
        ]
