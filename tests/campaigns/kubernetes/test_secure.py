"""Releases with TLS. Two of them share a namespace."""

import secrets
import socket
import ssl
import urllib.request
from pathlib import Path

import pytest

from tests.campaigns.kubernetes.site import (
    DIRECT,
    TLS_FILES,
    Release,
    Site,
    Workload,
    client_files,
    documented,
    until,
)
from tests.framework.users import password_hash

pytestmark = pytest.mark.nightly


def users_file(revision: int, *passwords: str) -> str:
    """Return a users file in which the applications' user has these passwords."""
    admin, *hashes = map(password_hash, ("admin-password", *passwords))
    return (
        f"revision {revision}\nuser default off\nuser ops on {admin} ~* &* +@all\n"
        f"user app on {' '.join(hashes)} ~* &* +@all -@dangerous\n"
    )


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    """TLS only, with client certificates, a users file, the console, and an arbitrary user ID."""
    release = Release(site, "shop")
    release.follow("resplock certs")
    (site.directory / "certs").rename(site.directory / "first")
    site.apply("Secret", "client", stringData=client_files(site.directory / "first"))
    secret = {"password": "admin-password", "users": users_file(1, "one")}
    site.apply("Secret", "logins", stringData=secret)
    release.values |= {
        "tls": {"enabled": True, "clientCertificates": "required", "clientSecret": "client"},
        "auth": {"existingSecret": "logins", "usersKey": "users", "user": "ops"},
        "console": {"enabled": True},
        "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": None, "fsGroup": 1000680000},
        "settings": {"tls-auto-reload-interval": 2},
    }
    release.follow("helm test")
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    files = client_files(release.site.directory / "first")
    return Workload(release, f"rediss://shop-resplock:7380?{TLS_FILES}", "app:one", **files)


def is_plaintext_open(release: Release) -> bool:
    with socket.socket() as probe:
        address = release.pods()[f"{release.name}-0"]["status"]["podIP"]
        return probe.connect_ex((address, 7379)) == 0


def test_plaintext_port_is_closed(release: Release) -> None:
    assert not is_plaintext_open(release)


def test_console_logs_in_over_ipv4_and_ipv6(release: Release) -> None:
    ipv4, ipv6 = release.site.get("service shop-resplock-console")["spec"]["clusterIPs"]
    for host in (ipv4, f"[{ipv6}]"):
        login = urllib.request.Request(
            f"http://{host}:7400/api/login",
            b'{"user": "ops", "password": "admin-password"}',
            {"Content-Type": "application/json"},
        )
        with DIRECT.open(login, timeout=30) as reply:
            assert "Set-Cookie" in reply.headers


def test_users_file_rotates_password(release: Release, workload: Workload) -> None:
    def publish(revision: int, *passwords: str) -> None:
        secret = {"password": "admin-password", "users": users_file(revision, *passwords)}
        release.site.apply("Secret", "logins", stringData=secret)

    def can_log_in(password: str) -> bool:
        command = f"resplock run --user app --password {password} --lock login -- true"
        return release.site.succeeds(f"kubectl exec shop-resplock-0 -- {command}")

    with workload.step("users file rotation"):
        publish(2, "one", "two")
        until(lambda: can_log_in("two"), "the new password")
        workload.configure(login="app:two")
        publish(3, "two")
        until(lambda: not can_log_in("one"), "the revocation")


def test_ca_rotation_needs_no_restart(release: Release, workload: Workload) -> None:
    site = release.site
    old, new = site.directory / "first", site.directory / "certs"
    site.run(release.adapt(documented("resplock certs").splitlines()[0]))
    both = (old / "ca.crt").read_text() + (new / "ca.crt").read_text()
    pods = release.pods()

    def handshakes(server_ca: Path, client: Path) -> set[bool]:
        """Return whether the nodes present a certificate of one CA, and accept a client of one."""
        context = ssl.create_default_context(cafile=server_ca / "ca.crt")
        context.load_cert_chain(client / "client.crt", client / "client.key")
        return {can_connect(context, pod["status"]["podIP"]) for pod in pods.values()}

    def publish(certificate: Path, ca: str) -> None:
        pair = {
            f"tls.{each}": (certificate / f"server.{each}").read_text() for each in ("crt", "key")
        }
        site.apply("Secret", "shop-resplock-tls", stringData={"ca.crt": ca, **pair})

    with workload.step("CA and certificate rotation"):
        publish(old, both)
        workload.configure(**{"ca.crt": both})
        until(lambda: handshakes(old, new) == {True}, "the nodes to trust both CAs")
        publish(new, both)
        workload.configure(**client_files(new) | {"ca.crt": both})
        until(lambda: handshakes(new, new) == {True}, "the new certificate")
        publish(new, (new / "ca.crt").read_text())
        site.apply("Secret", "client", stringData=client_files(new))
        until(lambda: handshakes(new, old) == {False}, "the nodes to distrust the old CA")
        release.wait_until_healthy()
    uids = [{pod["metadata"]["uid"] for pod in each.values()} for each in (pods, release.pods())]
    assert uids[0] == uids[1]


def can_connect(context: ssl.SSLContext, address: str) -> bool:
    try:
        with (
            socket.create_connection((address, 7380), timeout=30) as plain,
            context.wrap_socket(plain, server_hostname="shop-resplock") as client,
        ):
            client.sendall(b"PING\r\n")
            return client.recv(100).startswith(b"-NOAUTH")
    except ssl.SSLError, ConnectionError:
        return False


def test_scaling_works_with_tls_and_users(release: Release, workload: Workload) -> None:
    for replicas in (4, 3):
        with workload.step(f"scaling to {replicas} with TLS"):
            release.upgrade(replicas=replicas)


def test_second_release_enables_tls_while_running(release: Release, workload: Workload) -> None:
    site = release.site
    other = Release(site)
    other.values["auth"] = {"password": "other-password"}
    other.values["clusterSecret"] = {"existingSecret": "nodes", "key": "keyfile"}
    site.apply("Secret", "nodes", stringData={"keyfile": secrets.token_hex()})
    other.follow("helm test")
    other_workload = Workload(other, "redis://resplock:7379", "default:other-password")
    site.run("rm -rf certs")
    other.follow("resplock certs")
    with workload.step("beside a second release"), other_workload.step("enabling TLS"):
        other.upgrade(tls={"enabled": True, "allowPlaintext": True, "peers": "optional"})
        files = client_files(site.directory / "certs")
        other_workload.configure(url=f"rediss://resplock:7380?{TLS_FILES}", **files)
        other.upgrade(tls={"enabled": True})
    assert not is_plaintext_open(other)
    site.run("helm test resplock")
