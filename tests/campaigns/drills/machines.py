"""Isolated machines, each with its own systemd, file system, host name and address.

A machine starts with an in-memory copy of the host's files, and with resplock from this clone. Nothing
survives its loss. Requires Linux, root and systemd; `skip_reason` reports what is missing.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests import ROOT
from tests.framework import network
from tests.framework.network import Network
from tests.framework.waiting import DEADLINE_S, eventually

_BOOT = Path(__file__).with_name("boot.sh")
_SYSTEMD = Path("/lib/systemd/systemd")
_ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8")
_COMMAND_TIMEOUT_S = 3 * DEADLINE_S
"""The timeout for one command."""


def skip_reason() -> str:
    """Return the reason why machines cannot run here, or "" if they can."""
    if reason := network.skip_reason():
        return reason
    if not _SYSTEMD.exists():
        return "the package systemd is missing"
    return "there are no control groups of version 2 for systemd" if lacks_control_groups() else ""


def lacks_control_groups() -> bool:
    """Return whether this host, or its container runtime, gives systemd no hierarchy to write to."""
    groups = _control_groups() if Path("/proc/mounts").exists() else None
    return groups is None or not os.access(groups, os.W_OK)


def _control_groups() -> Path | None:
    """Return the cgroup hierarchy in which systemd keeps its services."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    return next((Path(place) for _, place, kind, *_ in mounts if kind == "cgroup2"), None)


class Machine:
    """One machine. `lose` destroys it with all its data."""

    def __init__(self, network: Network, id: str) -> None:
        self.id = id
        self._network = network
        self._directory = self._group = Path()
        self._process: subprocess.Popen[bytes] | None = None
        self._init = ""

    @property
    def host(self) -> str:
        """The machine's IP address."""
        return self._network.hosts[self.id]

    @property
    def is_up(self) -> bool:
        return self._process is not None

    def boot(self) -> None:
        """Boot the machine with a fresh copy of the host's files, without waiting for it."""
        groups = _control_groups()
        assert groups
        self._directory = Path(tempfile.mkdtemp(prefix=f"resplock-{self.id}-"))
        self._group = groups / self._directory.name
        self._network.plug(self.id)
        inside = self._network.enter(self.id)
        words = (str(self._directory), str(self._group), self.id, str(ROOT))
        self._process = subprocess.Popen([*inside, str(_BOOT), *words], stdin=subprocess.DEVNULL)

    def wait_until_up(self) -> None:
        """Wait until the machine can run commands."""
        assert self._process
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")

        def is_up() -> bool:
            self._init = children.read_text().strip()
            return bool(self._init) and "running" in self.do("systemctl is-system-running", any)

        eventually(is_up, f"{self.id} has started")

    def lose(self) -> None:
        """Destroy the machine: it goes silent immediately, and its files are lost."""
        self._network.unplug(self.id)
        self.discard()

    def discard(self) -> None:
        """Kill all of the machine's processes."""
        if self._process is None:
            return
        self._process.kill()  # this kills its init, and so every process
        self._process.wait()
        self._process = None
        eventually(self._is_gone, f"the exit of all processes of {self.id}")
        shutil.rmtree(self._directory, ignore_errors=True)

    def _is_gone(self) -> bool:
        try:
            for directory in [*sorted(self._group.rglob("*/"), reverse=True), self._group]:
                directory.rmdir()
        except OSError:
            return False  # processes are still exiting
        return True

    def path(self, name: str) -> Path:
        """Return the host's path for a file on the machine."""
        return Path(f"/proc/{self._init}/root") / name.lstrip("/")

    def do(self, command: str, expected: object = 0) -> str:
        """Run a command as root, and return its output.

        expected: the expected exit status, or `any`.
        """
        done = subprocess.run(
            ["nsenter", "--target", self._init, "--all", *_ENVIRONMENT, "bash", "-c", command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=_COMMAND_TIMEOUT_S,
        )
        assert expected in (any, done.returncode), f"{command}: {done.returncode}\n{done.stdout}"
        return done.stdout
