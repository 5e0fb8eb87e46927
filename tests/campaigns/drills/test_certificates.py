"""Rotate certificates and the CA, following docs/security.md."""

import random
import ssl
from pathlib import Path

import pytest

from tests.campaigns.drills.site import FILES, PORT, USERS, Site, step
from tests.framework.certificates import CertificateAuthority

pytestmark = pytest.mark.nightly

RELOAD = step("security.md", "systemctl reload")
TRUST_BOTH, TRUST_NEW = step("security.md", "both-ca.crt"), step("security.md", "mv new-ca.crt")
ACCEPTED = "the trusted CAs have changed"
RENEWED = "a new TLS certificate is in use"


def uses_new_certificate(site: Site, id: str) -> bool:
    """Whether a node presents the certificate that is on its disk."""
    shown = ssl.get_server_certificate((site[id].host, PORT))
    return shown.strip() == site[id].path(f"{FILES}/node.crt").read_text().strip()


def test_certificate_renewal_causes_no_client_errors(site: Site, rng: random.Random) -> None:
    """One node detects the new certificate by itself, and the others are told to reload."""
    site.configure("n1", tls_auto_reload_interval=1)
    site.type("n1", RELOAD)
    with site.load(rng) as load, site.no_outage(load):
        for id in site.nodes:
            site.issue_certificates(id)
            assert not uses_new_certificate(site, id)
            if id != "n1":
                site.type(id, RELOAD)
            site.wait_for_log(id, RENEWED)
            assert uses_new_certificate(site, id)
        for team in USERS:
            load.change(team)
        load.wait_for_progress()
    assert load.errors == []


def test_ca_rotation_causes_no_errors(site: Site, rng: random.Random, tmp_path: Path) -> None:
    old, new = site.authority, CertificateAuthority(tmp_path / "new", "new authority")
    for id in site.nodes:
        site[id].path("/root/old-ca.crt").write_bytes(old.file.read_bytes())
        site[id].path("/root/new-ca.crt").write_bytes(new.file.read_bytes())
    with site.load(rng) as load, site.no_outage(load):
        site.trust(old, new)
        for id in site.nodes:
            site.type(id, TRUST_BOTH)
            site.type(id, RELOAD)
            site.wait_for_log(id, f"{ACCEPTED} names='authority, new authority'")
        load.wait_for_progress()
        site.authority = new
        site.issue_client_certificates()
        for id in site.nodes:
            site.issue_certificates(id)
            site.type(id, RELOAD)
            site.wait_for_log(id, RENEWED)
            assert uses_new_certificate(site, id)
        load.wait_for_progress()
        site.trust(new)
        for id in site.nodes:
            site.type(id, TRUST_NEW)
            site.type(id, RELOAD)
            site.wait_for_log(id, f"{ACCEPTED} names='new authority'")
        for team in USERS:
            load.change(team)
        load.wait_for_progress()
    assert load.errors == []
    with site.no_outage() as contender:
        site.restart_nodes(contender)
