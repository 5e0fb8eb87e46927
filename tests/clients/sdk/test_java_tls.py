"""The key formats and host names that the Java SDK supports, although the JDK does not."""

import subprocess
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.clients.conformance import servers
from tests.clients.conformance.servers import Setup
from tests.clients.sdk import java_toolchain
from tests.framework import certificates

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900), java_toolchain.REQUIRED]


@pytest.fixture(scope="module")
def java(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    program = Path(__file__).parent / "java" / "TlsLogins.java"
    return java_toolchain.build(tmp_path_factory.mktemp("java"), program)


def log_in(java: list[str], ca_file: object, logins: Iterable[Iterable[object]]) -> list[str]:
    """Return the outcome of each login, which is a URL, a certificate and a key."""
    arguments = [ca_file, *(word for login in logins for word in login)]
    return subprocess.check_output(
        [*java, "TlsLogins", *map(str, arguments)], text=True
    ).splitlines()


def test_traditional_keys_are_accepted_unless_encrypted(java: list[str], tmp_path: Path) -> None:
    script = """
        openssl genrsa -traditional -out rsa.key 2048
        openssl ecparam -genkey -name prime256v1 -out p256.key
        openssl ecparam -genkey -name secp384r1 -out p384.key
        for name in rsa p256 p384; do openssl req -x509 -key $name.key -subj /CN=$name -out $name.crt; done
        cat *.crt > clients.pem
        openssl ec -in p256.key -aes128 -passout pass:secret -out encrypted.key
    """
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    assert "BEGIN RSA PRIVATE KEY" in (tmp_path / "rsa.key").read_text()
    assert "BEGIN EC PRIVATE KEY" in (tmp_path / "p256.key").read_text()
    pairs = [("rsa", "rsa"), ("p256", "p256"), ("p384", "p384"), ("p256", "encrypted")]
    with servers.start(Setup(tls=True, client_ca_file=tmp_path / "clients.pem")) as started:
        url = f"rediss://127.0.0.1:{started.tls_port}"
        logins = [(url, tmp_path / f"{crt}.crt", tmp_path / f"{key}.key") for crt, key in pairs]
        *plain, encrypted = log_in(java, certificates.shared().client_files.authority, logins)
    assert plain == ["acquired"] * 3
    assert "no unencrypted PEM private key" in encrypted


@pytest.mark.parametrize(
    ("certified", "accepted", "rejected"),
    [
        ("locks_1", ["locks_1", "LOCKS_1"], ["locks_2", "a.locks_1"]),
        ("*.my_net.test", ["n_1.my_net.test"], ["my_net.test", "a.n_1.my_net.test"]),
    ],
)
def test_host_name_with_underscore_is_verified(
    certified: str, accepted: list[str], rejected: list[str], java: list[str], tmp_path: Path
) -> None:
    hosts = [*accepted, *rejected]
    (tmp_path / "hosts").write_text(f"127.0.0.1 {' '.join(hosts)}\n")
    java = [*java, f"-Djdk.net.hosts.file={tmp_path / 'hosts'}"]
    other_ca, *client = certificates.shared().client_files
    with servers.start(
        Setup(tls=True, options=("--tls-auth-clients=no",), certificate_host=certified)
    ) as started:
        logins = [(f"rediss://{host}:{started.tls_port}", *client) for host in hosts]
        outcomes = dict(zip(hosts, log_in(java, started.ca_file, logins), strict=True))
        (untrusted,) = log_in(java, other_ca, logins[:1])
    assert all(outcomes[host] == "acquired" for host in accepted), outcomes
    assert all(f"no name matching {host}" in outcomes[host] for host in rejected), outcomes
    assert "PKIX" in untrusted
