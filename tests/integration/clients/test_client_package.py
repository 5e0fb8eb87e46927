"""The client-only package runs without the server package, also on a Python that is too new for it."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from resplock import __version__
from tests import ROOT
from tests.framework.fetching import find_interpreter
from tests.framework.process import ServerProcess, environment

PIP = ("-m", "pip", "--disable-pip-version-check")
NEEDED = {"click", "redis", "resplock"}
BYTES_MAX = 12 << 20
PROGRAM = """
import asyncio, sys, redis, redis.asyncio, resplock
url = sys.argv[1]
client = redis.Redis.from_url(url)
with resplock.Lock(client, "a", ttl=30, metadata={"host": "web-1"}) as lock:
    assert lock.info()["version"] == lock.version
    assert not resplock.Lock(client, "a", blocking_timeout=0.05).acquire()
    client.execute_command("LOCK.BREAK", "a")
    assert lock.lost.wait(10)
    lock.acquire()
async def main():
    async with redis.asyncio.Redis.from_url(url) as client, resplock.AsyncLock(client, "b") as lock:
        assert not await lock.lost.wait(0.05)
        assert not await resplock.AsyncLock(client, "b", blocking_timeout=0.05).acquire()
asyncio.run(main())
print(*[getattr(resplock, name) and name for name in resplock.__all__])
"""


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the client wheel from the current source."""
    made = tmp_path_factory.mktemp("dist")
    build = [
        sys.executable,
        *PIP,
        "wheel",
        "-q",
        "--no-deps",
        "-w",
        str(made),
        str(ROOT / "client"),
    ]
    subprocess.run(build, check=True)
    (wheel,) = made.iterdir()
    return wheel


@pytest.mark.slow
@pytest.mark.timeout(180)  # fetches redis-py and click
@pytest.mark.parametrize("series", ["3.14", "3.15"])
def test_client_package_works_without_server_package(
    series: str, package: Path, server: ServerProcess, tmp_path: Path
) -> None:
    subprocess.run([find_interpreter(series), "-m", "venv", "new"], cwd=tmp_path, check=True)
    bin = tmp_path / "new" / "bin"
    subprocess.run([bin / "python", *PIP, "install", "-q", package], check=True)

    def output(*command: str | Path) -> str:
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout

    listed = output(bin / "python", *PIP, "list", "--format=freeze")
    installed = dict(re.findall(r"^(.+)==(.+)$", listed, re.MULTILINE))
    assert installed.keys() - {"pip"} <= NEEDED
    assert installed["resplock"] == f"{__version__}+client"
    packages = [path for path in tmp_path.glob("new/lib/*/site-packages/*") if path.stem in NEEDED]
    files = [file for path in packages for file in path.rglob("*.py")]
    assert 0 < sum(file.stat().st_size for file in files) < BYTES_MAX

    url = f"redis://127.0.0.1:{server.port}"
    run = [bin / "resplock", "run", "--url", url, "--lock", f"a{series}", "--once", "1", "--"]
    assert int(output(*run, "sh", "-c", "echo $RESPLOCK_FENCING_TOKEN")) > 0
    assert output(*run, "echo", "again") == ""
    history = [bin / "resplock", "history", "--url", url, "--since", "1h", "--owner", "?*"]
    assert f"  a{series}  " in output(*history)
    assert "Election" in output(bin / "python", "-c", PROGRAM, url)


def test_serve_command_asks_for_full_package(package: Path, tmp_path: Path) -> None:
    shutil.unpack_archive(package, tmp_path, "zip")
    command = [sys.executable, "-m", "resplock", "serve"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2
    assert (
        "'serve' needs the full resplock package, but only the client is installed" in done.stderr
    )


def test_importing_testing_asks_for_testing_package(package: Path, tmp_path: Path) -> None:
    shutil.unpack_archive(package, tmp_path, "zip")
    command = [sys.executable, "-c", "import resplock.testing"]
    done = subprocess.run(command, cwd=tmp_path, env=environment(), capture_output=True, text=True)
    assert done.returncode == 1
    assert "only the client is installed. Install resplock-testing" in done.stderr
    assert "RESPLOCK_BIN" in done.stderr
