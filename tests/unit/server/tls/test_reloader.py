"""Certificate reporting, and the conditions under which a new certificate replaces the current one."""

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock.cli.common.target import with_tls_advice
from resplock.cluster.addresses import parse_cluster
from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.tls import TlsReloader
from tests.framework import certificates, pages
from tests.framework.certificates import CLIENT, SERVER, CertificateAuthority
from tests.unit.server.peers.nodes import on_uvloop

pytestmark = pytest.mark.standard


FOR_CLIENTS, FOR_NODES = {"tls_port": 7380}, {"tls_cluster": "yes"}


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path, "root")


def settings(files: dict[str, Any], **more: Any) -> Settings:
    return Settings(node_id="n1", host="db1", **files, **more)


@pytest.mark.parametrize(
    ("use", "issued", "fault"),
    [
        (FOR_CLIENTS, {"purposes": [SERVER]}, ""),
        (FOR_NODES, {"names": ["db1"]}, ""),
        (FOR_NODES, {"common_name": "n1"}, ""),
        (FOR_NODES, {"names": ["*.nodes"], "tls_cluster_names": "*.nodes"}, ""),
        (FOR_NODES, {"names": ["a.nodes"], "tls_cluster_names": "*.nodes " + "x" * 1_025}, ""),
        (
            FOR_CLIENTS,
            {"purposes": [CLIENT]},
            "clients will reject it: unsuitable certificate purpose",
        ),
        (
            FOR_NODES,
            {"purposes": [SERVER]},
            "other nodes will reject it as a client certificate: unsuitable",
        ),
        (
            FOR_NODES,
            {"purposes": [CLIENT]},
            "other nodes will reject it as a server certificate: unsuitable",
        ),
        (FOR_NODES, {}, "other nodes will reject it: it names new, but neither n1 nor db1"),
        (
            FOR_NODES,
            {"names": ["db1"], "tls_cluster_names": "*.nodes"},
            "it names db1, new, but --tls-cluster-names allows none of these names",
        ),
        (FOR_CLIENTS, {"days": -1}, "the TLS certificate has expired: clients will reject it"),
    ],
)
def test_reload_rejects_certificate_that_peers_or_clients_would_reject(
    authority: CertificateAuthority, use: dict[str, Any], issued: dict[str, Any], fault: str
) -> None:
    """The old certificate stays in use. A node that starts with such a certificate only warns."""
    more = {name: issued.pop(name) for name in list(issued) if name.startswith("tls_")}
    names, common_name = issued.pop("names", []), issued.pop("common_name", "new")

    @on_uvloop
    async def run() -> None:
        old = settings(authority.issue("old", "db1", "old.nodes"), **use, **more)
        new = settings(authority.issue(common_name, *names, **issued), **use, **more)
        keeper = TlsReloader(old)
        before = keeper.current
        if not fault:
            keeper.reload(new)
            assert keeper.current is not before
            assert keeper.warning == TlsReloader(new).warning == ""
            keeper.close()
            return
        with pytest.raises(ConfigError) as caught:
            keeper.reload(new)
        assert str(caught.value).startswith(f"--tls-cert-file {new.tls_cert_file}: ")
        assert fault in str(caught.value)
        assert keeper.current is before
        started = TlsReloader(new)
        assert fault in started.warning
        started.reload(new)  # it is no worse than before
        started.close()

    run()


def test_reload_rejects_certificate_from_untrusted_ca(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    other = CertificateAuthority(tmp_path / "other").issue("n1")
    keeper = TlsReloader(settings(authority.issue("n1"), **FOR_NODES))
    with pytest.raises(ConfigError, match="unable to get local issuer certificate"):
        keeper.reload(settings({**other, "tls_ca_cert_file": authority.file}, **FOR_NODES))


def test_certificate_must_name_host_in_cluster_list(
    authority: CertificateAuthority,
) -> None:
    listed = parse_cluster("n1=db1:1@2,n2=db2:1@2")
    for name, is_named in (("db1", True), ("db2", False)):
        files = authority.issue("any", name)
        found = Settings(node_id="n1", host="0.0.0.0", cluster=listed, **files, **FOR_NODES)
        assert (TlsReloader(found).warning == "") is is_named


@pytest.mark.parametrize(
    ("days", "of_authority", "of_root", "warning"),
    [
        (365, 365, 365, ""),
        (20, 365, 365, "the TLS certificate expires in 20 days"),
        (365, 1, 365, "the CA certificate 'between' in the TLS certificate chain expires in 1 day"),
        (365, 365, 29, "the CA certificate 'root' in the TLS certificate chain expires in 29 days"),
        (
            365,
            -1,
            365,
            "the CA certificate 'between' in the TLS certificate chain has expired: clients will reject it",
        ),
    ],
)
@pytest.mark.parametrize("place", ["the certificate's file", "a directory"])
def test_expiry_warning_uses_earliest_expiry_in_chain(
    tmp_path: Path, days: int, of_authority: int, of_root: int, warning: str, place: str
) -> None:
    root = CertificateAuthority(tmp_path, "root", days=of_root)
    CertificateAuthority(tmp_path, "unrelated", days=-1)
    authority = CertificateAuthority(tmp_path, "between", days=of_authority, issuer=root)
    files = authority.issue("n1", days=days)
    if place == "a directory":
        files = {**files, "tls_ca_cert_file": None, "tls_ca_cert_dir": tmp_path}
        (tmp_path / "12345678.0").write_bytes(b"")  # a hashed file name, which OpenSSL requires
    else:
        own = files["tls_cert_file"]
        own.write_bytes(own.read_bytes() + authority.file.read_bytes())
        files["tls_ca_cert_file"] = root.file
    keeper = TlsReloader(settings(files, **FOR_CLIENTS))
    assert keeper.warning == warning
    assert keeper.days_left == min(days, of_authority, of_root)


def test_renewed_ca_suppresses_expiry_warning_for_old_ca(tmp_path: Path) -> None:
    """Both CAs have the same name, and share one file during the rotation."""
    old, new = (CertificateAuthority(tmp_path / str(days), days=days) for days in (3, 365))
    files = new.issue("n1")
    new.file.write_bytes(old.file.read_bytes() + new.file.read_bytes())
    assert TlsReloader(settings(files, **FOR_CLIENTS)).warning == ""


@on_uvloop
async def test_certificate_change_is_logged_with_names(tmp_path: Path) -> None:
    authority = CertificateAuthority(tmp_path)
    keeper = TlsReloader(settings(authority.issue("n1", "db1", "locks"), **FOR_NODES))
    with capture_logs() as log:
        keeper.reload(keeper.settings)
        assert log == [], "nothing has changed"
        keeper.reload(settings(authority.issue("n1", "db1", days=60), **FOR_NODES))
    keeper.close()
    [line] = log
    assert line["event"] == "a new TLS certificate is in use"
    assert (line["names"], line["no_longer_named"], line["days_left"]) == ("db1, n1", "locks", 60)


@on_uvloop
async def test_ca_change_is_logged_with_names(tmp_path: Path) -> None:
    """The line tells an operator when the certificates can be replaced."""
    old, new = (CertificateAuthority(tmp_path, name) for name in ("old", "new"))
    files = old.issue("n1")
    keeper = TlsReloader(settings(files, **FOR_NODES))
    old.file.write_bytes(old.file.read_bytes() + new.file.read_bytes())
    with capture_logs() as log:
        keeper.reload(keeper.settings)
        keeper.reload(settings({**new.issue("n1"), "tls_ca_cert_file": old.file}, **FOR_NODES))
    keeper.close()
    authorities, certificate = log
    assert authorities["event"] == "the trusted CAs have changed"
    assert authorities["names"] == "new, old"
    assert certificate["issuer"] == "new"


@pytest.mark.standard  # needs OpenSSL's command
def test_ca_without_key_usage_causes_warning_until_documented_remedy(tmp_path: Path) -> None:
    page = pages.read((pages.ROOT / "docs" / "security.md").read_text())
    make_ca, issue, repair = (each for each in page.others if "openssl " in each)

    def after(script: str) -> TlsReloader:
        subprocess.run(["bash", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
        names = {"cert": "n1.crt", "key": "n1.key", "ca_cert": "ca.crt"}
        files = {f"tls_{setting}_file": tmp_path / name for setting, name in names.items()}
        return TlsReloader(settings(files, **FOR_CLIENTS, **FOR_NODES))

    assert after(f"{make_ca}\n{issue}").strict_warning == ""
    plain = after(re.sub(r"-addext \S+", "", make_ca) + f"\n{issue}")
    assert "Python 3.13" in plain.strict_warning
    assert "key usage extension" in plain.strict_warning
    assert plain.warning == ""  # other clients accept it, so it still loads
    assert "#issuing-certificates" in with_tls_advice(plain.current.strict_error)
    assert after(f"{repair}\nmv fixed-ca.crt ca.crt").strict_warning == ""


def test_generated_certificates_cause_no_strict_warning() -> None:
    files = certificates.shared().settings
    assert TlsReloader(settings(files, **FOR_CLIENTS)).strict_warning == ""
