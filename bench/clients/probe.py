"""Measure stalls of the server's event loop by sending a PING every millisecond until stdin closes.

The probe is a separate process, so that the load generator cannot delay it. It prints `ready`,
starts when it reads a line from stdin, and prints one line of JSON at the end.

To avoid coordinated omission, a PING that was due while an earlier one was pending counts from its
due time. Otherwise, a 50 ms stall would appear as a single slow PING among thousands of fast ones.

usage: python -m bench.clients.probe PORT
"""

import gc
import json
import select
import socket
import sys
import time

INTERVAL_S = 0.001
PING = b"*1\r\n$4\r\nPING\r\n"


def probe(port: int) -> list[float]:
    """Return the PING latencies in seconds, in ascending order. The list is never empty."""
    gc.disable()
    latencies: list[float] = []
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        print("ready", flush=True)
        sys.stdin.readline()
        due = time.perf_counter()
        while not (latencies and _stdin_closed_by(due)):
            sent = time.perf_counter()
            connection.sendall(PING)
            if connection.recv(64) != b"+PONG\r\n":
                raise SystemExit("probe: the server did not reply to PING with PONG")
            answered = time.perf_counter()
            latencies.append(answered - sent)
            due = max(due, sent) + INTERVAL_S
            while due < answered:
                latencies.append(answered - due)
                due += INTERVAL_S
    return sorted(latencies)


def _stdin_closed_by(due: float) -> bool:
    """Wait until the next PING is due, and return whether stdin was closed in the meantime."""
    return bool(select.select([sys.stdin], [], [], max(0.0, due - time.perf_counter()))[0])


def main() -> None:
    latencies = probe(int(sys.argv[1]))
    count = len(latencies)
    print(
        json.dumps(
            {
                "pings": count,
                "p50_ms": latencies[count // 2] * 1000,
                "p99_ms": latencies[count * 99 // 100] * 1000,
                "max_ms": latencies[-1] * 1000,
            }
        )
    )


if __name__ == "__main__":
    main()
