"""The Java SDK in applications: the documented examples, Spring Boot, and thousands of waiters.

sdk/java/check runs its unit tests and linters.
"""

import re
import shlex
import shutil
import signal
import socket
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests import ROOT
from tests.clients.conformance import servers
from tests.clients.conformance.servers import Servers, Setup
from tests.clients.recipes.hosts import Host, Site
from tests.clients.sdk import java_toolchain
from tests.clients.sdk.readme import block
from tests.framework import certificates
from tests.framework.cluster import ClusterNode
from tests.framework.origins import Maven
from tests.framework.proxy import Fault, Proxy
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900), java_toolchain.REQUIRED]

PAGE = ROOT / "docs" / "java.md"
PROGRAMS = Path(__file__).with_name("java")
SPRING_BOOT = Maven(("org.springframework.boot:spring-boot-starter-web:4.2.1",))

SNIPPETS = {
    "Shards": "four shards",
    "Election": "Leader election",
    "Async": "withLockAsync",
    "Job": "hourly job",
    "Login": "private CA",
    "View": "ReentrantDistributedLock",
}
"""A class name for each of the page's fragments, and a text that identifies the fragment."""
SNIPPET_CLASS = """
import java.nio.file.*; import java.time.*; import java.util.*; import java.util.concurrent.*;
import resplock.*;
class %s {
  public static void main(String[] urls) throws Exception {
    ExecutorService executor = Executors.newCachedThreadPool();
    try (LockClient client = LockClient.create(urls)) {
      executor.submit(() -> { run(urls, client, executor); return null; }).get();
    } finally {
      executor.shutdown();
    }
  }
  static void run(String[] urls, LockClient client, ExecutorService executor)
      throws InterruptedException { %s }
}
"""


@pytest.fixture(scope="module")
def java(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The command that runs the programs which need only the SDK."""
    directory = tmp_path_factory.mktemp("java")
    for name, text in SNIPPETS.items():
        (directory / f"{name}.java").write_text(SNIPPET_CLASS % (name, block(PAGE, text)))
    # This leader's executor is shut down while the work ends after a loss.
    work = "Thread.sleep(Long.MAX_VALUE);"
    stopped = block(PAGE, SNIPPETS["Election"]).replace(
        work, f"try {{ {work} }} finally {{ executor.shutdownNow(); }}"
    )
    (directory / "Stopped.java").write_text(SNIPPET_CLASS % ("Stopped", stopped))
    (directory / "Demo.java").write_text(block(PAGE, "class Demo"))
    programs = [
        PROGRAMS / f"{name}.java" for name in ("ManyWaiters", "OwnContext", "FailedRelease")
    ]
    return shlex.join(java_toolchain.build(directory, *directory.glob("*.java"), *programs))


@pytest.fixture(scope="module")
def started() -> Iterator[Servers]:
    with servers.start(Setup(tls=True, options=("--tls-auth-clients=no",))) as made:
        yield made


@pytest.fixture
def node(started: Servers) -> ClusterNode:
    return started.nodes[0]


@pytest.fixture
def site(started: Servers, node: ClusterNode, tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path, [f"redis://127.0.0.1:{node.port}"])
    made.variables["TLS_URL"] = f"rediss://127.0.0.1:{started.tls_port}"
    shutil.copy(certificates.shared().client_files.authority, tmp_path / "ca.crt")
    yield made
    made.close()


def output(host: Host, status: int = 0) -> str:
    assert host.ends() == status, host.printed()
    return host.printed()


def wait_for_output(host: Host, pattern: str) -> list[str]:
    return eventually(lambda: re.findall(pattern, host.printed()), pattern, deadline_s=180)


def wait_for_waiters(node: ClusterNode, name: str, count: int) -> None:
    eventually(
        lambda: (node.call("LOCK.GET", name) or {}).get(b"waiter_count") == count,
        f"{name} has {count} waiters",
        deadline_s=120,
    )


def test_every_example_is_run() -> None:
    # test_java_spring.py and test_java_package.py run the last three.
    whole_files = ("Demo", "LockConfiguration", "LockAdapters", "Counters", "JobTest")
    assert PAGE.read_text().count("```java") == len(SNIPPETS) + len(whole_files)


@pytest.mark.parametrize(
    ("name", "printed"),
    [
        ("Shards", "processing shard 0"),
        ("Async", "shipped orders/42"),
        ("View", r"fencing token [1-9]\d*"),
    ],
)
def test_example_acquires_and_releases(
    name: str, printed: str, java: str, site: Site, node: ClusterNode
) -> None:
    assert re.search(printed, output(site.host(f"{java} {name} $RESPLOCK_URL")))
    assert node.call("EXISTS", "orders/42", "shards") == 0


@pytest.mark.parametrize("separator", [",", ", ", " "])
def test_first_example_reads_list_of_urls(
    separator: str, java: str, site: Site, node: ClusterNode
) -> None:
    urls = separator.join([f"redis://127.0.0.1:{node.port}"] * 2)
    printed = output(site.host(f"{java} Demo", RESPLOCK_URL=urls))
    assert re.search(r"holding orders/42 with fencing token [1-9]\d*", printed)
    assert node.call("EXISTS", "orders/42") == 0


def test_documented_job_runs_once(java: str, site: Site) -> None:
    for printed in ("writing the report", "skipped"):
        assert printed in output(site.host(f"{java} Job $RESPLOCK_URL"))


def test_documented_credentials_come_from_file(java: str, site: Site, node: ClusterNode) -> None:
    commands = [f"+lock.{each}" for each in ("acquire", "renew", "release", "cancel")]
    node.call("ACL", "SETUSER", "shipping", "on", ">secret", "~shipping:*", *commands)
    for password, status, printed in (("wrong", 1, "WRONGPASS"), ("secret", 0, "logged in")):
        site.write("password", f"{password}\n")
        assert printed in output(site.host(f"{java} Login $TLS_URL"), status)


def test_paused_leader_is_interrupted_and_campaigns_again(
    java: str, site: Site, node: ClusterNode
) -> None:
    first = site.host(f"{java} Election $RESPLOCK_URL")
    (old,) = wait_for_output(first, r"leading with token (\d+)\n")
    first.suspend()
    second = site.host(f"{java} Election $RESPLOCK_URL")
    (new,) = wait_for_output(second, r"leading with token (\d+)\n")
    assert int(new) > int(old)
    first.resume()
    wait_for_output(first, "campaigning again: .* was lost")
    wait_for_waiters(node, "scheduler/leader", 1)
    assert first.printed().count("leading") == 1


def test_leader_that_is_shut_down_after_loss_does_not_campaign_again(
    java: str, site: Site, node: ClusterNode
) -> None:
    url = "$RESPLOCK_URL/1"  # other tests leave this lock behind in database 0
    leader = site.host(f"{java} Stopped {url}")
    wait_for_output(leader, "leading with token")
    with node.wire() as wire:
        wire.call("SELECT", 1)
        wire.call("LOCK.BREAK", "scheduler/leader")
    assert output(leader).count("leading") == 1


@pytest.mark.slow
def test_own_tls_context_works_and_open_client_lets_jvm_exit(java: str, site: Site) -> None:
    printed = output(site.host(f"{java} OwnContext $TLS_URL ca.crt"))
    assert re.findall(r"(\S+) Optional.empty", printed) == ["TLSv1.2", "TLSv1.3"]


@pytest.mark.slow
def test_background_release_lets_jvm_exit(java: str, site: Site, node: ClusterNode) -> None:
    # The second node's backlog is full, so further connection attempts get no reply.
    with (
        Proxy([node.port]) as proxy,
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        proxy.inject("LOCK.RELEASE", Fault.DROP_COMMAND)
        urls = f"redis://127.0.0.1:{proxy.port} redis://127.0.0.1:{full.getsockname()[1]}"
        assert "the release failed" in output(site.host(f"{java} FailedRelease {urls}"))


@pytest.mark.parametrize("count", [300, pytest.param(10_000, marks=pytest.mark.slow)])
def test_waiters_share_connections_and_threads(
    count: int, java: str, site: Site, node: ClusterNode
) -> None:
    host = site.host(f"{java} ManyWaiters $TLS_URL ca.crt {count}")
    wait_for_waiters(node, "hot", count)
    eventually(
        lambda: str(node.call("CLIENT", "LIST")).count(" name=ManyWaiters@") == 2, "two connections"
    )
    site.write("go", "")
    eventually(lambda: not host.is_up, "all handoffs", deadline_s=600)
    (threads,) = re.findall(rf"{count} holders, (\d+) threads", output(host))
    assert int(threads) <= 16  # the loop, eight for futures, and a few for handshakes


@pytest.mark.slow
def test_virtual_threads_are_not_pinned(java: str, site: Site) -> None:
    # With one carrier, a waiter that pins it stops the holder.
    option = "-Djdk.virtualThreadScheduler.maxPoolSize=1"
    command = f"{java} {option} {PROGRAMS}/VirtualThreads.java $RESPLOCK_URL"
    assert "count 300\n" in output(site.host(command))


@pytest.mark.slow
def test_spring_boot_shuts_down_gracefully(site: Site, node: ClusterNode, tmp_path: Path) -> None:
    site.write("LockConfiguration.java", block(PAGE, "class LockConfiguration"))
    sources = (tmp_path / "LockConfiguration.java", PROGRAMS / "Shop.java")
    java = shlex.join(java_toolchain.build(tmp_path, *sources, libraries=SPRING_BOOT))
    node.call("LOCK.ACQUIRE", "leader", "another-instance", "TTL", 0)
    flags = "--server.address=127.0.0.1 --server.port=0 --resplock.urls=$RESPLOCK_URL,$RESPLOCK_URL"
    shop = site.host(f"exec {java} Shop {flags}")
    (port,) = wait_for_output(shop, r"Tomcat started on port (\d+) ")
    wait_for_waiters(node, "leader", 1)

    def ship() -> int:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/ship", timeout=120) as reply:
            return int(reply.read())

    with ThreadPoolExecutor() as pool:
        requests = [pool.submit(ship) for _ in range(2)]
        wait_for_waiters(node, "order", 1)
        shop.tell(signal.SIGTERM)
        wait_for_output(shop, "Commencing graceful shutdown")
        before = node.call("LOCK.GET", "order")[b"expires_at"]
        eventually(lambda: node.call("LOCK.GET", "order")[b"expires_at"] > before, "a renewal")
        site.write("go", "")
        assert len({each.result() for each in requests}) == 2
    printed = output(shop, status=128 + signal.SIGTERM)
    assert "Graceful shutdown complete" in printed
    assert (
        "memory leak" not in printed
    )  # Tomcat's warning about threads that outlive an application
    assert node.call("LOCK.GET", "order") is None
    assert node.call("LOCK.GET", "leader")[b"waiter_count"] == 0
