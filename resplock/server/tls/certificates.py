"""Read a certificate's expiry, issuer and names.

Pure. The ssl module exposes these fields only for a peer's certificate. For local certificates, `parse_pem`
parses the DER encoding itself (RFC 5280, section 4.1).
"""

import ipaddress
import re
import ssl
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from resplock.keys import glob

type Certificate = Mapping[str, Any]
"""A certificate as `getpeercert` of the ssl module returns it."""

_VERSION_TAG = 0xA0
_UTC_TIME_TAG = 0x17
_COMMON_NAME = bytes([0x55, 4, 3])
"""The object identifier 2.5.4.3, in DER."""
_CERTIFICATE = re.compile(f"{ssl.PEM_HEADER}.*?{ssl.PEM_FOOTER}", re.DOTALL)


class ChainCertificate(NamedTuple):
    """One certificate in a chain."""

    der: bytes
    """The DER-encoded certificate."""
    subject: bytes
    """The subject's distinguished name, in DER."""
    issuer: bytes
    """The issuer's distinguished name, in DER."""
    expires_s: int
    """The expiry time, in Unix seconds."""

    @property
    def name(self) -> str:
        """The common name of the subject; empty if it has none."""
        return _common_name(self.subject)

    @property
    def issuer_name(self) -> str:
        """The common name of the issuer; empty if it has none."""
        return _common_name(self.issuer)


def _common_name(name: bytes) -> str:
    """Return the common name in a distinguished name, which is a sequence of sets of (type, text) pairs."""
    for _, names in _elements(name):
        for _, pair in _elements(names):
            (_, kind), (_, text), *_ = _elements(pair)
            if kind == _COMMON_NAME:
                return text.decode("utf-8", "replace")
    return ""


def parse_pem(pem: str) -> list[ChainCertificate]:
    """Return the certificates in a PEM text, in order.

    Raises ValueError or IndexError if the first certificate is missing or corrupt. Later corrupt certificates
    are skipped.
    """
    found: list[ChainCertificate] = []
    for text in _CERTIFICATE.findall(pem):
        try:
            found.append(_parse_der(ssl.PEM_cert_to_DER_cert(text)))
        except ValueError, IndexError:
            if not found:
                raise
    if not found:
        raise ValueError("no certificate found")
    return found


def build_chain(
    own: Sequence[ChainCertificate], authorities: Iterable[ChainCertificate]
) -> list[ChainCertificate]:
    """Return the chain from the leaf `own[0]` toward the root, as far as the issuers are available."""
    found, issuers = [own[0]], [*own[1:], *authorities]
    while candidates := [each for each in issuers if each.subject == found[-1].issuer]:
        # A renewed CA certificate can appear twice.
        found.append(max(candidates, key=lambda each: each.expires_s))
        # Use each issuer once, or a self-signed root would repeat forever.
        issuers = [each for each in issuers if each.subject != found[-1].subject]
    return found


def _parse_der(der: bytes) -> ChainCertificate:
    (_, certificate), *_ = _elements(der)
    (_, signed), *_ = _elements(certificate)
    fields = list(_elements(signed))
    if fields[0][0] == _VERSION_TAG:  # the version field is optional
        del fields[0]
    _, _, (_, issuer), (_, validity), (_, subject), *_ = fields  # after serial number and algorithm
    _, (tag, text) = _elements(validity)  # notBefore, notAfter
    digits = text.decode("ascii")
    if tag == _UTC_TIME_TAG:  # a two-digit year, 1950 to 2049
        digits = ("19" if digits >= "50" else "20") + digits
    month = _MONTHS[int(digits[4:6]) - 1]
    expires_s = ssl.cert_time_to_seconds(
        f"{month} {int(digits[6:8]):2} {digits[8:10]}:{digits[10:12]}:{digits[12:14]} {digits[:4]} GMT"
    )
    return ChainCertificate(der, subject, issuer, expires_s)


_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element of a DER sequence."""
    while der:
        tag, size, start = der[0], der[1], 2
        if size & 0x80:  # the long form: the low bits give the number of length bytes
            start += size & 0x7F
            size = int.from_bytes(der[2:start], "big")
        yield tag, der[start : start + size]
        der = der[start + size :]


def has_any_name(certificate: Certificate, expected: tuple[str, ...]) -> bool:
    """Return whether a certificate names one of these hosts or node IDs.

    A leading `*.` in a certificate's name matches one label. The common name counts too, because it can be
    any text, such as a node ID.
    """
    named = set(names_of(certificate))
    for host in map(_normalize_host, expected):
        if host and (host in named or f"*.{host.partition('.')[2]}" in named):
            return True
    return False


def matches_any_pattern(certificate: Certificate, patterns: Iterable[str]) -> bool:
    """Return whether any name in a certificate matches one of these glob patterns."""
    matchers = [glob.compile(pattern.lower().encode()) for pattern in patterns]
    return any(matches(name.encode()) for name in names_of(certificate) for matches in matchers)


def common_name(certificate: Certificate) -> str:
    """Return the common name of a certificate; empty if it has none."""
    pairs = [pair for part in certificate.get("subject", ()) for pair in part]
    return next((name for kind, name in pairs if kind == "commonName"), "")


def names_of(certificate: Certificate) -> tuple[str, ...]:
    """Return a certificate's normalized DNS names, IP addresses and common names."""
    alternative = certificate.get("subjectAltName", ())
    names = [name for kind, name in alternative if kind in ("DNS", "IP Address")]
    subject = [pair for part in certificate.get("subject", ()) for pair in part]
    names += [name for kind, name in subject if kind == "commonName"]
    return tuple(dict.fromkeys(map(_normalize_host, names)))


def _normalize_host(host: str) -> str:
    """Normalize a host name or IP address for comparison."""
    try:
        return str(ipaddress.ip_address(host.strip()))
    except ValueError:
        return host.strip().lower().removesuffix(".")
