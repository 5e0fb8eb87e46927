"""Measure the overhead of TLS, ACL users and monitoring, by comparing throughput with and without each.

Requires the repository's .venv and redis-benchmark. `make bench-extras` installs them and runs this
benchmark.

    tls         clients connect to the TLS port; the measurement includes their handshakes
    users       ten users with key patterns exist, and clients authenticate as one of them
    monitoring  /metrics is scraped once a second, and a console page is open

redis-benchmark acquires locks in pairs of runs, with and without the feature. The report shows the
median of the per-pair ratios, with a confidence interval of at least 95%. The CPU columns show the
server's CPU time in milliseconds per 1,000 locks.

    handshakes  the server's CPU time per TLS connection, compared with Redis's

Each connection makes a TLS 1.3 handshake with a client certificate, sends PING and closes. Both servers
use the same certificates, and run in alternating order.
"""

from __future__ import annotations

import argparse
import http.client
import http.cookiejar
import socket
import ssl
import statistics
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

import redis

from bench.output.report import confidence_interval
from bench.output.terminal import progress
from bench.systems.servers import (
    BenchError,
    Redis,
    Resplock,
    data_parent,
    find_program,
    free_port,
    report_header,
    stop_on_sigterm,
)
from resplock.cli.certs import DevCertificates
from resplock.cli.dev_certificates import make_certificates

SCRAPE_INTERVAL_S = 1.0
PAGE_POLL_INTERVAL_S = 1.5
"""The polling interval of the console's web page."""


class Server(Resplock):
    """A resplock server with a TLS port and a metrics port."""

    def __init__(self, parent: Path) -> None:
        super().__init__(parent)
        self.tls_port = free_port()
        self.metrics_port = free_port()
        self.certificates = DevCertificates(parent / "certs")

    def command(self) -> list[str]:
        flags = [f"{flag}={path}" for flag, path in file_flags(self.certificates).items()]
        flags += [f"--tls-port={self.tls_port}", f"--metrics-port={self.metrics_port}"]
        return [*super().command(), *flags]


class TlsRedis(Redis):
    """Redis with a TLS port, and the certificates of `Server`."""

    def __init__(self, parent: Path) -> None:
        super().__init__(parent)
        self.tls_port = free_port()
        self.certificates = DevCertificates(parent / "certs")

    def command(self) -> list[str]:
        flags = [word for pair in file_flags(self.certificates).items() for word in pair]
        return [*super().command(), *flags, "--tls-port", str(self.tls_port)]


def file_flags(certificates: DevCertificates) -> dict[str, str]:
    """Return the flags for a server's TLS files, which are the same for resplock and Redis."""
    files = {name: path for name, path in certificates.settings.items() if "file" in name}
    return {f"--{name.replace('_', '-')}": str(path) for name, path in files.items()}


class Run(NamedTuple):
    """The result of one redis-benchmark run."""

    locks_per_s: float
    cpu_ms_per_1000: float


Extra = Callable[[Server], AbstractContextManager[list[str]]]
"""A context manager that enables a feature and yields the connection flags for redis-benchmark."""


@contextmanager
def baseline(server: Server) -> Iterator[list[str]]:
    """Enable no feature: the baseline."""
    yield ["-p", str(server.port)]


@contextmanager
def tls(server: Server) -> Iterator[list[str]]:
    """Connect clients over TLS."""
    yield ["-p", str(server.tls_port), *server.certificates.client_flags.split()]


@contextmanager
def users(server: Server) -> Iterator[list[str]]:
    """Create ten users, and authenticate clients as one of them."""
    names = [f"team-{number}" for number in range(10)]
    with redis.Redis(port=server.port) as client:
        for name in names:
            rules = ("on", ">secret", "~lock:*", f"~{name}:*", f"&{name}:*", "+@all", "-@dangerous")
            client.execute_command("ACL", "SETUSER", name, *rules)
        yield ["-p", str(server.port), "--user", names[5], "-a", "secret"]
        client.execute_command("ACL", "DELUSER", *names)


@contextmanager
def monitoring(server: Server) -> Iterator[list[str]]:
    """Scrape the metrics, and poll the console as an open browser page would."""
    is_over = threading.Event()
    port = free_port()
    console = subprocess.Popen(
        [
            *(sys.executable, "-m", "resplock", "console", f"--port={port}"),
            f"--url=redis://127.0.0.1:{server.port}",
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    assert console.stdout is not None
    console.stdout.readline()  # wait until the console is ready
    browser = urllib.request.build_opener(
        urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    )

    def read(address: str) -> None:
        with browser.open(address, timeout=10) as response:
            response.read()

    def repeat(every_s: float, *addresses: str) -> None:
        while not is_over.wait(every_s):
            for address in addresses:
                read(address)

    page = f"http://127.0.0.1:{port}/api"
    read(f"{page}/session")
    readers = [
        (SCRAPE_INTERVAL_S, f"http://127.0.0.1:{server.metrics_port}/metrics"),
        (PAGE_POLL_INTERVAL_S, f"{page}/overview", f"{page}/locks"),
    ]
    threads = [threading.Thread(target=repeat, args=arguments) for arguments in readers]
    try:
        for thread in threads:
            thread.start()
        yield ["-p", str(server.port)]
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        console.terminate()
        console.wait()


EXTRAS: dict[str, Extra] = {"tls": tls, "users": users, "monitoring": monitoring}


def measure(server: Server, options: argparse.Namespace, extra: Extra) -> Run:
    """Run redis-benchmark once with `extra` enabled, acquiring random keys out of a million."""
    program = find_program("redis-benchmark", "run `make bench-extras`, or scripts/fetch-redis")
    with extra(server) as where:
        before_s = server.cpu_s()
        done = subprocess.run(
            [
                *(program, *where, "--csv"),
                *("-c", str(options.connections), "-n", str(options.locks), "-r", "1000000"),
                *("LOCK.ACQUIRE", "lock:__rand_int__", "me", "TTL", "1000"),
            ],
            capture_output=True,
            text=True,
            check=False,
        )
        cpu_s = server.cpu_s() - before_s
    lines = done.stdout.splitlines()
    if done.returncode or len(lines) < 2:
        raise BenchError(f"redis-benchmark failed: {done.stderr or done.stdout}")
    return Run(float(lines[-1].split('","')[1]), cpu_s * 1e6 / options.locks)


def compare(server: Server, options: argparse.Namespace, name: str) -> str:
    """Alternate runs with and without a feature, and return the feature's line of the report."""
    without: list[Run] = []
    with_it: list[Run] = []
    for pair in range(options.pairs):
        kinds = [(without, baseline), (with_it, EXTRAS[name])]
        for runs, extra in kinds if pair % 2 == 0 else reversed(kinds):
            progress(f"{name}, pair {pair + 1} of {options.pairs}")
            runs.append(measure(server, options, extra))
    progress("")
    ratios = [two.locks_per_s / one.locks_per_s for one, two in zip(without, with_it, strict=True)]
    speeds = [statistics.median(run.locks_per_s for run in runs) for runs in (without, with_it)]
    cpu_ms = [statistics.median(run.cpu_ms_per_1000 for run in runs) for runs in (without, with_it)]
    low, high = confidence_interval(ratios)
    return (
        f"{name:10}  {speeds[0]:9,.0f}  {speeds[1]:9,.0f}  {statistics.median(ratios):5.2f}"
        f"  {low:.2f} to {high:.2f}  {cpu_ms[0]:6.1f}  {cpu_ms[1]:6.1f}"
    )


def handshake_cpu_ms(server: Server | TlsRedis, count: int, *, resumes: bool) -> float:
    """Open `count` TLS connections, one at a time, and return the server's CPU time for each."""
    directory = server.certificates.directory
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    context.load_cert_chain(directory / "client.crt", directory / "client.key")

    def ping(session: ssl.SSLSession | None) -> ssl.SSLSession | None:
        plain = socket.create_connection((server.host, server.tls_port), 60)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(plain, server_hostname="localhost", session=session) as connection:
            connection.sendall(b"PING\r\n")
            if connection.recv(64) != b"+PONG\r\n":
                raise BenchError(f"{server.label} did not reply to PING over TLS")
            if session is not None and not connection.session_reused:
                raise BenchError(f"{server.label} did not resume the TLS session")
            return connection.session if resumes else None

    session = ping(None)
    before_s = server.cpu_s()
    for _ in range(count):
        session = ping(session)
    return (server.cpu_s() - before_s) * 1000 / count


def compare_handshakes(server: Server, options: argparse.Namespace) -> Iterator[str]:
    """Alternate runs on resplock and Redis, and yield the lines of the report."""
    with TlsRedis(server.parent) as other:
        yield f"CPU time per TLS connection, in ms; {other.version()}; {ssl.OPENSSL_VERSION}"
        yield "                Redis   resplock  ratio  interval"
        for name in ("full", "resumed"):
            theirs: list[float] = []
            ours: list[float] = []
            for pair in range(options.pairs):
                progress(f"{name} handshakes, pair {pair + 1} of {options.pairs}")
                sides: list[tuple[list[float], Server | TlsRedis]] = [
                    (theirs, other),
                    (ours, server),
                ]
                for runs, each in sides if pair % 2 == 0 else reversed(sides):
                    runs.append(
                        handshake_cpu_ms(each, options.handshakes, resumes=name == "resumed")
                    )
            progress("")
            ratios = [our / their for our, their in zip(ours, theirs, strict=True)]
            low, high = confidence_interval(ratios)
            yield (
                f"{name:10}  {statistics.median(theirs):9.2f}  {statistics.median(ours):9.2f}"
                f"  {statistics.median(ratios):5.2f}  {low:.2f} to {high:.2f}"
            )


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.extras", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--only", choices=[*EXTRAS, "handshakes"], help="measure only this feature")
    parser.add_argument("--connections", type=int, default=64, help="(default: 64)")
    parser.add_argument(
        "--locks", type=int, default=100_000, help="locks per run (default: 100,000)"
    )
    parser.add_argument(
        "--pairs", type=int, default=8, help="pairs of runs per feature (default: 8)"
    )
    parser.add_argument(
        "--handshakes", type=int, default=500, help="TLS connections per run (default: 500)"
    )
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    stop_on_sigterm()
    try:
        parent = data_parent()
        make_certificates(parent / "certs")
        with Server(parent) as server:
            print(
                f"{report_header(parent, server.version())}; {options.pairs} pairs in alternating order"
            )
            if options.only != "handshakes":
                print("            without/s     with/s  ratio  interval       CPU    CPU")
                for name in [options.only] if options.only else EXTRAS:
                    print(compare(server, options, name), flush=True)
            if options.only in (None, "handshakes"):
                for line in compare_handshakes(server, options):
                    print(line, flush=True)
    except BenchError as error:
        print(f"bench.extras: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
