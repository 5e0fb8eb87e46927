"""The deployments under test. Each runs app/jobs.py in three worker processes."""

import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Literal, NamedTuple

from celery import Celery

from tests import ROOT
from tests.framework.fetching import fetch
from tests.framework.origins import Pip
from tests.framework.process import environment
from tests.framework.waiting import eventually

WORKERS = 3
SLOW_DEADLINE_S = 90.0

GREENLETS = Pip(("gunicorn==27.0.1", "gevent==26.9.0", "eventlet==0.41.4"))
COMPILED_UWSGI = Pip(("uwsgi==2.0.31",))
"""The usual uWSGI program, which embeds Python. Installing it needs a C compiler and libpython."""
UWSGI = Pip(("pyuwsgi==2.0.31",))
"""The same server as a prebuilt Python extension."""


class Deployment(NamedTuple):
    """A way to run the application. `{port}` and `{packages}` in the command are replaced."""

    command: tuple[str, ...]
    packages: Pip | None = None
    transport: Literal["http", "celery", "stdin"] = "http"
    preloads: bool = True
    """Whether the workers are forked from a process that has imported the application."""
    stop_signal: signal.Signals = signal.SIGTERM

    @property
    def is_uwsgi(self) -> bool:
        return self.packages in (COMPILED_UWSGI, UWSGI)


def _uwsgi(*options: str, packages: Pip = UWSGI) -> Deployment:
    command = (
        *("{packages}/bin/uwsgi", "--master", f"--processes={WORKERS}", "--module=jobs:wsgi"),
        *("--http-socket=127.0.0.1:{port}", "--need-app", *options),
    )
    preloads = "--lazy-apps" not in options
    return Deployment(command, packages, preloads=preloads, stop_signal=signal.SIGINT)


def _gunicorn(*options: str, app: str = "jobs:wsgi") -> Deployment:
    command = (
        *(sys.executable, "-m", "gunicorn", f"--workers={WORKERS}", "--bind=127.0.0.1:{port}"),
        *("--timeout=120", "--no-control-socket", *options, app),
    )
    return Deployment(command, GREENLETS, preloads="--preload" in options)


_UVICORN = (sys.executable, "-m", "uvicorn", f"--workers={WORKERS}", "--port={port}")
_CELERY = (sys.executable, "-m", "celery", "--app=tasks", "worker", f"--concurrency={WORKERS}")


def _multiprocessing(method: str) -> Deployment:
    command = (sys.executable, "-m", "pool", method)
    return Deployment(command, transport="stdin", preloads=method != "spawn")


DEPLOYMENTS = {
    "uwsgi": _uwsgi(),
    "uwsgi-compiled": _uwsgi(f"--virtualenv={sys.prefix}", packages=COMPILED_UWSGI),
    "uwsgi-threads": _uwsgi("--threads=4"),
    "uwsgi-lazy": _uwsgi("--lazy-apps"),
    "uwsgi-hooks": _uwsgi("--py-call-uwsgi-fork-hooks"),
    "gunicorn-sync": _gunicorn(),
    "gunicorn-sync-preload": _gunicorn("--preload"),
    "gunicorn-threads": _gunicorn("--threads=4"),
    "gunicorn-threads-preload": _gunicorn("--threads=4", "--preload"),
    "gunicorn-gevent": _gunicorn("--worker-class=gevent"),
    "gunicorn-gevent-preload": _gunicorn("--worker-class=gevent", "--preload"),
    "gunicorn-uvicorn-preload": _gunicorn(
        "--worker-class=uvicorn.workers.UvicornWorker", "--preload", app="jobs:asgi"
    ),
    "uvicorn": Deployment(
        (*_UVICORN, "--lifespan=off", "--timeout-worker-healthcheck=120", "jobs:asgi"),
        preloads=False,
    ),
    "celery-prefork": Deployment((*_CELERY, "--pool=prefork"), transport="celery"),
    "multiprocessing-fork": _multiprocessing("fork"),
    "multiprocessing-forkserver": _multiprocessing("forkserver"),
    "multiprocessing-spawn": _multiprocessing("spawn"),
}


class Application:
    """A running deployment. As a context manager, it kills any of its processes that remain."""

    def __init__(
        self,
        deployment: Deployment,
        directory: Path,
        port: int,
        client: dict[str, Any],
        *,
        keeps_startup_lock: bool,
        source: Path = ROOT,
        ttl_s: float = 4.0,
    ) -> None:
        """Start the server. `client` has the arguments of redis.Redis, and `source` the resplock package."""
        self.deployment = deployment
        self.keeps_startup_lock = keeps_startup_lock
        self.source = source
        self.ttl_s = ttl_s
        self._directory = directory
        self._port = port
        self._jobs = 0
        self._requests = ExitStack()
        (directory / "broker").mkdir(parents=True)
        settings = {"client": client, "ttl_s": ttl_s, "keeps_startup_lock": keeps_startup_lock}
        (directory / "settings.json").write_text(json.dumps(settings))
        packages = [fetch(deployment.packages).packages] if deployment.packages else []
        path = os.pathsep.join(map(str, [source, Path(__file__).with_name("app"), *packages]))
        values = {"port": port, "packages": "".join(map(str, packages))}
        with (directory / "log").open("w") as log:
            self._process = subprocess.Popen(
                [word.format(**values) for word in deployment.command],
                cwd=directory,
                env=environment({"PYTHONPATH": path}),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )

    def __enter__(self) -> Application:
        return self

    def __exit__(self, *_: object) -> None:
        with self._process, self._requests, suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        sys.stdout.write(self.log())  # pytest shows it if the test fails

    def log(self) -> str:
        """Return the output of the server and its workers."""
        return (self._directory / "log").read_text(errors="replace")

    def stop(self) -> None:
        """Shut the server down as a supervisor would, and wait for it to exit."""
        self._requests.close()
        if self.deployment.transport == "stdin":
            self._process.stdin.close()
        else:
            self._process.send_signal(self.deployment.stop_signal)
        self._process.wait(SLOW_DEADLINE_S)

    # --- jobs ---

    def start_job(self) -> str:
        """Start a job in a worker that has had none, and return the job's name."""

        def try_job() -> str | None:
            self._jobs += 1
            self._submit(job := f"job{self._jobs}")
            state = eventually(lambda: self.state(job), "a worker", deadline_s=SLOW_DEADLINE_S)
            return None if state["phase"] == "declined" else job

        return eventually(try_job, "an unused worker", deadline_s=SLOW_DEADLINE_S)

    def state(self, job: str) -> dict[str, Any]:
        """Return the job's last report, which is empty if it has not started."""
        assert self._process.poll() is None, "the server has exited"
        file = self._directory / f"{job}.json"
        return json.loads(file.read_text()) if file.exists() else {}

    def was_notified(self, job: str) -> bool:
        """Return whether the job's `on_lost` callback was called."""
        return (self._directory / f"{job}.notified").exists()

    def stop_job(self, job: str) -> str | None:
        """Let the job leave its protected block, and return the name of the exception that this raised."""
        (self._directory / f"{job}.stop").touch()
        eventually(lambda: self.state(job)["phase"] == "done", "the job leaves its block")
        return self.state(job)["error"]

    def _submit(self, job: str) -> None:
        match self.deployment.transport:
            case "http":
                request = eventually(self._connect, "a listener", deadline_s=SLOW_DEADLINE_S)
                self._requests.enter_context(request).sendall(
                    f"GET /{job} HTTP/1.0\r\n\r\n".encode()
                )
            case "stdin":
                self._process.stdin.write(f"{job}\n".encode())
            case "celery":
                self._send_task(job)

    def _connect(self) -> socket.socket | None:
        assert self._process.poll() is None, "the server has exited"
        try:
            return socket.create_connection(("127.0.0.1", self._port))
        except ConnectionRefusedError:
            return None

    def _send_task(self, job: str) -> None:
        """Write the message elsewhere and then move it, so that the worker never reads a partial file."""
        outbox = self._directory / "outbox"
        outbox.mkdir(exist_ok=True)
        folders = dict.fromkeys(
            ("data_folder_in", "data_folder_out", "control_folder"), str(outbox)
        )
        with (
            Celery(broker="filesystem://", set_as_current=False) as app,
            app.connection_for_write(transport_options=folders) as connection,
        ):
            app.send_task("run", [job], connection=connection)
        for message in outbox.glob("*.msg"):
            message.rename(self._directory / "broker" / message.name)
