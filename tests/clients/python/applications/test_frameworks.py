"""The client inside FastAPI, Flask, Django and Celery, as docs/client.md describes.

Each application increments a counter non-atomically, so only mutual exclusion makes the total correct.
"""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any

import httpx
import pytest
import redis
import redis.asyncio

import resplock
from tests import ROOT
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

pytestmark = pytest.mark.e2e

REQUESTS = 12


def framework(name: str) -> Any:
    return pytest.importorskip(name, reason="requires the frameworks extra")


class Counter:
    """Loses updates under concurrency, and records the fencing token of each update."""

    def __init__(self) -> None:
        self.tokens: list[int] = []

    def increment(self, token: Any) -> str:
        tokens = self.tokens
        time.sleep(0.005)
        self.tokens = [*tokens, token]
        return "ok"

    async def increment_async(self, token: Any) -> str:
        tokens = self.tokens
        await asyncio.sleep(0.005)
        self.tokens = [*tokens, token]
        return "ok"

    def check(self, server: ServerProcess, key: str) -> None:
        assert len(self.tokens) == REQUESTS
        assert self.tokens == sorted(set(self.tokens))
        assert self.tokens[0] > 0
        assert server.call("LOCK.GET", key) is None


@pytest.fixture
def client(server: ServerProcess) -> Iterator[Any]:
    with redis.Redis(port=server.port) as made:
        yield made


def concurrently(request: Callable[[], int]) -> None:
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: request(), range(REQUESTS))) == [200] * REQUESTS


def fastapi_app(client: Any, async_client: Any, counter: Counter) -> Any:
    fastapi = framework("fastapi")
    app, shared = fastapi.FastAPI(), resplock.Lock(client, "fastapi/shared")

    def per_request(key: str) -> Iterator[resplock.Lock]:
        with resplock.Lock(client, f"fastapi/{key}") as lock:
            yield lock

    def one_object() -> Iterator[resplock.Lock]:
        with shared:
            yield shared

    async def in_the_loop(key: str) -> Any:
        async with resplock.AsyncLock(async_client, f"fastapi/{key}") as lock:
            yield lock

    def add_routes(kind: str, dependency: Any) -> None:
        depends = Annotated[Any, fastapi.Depends(dependency)]

        @app.get(f"/{kind}/def")
        def handler(lock: depends, status: int = 200) -> str:
            if status != 200:
                raise fastapi.HTTPException(status)
            return counter.increment(lock.version)

        @app.get(f"/{kind}/async")
        async def async_handler(lock: depends) -> str:
            return await counter.increment_async(lock.version)

    add_routes("sync", per_request)
    add_routes("shared", one_object)
    add_routes("asyncio", in_the_loop)

    @app.get("/decorated/def")
    @resplock.locked(client, "fastapi/{key}")
    def decorated(key: str) -> str:
        return counter.increment(resplock.current_lock().version)

    @app.get("/decorated/async")
    @resplock.locked(async_client, "fastapi/{key}")
    async def async_decorated(key: str) -> str:
        return await counter.increment_async(resplock.current_lock().version)

    return app


@pytest.mark.parametrize("handler", ["def", "async"])
@pytest.mark.parametrize("kind", ["sync", "shared", "asyncio", "decorated"])
async def test_fastapi_requests_are_mutually_exclusive(
    server: ServerProcess, client: Any, kind: str, handler: str
) -> None:
    counter = Counter()
    async with redis.asyncio.Redis(port=server.port) as async_client:
        transport = httpx.ASGITransport(fastapi_app(client, async_client, counter))
        async with httpx.AsyncClient(transport=transport, base_url="http://app") as http:
            url = f"/{kind}/{handler}?key={kind}"
            responses = await asyncio.gather(*(http.get(url) for _ in range(REQUESTS)))
            assert [each.status_code for each in responses] == [200] * REQUESTS
            if handler == "def" and kind != "decorated":
                assert (await http.get(f"{url}&status=404")).status_code == 404
    counter.check(server, f"fastapi/{kind}")


def documented(marker: str) -> str:
    """Return the Python block of docs/client.md that contains `marker`."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/client.md").read_text(), re.DOTALL)
    (block,) = (each for each in blocks if marker in each)
    return block


@pytest.mark.timeout(180)
def test_documented_fastapi_application_passes_its_tests(tmp_path: Path) -> None:
    framework("fastapi")
    for name in ("app.py", "conftest.py", "test_app.py"):
        (tmp_path / name).write_text(documented(f"# {name}\n"))
    strict = ["-Werror::ResourceWarning", "-Werror::pytest.PytestUnraisableExceptionWarning"]
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-pno:asyncio", *strict],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert (run.returncode, run.stderr) == (0, ""), run.stdout
    assert "2 passed" in run.stdout


@pytest.mark.parametrize("kind", ["local-proxy", "function"])
def test_flask_factory_locks_on_each_applications_server(
    server: ServerProcess, own_server: ServerProcess, kind: str
) -> None:
    flask = framework("flask")
    from werkzeug.local import LocalProxy

    def get_client() -> Any:
        return flask.current_app.extensions["locks"]

    key = f"flask/{kind}"

    @resplock.locked(LocalProxy(get_client) if kind == "local-proxy" else get_client, key, ttl=3)
    def view() -> list[bool]:
        # Renewal runs in a thread that has no application context.
        lock = resplock.current_lock()
        eventually(lambda: lock.remaining < 2.5)
        low = lock.remaining
        eventually(lambda: lock.remaining > low)
        return [each.call("LOCK.GET", key) is not None for each in (server, own_server)]

    for node in (server, own_server):
        app = flask.Flask(__name__)
        app.get("/")(view)
        with redis.Redis(port=node.port) as app.extensions["locks"]:
            assert app.test_client().get("/").json == [node is server, node is own_server]


@pytest.mark.parametrize("route", ["decorated", "hooks", "stream"])
def test_flask_requests_never_overlap(server: ServerProcess, client: Any, route: str) -> None:
    flask = framework("flask")
    app, counter = flask.Flask(__name__), Counter()

    @app.get("/decorated/<key>")
    @resplock.locked(client, "flask/{key}")
    def decorated(key: str) -> str:
        return counter.increment(resplock.current_lock().version)

    @app.get("/hooks/<key>")
    def hooks(key: str) -> str:
        flask.g.lock = resplock.Lock(client, f"flask/{key}")
        flask.g.lock.acquire()
        return counter.increment(flask.g.lock.version)

    @app.teardown_request
    def release(_: object) -> None:
        if lock := flask.g.pop("lock", None):
            lock.release()

    @app.get("/stream/<key>")
    def stream(key: str) -> Iterator[str]:
        with resplock.Lock(client, f"flask/{key}") as lock:
            yield "start"
            yield counter.increment(lock.version)

    concurrently(lambda: app.test_client().get(f"/{route}/{route}", buffered=True).status_code)
    counter.check(server, f"flask/{route}")


@pytest.fixture
def django() -> None:
    module = framework("django")
    from django.conf import settings

    if not settings.configured:
        settings.configure(ALLOWED_HOSTS=["testserver"], LOGGING_CONFIG=None, TIME_ZONE=None)
        module.setup()


@pytest.mark.usefixtures("django")
@pytest.mark.parametrize("interface", ["wsgi", "asgi"])
@pytest.mark.parametrize("view", ["sync", "async"])
async def test_django_requests_are_mutually_exclusive(
    server: ServerProcess, client: Any, interface: str, view: str
) -> None:
    from django.http import HttpResponse
    from django.test import AsyncClient, Client, override_settings
    from django.urls import path

    counter = Counter()

    @resplock.locked(client, "django/{key}")
    def sync_view(request: Any, key: str) -> Any:
        return HttpResponse(counter.increment(resplock.current_lock().version))

    async def async_view(request: Any, key: str) -> Any:
        # Under WSGI, each request has its own event loop, and so needs its own client.
        async with (
            redis.asyncio.Redis(port=server.port) as own_client,
            resplock.AsyncLock(own_client, f"django/{key}") as lock,
        ):
            return HttpResponse(await counter.increment_async(lock.version))

    urls: Any = ModuleType("urls")
    urls.urlpatterns = [path("sync/<key>", sync_view), path("async/<key>", async_view)]
    url = f"/{view}/{interface}"
    with override_settings(ROOT_URLCONF=urls):
        if interface == "wsgi":
            await asyncio.to_thread(concurrently, lambda: Client().get(url).status_code)
        else:
            responses = await asyncio.gather(*(AsyncClient().get(url) for _ in range(REQUESTS)))
            assert [each.status_code for each in responses] == [200] * REQUESTS
    counter.check(server, f"django/{interface}")


def current_key() -> Any:
    from django.http import HttpResponse

    return HttpResponse(resplock.current_lock().name)


@pytest.mark.usefixtures("django")
@pytest.mark.parametrize("key", ["o/{pk}", "o/{self.kwargs[pk]}", lambda request, pk: f"o/{pk}"])
@pytest.mark.parametrize("method", ["get", "post", "dispatch"])
@pytest.mark.parametrize("order", ["alone", "above", "below"])
def test_django_method_decorator_locks_url_parameter(
    client: Any, key: Any, method: str, order: str
) -> None:
    from django.test import RequestFactory
    from django.utils.decorators import method_decorator
    from django.views import View
    from django.views.decorators.cache import never_cache

    lock = resplock.locked(client, key)
    decorators = {"alone": lock, "above": [lock, never_cache], "below": [never_cache, lock]}[order]

    @method_decorator(decorators, name=method)
    class OrderView(View):
        def get(self, request: Any, pk: int) -> Any:
            return current_key()

        def post(self, request: Any, *args: Any, **kwargs: Any) -> Any:
            return current_key()

    request = RequestFactory().generic("POST" if method == "post" else "GET", "/")
    assert OrderView.as_view()(request, pk=7).content == b"o/7"


@pytest.mark.usefixtures("django")
def test_django_method_decorator_binds_positional_arguments(client: Any) -> None:
    from django.utils.decorators import method_decorator

    class Shop:
        @method_decorator(resplock.locked(client, "{region}/{pk}"))
        def ship(self, pk: int, region: str = "eu") -> Any:
            return current_key().content

    assert (Shop().ship(7), Shop().ship(7, "us")) == (b"eu/7", b"us/7")


@pytest.mark.usefixtures("django")
async def test_django_method_decorator_covers_async_handler(
    server: ServerProcess, client: Any
) -> None:
    from django.test import RequestFactory
    from django.utils.decorators import method_decorator
    from django.views import View

    async with redis.asyncio.Redis(port=server.port) as async_client:

        class OrderView(View):
            @method_decorator(resplock.locked(async_client, "o/{pk}"))
            async def get(self, request: Any, pk: int) -> Any:
                return current_key()

        @method_decorator(resplock.locked(client, "o/{pk}"), name="dispatch")
        class DispatchView(OrderView):
            """`dispatch` only returns the handler's coroutine."""

        request = RequestFactory().get("/")
        assert (await OrderView.as_view()(request, pk=7)).content == b"o/7"
        with pytest.raises(TypeError, match="coroutine"):
            await DispatchView.as_view()(request, pk=7)


@pytest.mark.usefixtures("django")
def test_documented_django_view_writes_with_token(client: Any) -> None:
    from django.test import RequestFactory

    tokens: list[int] = []
    names = {
        "resplock": resplock,
        "client": client,
        "write": lambda _, version: tokens.append(version),
    }
    exec(documented("class ShipView"), names)
    assert names["ShipView"].as_view()(RequestFactory().post("/"), order_id=1).status_code == 204
    assert tokens[0] > 0


ATOMIC_REQUESTS = """
import sys, django, redis
from django.conf import settings
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}
settings.configure(DATABASES={"default": database}, ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"])
django.setup()
from django.test import Client
from django.urls import path
def write(order_id, version):
    transaction.on_commit(lambda: print("held:", client.execute_command("LOCK.CHECK", "orders/42", version)))
exec(sys.argv[1])
urlpatterns = [path("<int:order_id>", ship)]
Client().post("/42")
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_exempt", [True, False], ids=["documented", "not exempt"])
def test_documented_django_view_commits_before_release(
    server: ServerProcess, is_exempt: bool
) -> None:
    framework("django")
    view = documented("durable=True").replace("7379", str(server.port))
    if not is_exempt:
        view = view.replace("@transaction.non_atomic_requests", "")
    command = [sys.executable, "-c", ATOMIC_REQUESTS, view]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if is_exempt:
        assert done.stdout == "held: 1\n", done.stderr
    else:
        assert "A durable atomic block cannot be nested" in done.stderr


@pytest.mark.usefixtures("django")
def test_django_choices_are_stable_keys(client: Any) -> None:
    from django.db.models import IntegerChoices, TextChoices

    decorated = resplock.locked(client, "choices/{x}/{x!s}")(lambda x: current_key().content)
    assert decorated(TextChoices("Region", "eu").eu) == b"choices/eu/eu"
    assert decorated(IntegerChoices("Size", "small").small) == b"choices/1/1"


async def test_current_lock_crosses_asgiref_adapters(server: ServerProcess, client: Any) -> None:
    adapters = framework("asgiref.sync")
    seen = []

    def record() -> None:
        lock = resplock.current_lock()
        seen.append((lock.name, lock.version is not None))

    async def record_async() -> None:
        record()

    @resplock.locked(client, "asgiref/sync")
    def sync_function() -> None:
        adapters.async_to_sync(record_async)()

    async with redis.asyncio.Redis(port=server.port) as async_client:

        @resplock.locked(async_client, "asgiref/async")
        async def async_function() -> None:
            await adapters.sync_to_async(sync_function)()
            await adapters.sync_to_async(record)()
            await resplock.locked(async_client, "asgiref/above")(adapters.sync_to_async(record))()
            record()

        await async_function()
    assert seen == [(f"asgiref/{each}", True) for each in ("sync", "async", "above", "async")]


def test_bound_celery_task_is_rejected_as_key(client: Any) -> None:
    def ship(self: Any) -> Any:
        return resplock.current_lock().name

    def task(key: str) -> Any:
        register = framework("celery").Celery(set_as_current=False).task
        return register(bind=True, name="ship", shared=False)(resplock.locked(client, key)(ship))

    assert task("celery/{self.name}")() == "celery/ship"
    with pytest.raises(TypeError, match="address"):
        task("celery/{self}")()


@pytest.mark.timeout(180)
def test_celery_prefork_tasks_are_mutually_exclusive(
    server: ServerProcess, client: Any, tmp_path: Path
) -> None:
    framework("celery")
    (tmp_path / "broker").mkdir()
    script = f"""
from celery_app import app, increment, overrun
overrun.delay()
for _ in range({REQUESTS}):
    increment.delay("celery-counter")
app.worker_main(["worker", "-c3", "--without-mingle", "--without-gossip"])
"""
    shutil.copy(Path(__file__).with_name("celery_app.py"), tmp_path)
    environment = {
        "TEST_PORT": str(server.port),
        "PYTHONPATH": str(Path(resplock.__file__).parents[1]),
    }
    worker = subprocess.Popen(
        [sys.executable, "-c", script],
        cwd=tmp_path,
        env={**os.environ, **environment},
        start_new_session=True,
    )
    try:
        eventually(lambda: client.llen("celery/tokens") == REQUESTS, deadline_s=90)
        eventually(lambda: client.exists("celery/overrun-started"), deadline_s=30)
        for key in ("celery/celery-counter", "celery/overrun"):  # the soft time limit releases it
            eventually(lambda key=key: server.call("LOCK.GET", key) is None, deadline_s=20)
        assert worker.poll() is None
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
    tokens = [int(each) for each in client.lrange("celery/tokens", 0, -1)]
    assert tokens == sorted(set(tokens))
    assert int(client.get("celery-counter")) == REQUESTS


def test_valkey_client_is_rejected_with_advice() -> None:
    valkey, valkey_asyncio = framework("valkey"), framework("valkey.asyncio")
    for lock_class, module in ((resplock.Lock, valkey), (resplock.AsyncLock, valkey_asyncio)):
        with pytest.raises(TypeError, match=r"requires a redis-py client, .* from valkey"):
            lock_class(module.Valkey(), "a")
