"""A private PostgreSQL server."""

import os
import shutil
import subprocess
from pathlib import Path

from tests import ROOT
from tests.clients.recipes.hosts import Site

_DEBIAN = Path("/usr/lib/postgresql")
"""Debian does not put the server programs on PATH."""


def install(site: Site) -> Path:
    """Make PostgreSQL available to all hosts, and return the directory of its programs.

    Use the installed version if there is one. Otherwise, fetch it from Debian in a gate, or else from
    conda-forge.
    """
    if os.geteuid() == 0 and not _DEBIAN.exists() and shutil.which("pg_ctl") is None:
        subprocess.run([ROOT / "scripts" / "apt-install", "postgresql"])
    site.variables["PATH"] += "".join(f":{each}" for each in _DEBIAN.glob("*/bin"))
    site.need("pg_ctl", "postgresql=18.6")
    found = shutil.which("pg_ctl", path=site.variables["PATH"])
    assert found is not None
    return Path(found).resolve().parent


class Postgres:
    """A PostgreSQL server that listens only on a Unix socket in its directory."""

    def __init__(self, directory: Path, bin: Path) -> None:
        """Create a database and start the server, as an unprivileged user because PostgreSQL rejects root."""
        self._user = ["runuser", "-u", "nobody", "--"] if os.geteuid() == 0 else []
        self._bin = bin
        self._directory = directory
        directory.mkdir()
        if self._user:
            shutil.chown(directory, "nobody")
        self._do("initdb", "-D", f"{directory}/data", "-U", "me", "--auth=trust", "--no-sync")
        settings = f"-c listen_addresses= -k {directory}"
        log = f"{directory}/log"
        self._do("pg_ctl", "-D", f"{directory}/data", "-w", "-l", log, "-o", settings, "start")

    def _do(self, program: str, *words: str) -> None:
        command = [*self._user, str(self._bin / program), *words]
        subprocess.run(command, cwd="/", check=True, stdout=subprocess.DEVNULL)

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables with which psql connects."""
        return {"PGHOST": str(self._directory), "PGUSER": "me", "PGDATABASE": "postgres"}

    def stop(self) -> None:
        self._do("pg_ctl", "-D", f"{self._directory}/data", "-m", "immediate", "stop")
