"""The client passes the same checks in every deployment, and the checks detect the bugs of 0.5.0."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.clients.deployments.checks import check_deployment
from tests.clients.deployments.servers import DEPLOYMENTS, Application
from tests.framework import certificates
from tests.framework.fixtures import MakeServer
from tests.framework.ports import Ports
from tests.framework.releases import check_out

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(600),  # the first run compiles uWSGI
]

Check = Callable[..., None]
PASSWORD = "deployment-test"


@pytest.fixture
def check(make_server: MakeServer, ports: Ports, tmp_path: Path) -> Check:
    """A function that starts a lock server and the named deployment, and runs the checks."""

    def run(name: str, *, is_secure: bool = False, respawns: bool = False, **options: Any) -> None:
        settings: dict[str, Any] = {"host": "127.0.0.1", "port": ports.take()}
        if is_secure:
            files = certificates.shared()
            flags = (f"--tls-port={settings['port']}", f"--requirepass={PASSWORD}", *files.flags)
            make_server(*flags, port=ports.take()).start()
            settings |= {"host": "localhost", "password": PASSWORD, **files.redis_py}
        else:
            make_server(port=settings["port"]).start()
        with (
            Application(
                DEPLOYMENTS[name], tmp_path / "app", ports.take(), settings, **options
            ) as app,
            redis.Redis(**settings) as client,
        ):
            check_deployment(app, client, respawns=respawns)

    return run


@pytest.mark.parametrize(
    "name",
    [pytest.param(it, marks=pytest.mark.standard if it == "uwsgi" else ()) for it in DEPLOYMENTS],
)
def test_lock_released_before_fork(check: Check, name: str) -> None:
    check(name, keeps_startup_lock=False)


@pytest.mark.parametrize("name", [name for name, each in DEPLOYMENTS.items() if each.preloads])
def test_lock_held_across_fork(check: Check, name: str) -> None:
    check(name, keeps_startup_lock=True)


@pytest.mark.parametrize(
    ("name", "keeps_startup_lock"),
    [("uwsgi", False), ("uwsgi", True), ("uwsgi-hooks", True)],
)
def test_respawned_workers(check: Check, name: str, keeps_startup_lock: bool) -> None:
    """Any thread that is left in the master has by now asked for the GIL, which can hang a new worker."""
    check(name, respawns=True, keeps_startup_lock=keeps_startup_lock)


@pytest.mark.parametrize("name", ["uwsgi", "gunicorn-gevent-preload", "uvicorn"])
def test_password_and_tls(check: Check, name: str) -> None:
    # The TTL must cover a TLS handshake on a busy machine.
    check(name, is_secure=True, keeps_startup_lock=False, ttl_s=15.0)


@pytest.mark.parametrize(
    ("name", "failure"),
    [("uwsgi", "exclusion: several holders"), ("gunicorn-gevent-preload", "renewal: |exclusion: ")],
)
def test_checks_fail_with_0_5_0_client(
    check: Check, tmp_path: Path, name: str, failure: str
) -> None:
    (source := tmp_path / "release").mkdir()
    check_out("0.5.0", source, "resplock")
    with pytest.raises(AssertionError, match=failure):
        check(name, keeps_startup_lock=False, source=source)
