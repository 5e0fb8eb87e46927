"""Parsing the expiry and names of a certificate."""

import datetime
from pathlib import Path

import pytest
from cryptography import x509

from resplock.server.tls.certificates import has_any_name, parse_pem
from tests.framework import certificates


@pytest.mark.parametrize("days", [-3, 20, 365, 3650, 20_000])
def test_parsed_expiry_matches_cryptography_library(tmp_path: Path, days: int) -> None:
    """Dates from 2050 on have a different encoding."""
    text = (certificates.make(tmp_path, days=days).directory / "server.crt").read_text()
    end = x509.load_pem_x509_certificate(text.encode()).not_valid_after_utc
    assert datetime.datetime.fromtimestamp(parse_pem(text)[0].expires_s, datetime.UTC) == end


@pytest.mark.parametrize("text", ["", "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----"])
def test_pem_without_certificate_is_rejected(text: str) -> None:
    with pytest.raises((ValueError, IndexError)):
        parse_pem(text)


@pytest.mark.parametrize(
    ("wanted", "is_named"),
    [
        ("n1", True),
        ("N1", True),
        ("db.example.", True),
        ("a.locks.example", True),
        ("a.b.locks.example", False),
        ("locks.example", False),
        ("10.0.0.1", True),
        ("::1", True),
        ("10.0.0.2", False),
        ("", False),
        ("n2", False),
    ],
)
def test_has_any_name_matches_common_name_dns_and_ip_entries(wanted: str, is_named: bool) -> None:
    certificate = {
        "subject": ((("organizationName", "n2"),), (("commonName", "n1"),)),
        "subjectAltName": (
            ("DNS", "DB.example"),
            ("DNS", "*.locks.example"),
            ("IP Address", "10.0.0.1"),
            ("IP Address", "0:0:0:0:0:0:0:1"),
            ("email", "n2"),
        ),
    }
    assert has_any_name(certificate, ("other", wanted)) is is_named
