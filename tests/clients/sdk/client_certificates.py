"""A scenario for the SDKs that can change their client certificate."""

from pathlib import Path

from tests.clients.conformance import harness
from tests.clients.conformance.clients import Client
from tests.clients.conformance.scenarios.steps import finish, hold
from tests.clients.conformance.servers import Setup
from tests.framework import certificates


def expect_certificate_change(client: Client, directory: Path) -> None:
    """Check that a running client logs in with its new certificate, instead of resuming a session."""
    authority = certificates.CertificateAuthority(directory)
    files = {"cert_file": directory / "current.crt", "key_file": directory / "current.key"}

    def switch_user(trial: harness.Trial) -> None:
        def become(user: str) -> None:
            trial.send("ACL", "SETUSER", user, "on", "~*", "+@all")
            issued = authority.issue(user)
            for name, path in files.items():
                issued[f"tls_{name}"].replace(path)

        become("old")
        ca_file = certificates.shared().client_files.authority
        driver = trial.driver([trial.servers.tls_port], password="", ca_file=ca_file, **files)
        finish(hold(trial, driver))
        become("new")
        trial.send("ACL", "DELUSER", "old")
        finish(hold(trial, driver))

    options = ("--tls-auth-clients-user=CN",)
    setup = Setup(options=options, password="unknown", tls=True, client_ca_file=authority.file)
    harness.run(harness.Scenario("switch_user", switch_user, setup, frozenset(), False), [client])
