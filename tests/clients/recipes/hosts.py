"""Simulated hosts for the recipes. Each is a group of processes that can be killed together."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from tests.clients.recipes import referee
from tests.framework.fetching import CannotFetch, fetch
from tests.framework.origins import Conda, Fetched, Origin, Pip
from tests.framework.process import environment
from tests.framework.waiting import eventually

_BIN = Path(sys.executable).parent


class Host:
    """A host that runs one shell command."""

    def __init__(self, command: str, directory: Path, variables: Mapping[str, str]) -> None:
        self._log = directory / f"host-{len(list(directory.glob('host-*')))}.log"
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                ["bash", "-c", command],
                cwd=directory,
                env=environment(variables),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def die(self) -> None:
        """Kill all of the host's processes simultaneously, as in a power failure."""
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def suspend(self) -> None:
        """Suspend all of the host's processes until `resume`."""
        os.killpg(self._process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the host's processes."""
        os.killpg(self._process.pid, signal.SIGCONT)

    def tell(self, number: signal.Signals) -> None:
        """Send a signal to the command only."""
        self._process.send_signal(number)

    def ends(self) -> int:
        """Wait for the command to exit, and return its exit status."""
        eventually(
            lambda: self._process.poll() is not None,
            self.printed() or "the command exits",
            deadline_s=90,
        )
        return self._process.returncode

    @property
    def is_up(self) -> bool:
        """Whether the command is still running."""
        return self._process.poll() is None

    def printed(self) -> str:
        """Return the command's output so far."""
        return self._log.read_text()


class Site:
    """All hosts of a recipe. They share one directory, which also contains the referee's file."""

    def __init__(self, directory: Path, urls: Sequence[str]) -> None:
        self.directory = directory
        self.file = directory / "referee"
        self.variables = {
            "PATH": f"{directory / 'bin'}:{_BIN}:{os.environ['PATH']}",
            "PYTHONPATH": str(Path(referee.__file__).parent),
            "PYTHONDONTWRITEBYTECODE": "1",
            "RESPLOCK_URL": " ".join(urls),
            referee.FILE: str(self.file),
        }
        self._hosts: list[Host] = []

    def install(self, *packages: str) -> None:
        """Install PyPI packages for all hosts. The first must be pinned."""
        place = fetched(Pip(packages)).packages
        self.variables["PYTHONPATH"] += f":{place}"
        self.variables["PATH"] = f"{place / 'bin'}:{self.variables['PATH']}"

    def need(self, program: str, package: str) -> None:
        """Make a program available to all hosts, fetching it from conda-forge if it is not installed.

        package: the package that provides it, pinned as name=version.
        """
        if shutil.which(program, path=self.variables["PATH"]) is None:
            self.variables["PATH"] += f":{fetched(Conda(package)).packages}"

    def program(self, name: str, text: str) -> None:
        """Write an executable to the PATH of all hosts."""
        path = self.directory / "bin" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def write(self, name: str, text: str) -> None:
        """Write a file in the shared directory."""
        (self.directory / name).write_text(text)

    def host(self, command: str, **variables: str) -> Host:
        """Start a new host that runs `command`."""
        made = Host(command, self.directory, {**self.variables, **variables})
        self._hosts.append(made)
        return made

    @property
    def noted(self) -> list[str]:
        """Return the referee's records. Fail if two jobs overlapped."""
        return referee.noted(self.file)

    def worker(self, *, after: int = 0) -> int:
        """Wait until a job is running, and return its process ID.

        after: the ID of a killed process to ignore, because it may take a moment to exit.
        """

        def look() -> int:
            lines = self.file.read_text().splitlines() if self.file.exists() else []
            last = lines[-1].split() if lines else [referee.ENDED, "0"]
            process = int(last[1]) if last[0] == referee.BEGUN else after
            return process if process != after and _runs(process) else 0

        return eventually(look, "a running job", deadline_s=60)

    def host_of(self, process: int) -> Host:
        """Return the host on which a process runs."""
        group = os.getpgid(process)
        session = os.getsid(process)
        return next(each for each in self._hosts if each._process.pid in (group, session))

    def close(self) -> None:
        """Kill all hosts."""
        for host in self._hosts:
            if host.is_up:
                host.die()


def fetched(origin: Origin) -> Fetched:
    """Fetch a library or a program, or skip the test with the reason why that failed."""
    try:
        return fetch(origin)
    except CannotFetch as error:
        pytest.skip(f"{origin.pinned[0]}: {error}")


def _runs(process: int) -> bool:
    try:
        state = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state != "Z"
