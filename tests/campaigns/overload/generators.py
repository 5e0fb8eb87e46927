"""Produce a load with the real redis-benchmark and redis-cli. Both exit with status 1 after any error."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.campaigns.overload import value_flood
from tests.campaigns.overload.loads import Load
from tests.framework import certificates
from tests.framework.tools import find_tool
from tests.framework.wire import command

PASSWORD = "overload-drill-password"
_KEY = "key:__rand_int__"
BENCHMARKS = {
    "default": (),
    "set": ("-t", "set"),
    "get": ("-t", "get"),
    "lock": ("LOCK.ACQUIRE", _KEY, "owner:__rand_int__", "TTL", "20"),
    "wait": ("LOCK.ACQUIRE", _KEY, "owner", "TTL", "20", "WAIT", "60000"),
    "script": ("EVAL", "return redis.call('incr', KEYS[1])", "1", _KEY),
}
"""The arguments of redis-benchmark for each kind of load."""
_ENDLESS = 2_000_000_000


def key(number: int) -> str:
    """Return a key as redis-benchmark spells it."""
    return f"key:{number:012}"


class Generator:
    """One process of a Redis tool."""

    def __init__(self, words: list[str], stem: Path, commands: bytes = b"") -> None:
        self._output = stem.with_suffix(".out")
        source = stem.with_suffix(".in")
        source.write_bytes(commands)
        with source.open("rb") as stdin, self._output.open("wb") as stdout:
            self._process = subprocess.Popen(words, stdin=stdin, stdout=stdout, stderr=stdout)
        source.unlink()

    @property
    def running(self) -> bool:
        return self._process.poll() is None

    @property
    def error(self) -> str:
        """Why the tool has failed; empty while it runs, and after a success."""
        status = self._process.poll()
        if not status:
            return ""
        output = self._output.read_text(errors="replace")
        found = re.search(r"(Error|Could not|^[A-Z]{3,} [a-z]).*", output, re.MULTILINE)
        return found[0] if found else f"exit status {status}: {output[-200:]!r}"

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def start(load: Load, port: int, directory: Path, *flags: str) -> Iterator[Generator]:
    """Start the processes that send a load to one node. flags: further flags of the tool, such as a login."""
    address = ["-h", "127.0.0.1", "-p", str(port), *flags]
    if load.tls:
        authority = certificates.shared().client_files.authority
        address += ["--tls", "--cacert", str(authority), "-a", PASSWORD]
    if load.kind == "largest":
        numbers = (port, load.connections, load.depth, load.value_bytes)
        words = [sys.executable, value_flood.__file__, *map(str, numbers)]
        login = [PASSWORD, str(authority)] if load.tls else []
        yield Generator([*words, *login], directory / str(port))
        return
    if load.kind == "pipe":
        for number in range(load.connections):
            name = f"{port}-{number}"
            words = [find_tool("redis-cli"), *address, "--pipe", "--pipe-timeout", "0"]
            yield Generator(words, directory / name, _lock_cycles(load, name))
        return
    requests = _ENDLESS if load.seconds else load.requests
    shape = (
        f"-c {load.connections} -P {load.depth} -d {load.value_bytes} -r {load.keys} -n {requests}"
    )
    words = [find_tool("redis-benchmark"), *address, "-q", *shape.split(), *BENCHMARKS[load.kind]]
    yield Generator(words, directory / str(port))


def _lock_cycles(load: Load, name: str) -> bytes:
    """Return one connection's commands. A renewal gets an error unless its cycle runs in order."""
    cycle = (
        command("LOCK.ACQUIRE", f"lock:{name}", name, "TTL", 600_000),
        command("SET", f"value:{name}", b"x" * load.value_bytes),
        command("LOCK.RENEW", f"lock:{name}", name, "TTL", 600_000),
        command("LOCK.RELEASE", f"lock:{name}", name),
    )
    return b"".join(cycle) * (load.requests // load.connections // len(cycle))
