"""Loading certificates, keys and CAs, and the errors for invalid files."""

import shutil
import ssl
import subprocess
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization

from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.tls.contexts import build_contexts
from tests.framework import certificates
from tests.framework.certificates import CertificateAuthority, Certificates

pytestmark = pytest.mark.standard


PASSPHRASE = "a secret that nobody may read"


@pytest.fixture
def files(tmp_path: Path) -> Certificates:
    return certificates.make(tmp_path)


def settings(files: Certificates, **changes: Any) -> Settings:
    own = {name: value for name, value in files.settings.items() if name.endswith("_file")}
    return Settings(**{"tls_port": 7380, **own, **changes})


def change(path: Path, how: Callable[[bytes], bytes]) -> Path:
    path.write_bytes(how(path.read_bytes()))
    return path


def encrypt(key: Path) -> None:
    """Encrypt a key as `openssl pkcs8 -topk8` does."""
    plain = serialization.load_pem_private_key(key.read_bytes(), None)
    protection = serialization.BestAvailableEncryption(PASSPHRASE.encode())
    encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    key.write_bytes(plain.private_bytes(encoding, form, protection))


def config_error(wanted: Settings) -> str:
    with pytest.raises(ConfigError) as caught:
        build_contexts(wanted)
    text = str(caught.value)
    assert PASSPHRASE not in text
    assert "BEGIN" not in text
    return text


def test_pem_files_with_crlf_line_endings_are_accepted(files: Certificates) -> None:
    for name in ("server.crt", "server.key", "ca.crt"):
        change(files.directory / name, lambda data: data.replace(b"\n", b"\r\n"))
    build_contexts(settings(files))


@pytest.mark.skipif(ssl.OPENSSL_VERSION_INFO < (3,), reason="OpenSSL refuses them")
def test_pem_files_with_byte_order_mark_are_accepted(files: Certificates) -> None:
    for name in ("server.crt", "server.key", "ca.crt"):
        change(files.directory / name, lambda data: b"\xef\xbb\xbf" + data)
    build_contexts(settings(files))


def test_chain_file_needs_leaf_first_and_line_breaks(tmp_path: Path) -> None:
    root = CertificateAuthority(tmp_path, "root")
    authority = CertificateAuthority(tmp_path, "intermediate", issuer=root)
    own = authority.issue("n1")
    file = own["tls_cert_file"]
    parts = [file.read_bytes(), authority.file.read_bytes()]
    wanted = Settings(tls_port=7380, **own)
    file.write_bytes(b"".join(parts))
    assert [each.name for each in build_contexts(wanted).chain] == ["n1", "intermediate"]
    file.write_bytes(b"".join(reversed(parts)))
    assert config_error(wanted) == (
        f"--tls-cert-file {file}: starts with the CA certificate 'intermediate', but the leaf "
        "certificate must come first"
    )
    file.write_bytes(b"".join(part.rstrip() for part in parts))
    line = parts[0].count(b"\n")
    assert config_error(wanted) == (
        f"--tls-cert-file {file}: line {line} ends one PEM block and starts the next: "
        "insert a line break between them"
    )


def test_renegotiation_is_disabled(files: Certificates) -> None:
    found = build_contexts(settings(files, tls_cluster="yes"))
    for context in (found.clients, found.peer_server, found.peer_client):
        assert context.options & ssl.OP_NO_RENEGOTIATION


def test_text_before_pem_block_is_ignored(files: Certificates) -> None:
    change(
        files.directory / "server.crt",
        lambda data: "Bag Attributes\n  name: Übung\n".encode() + data,
    )
    build_contexts(settings(files))


@pytest.mark.parametrize(
    ("name", "flag"),
    [
        ("server.crt", "--tls-cert-file"),
        ("server.key", "--tls-key-file"),
        ("ca.crt", "--tls-ca-cert-file"),
    ],
)
def test_unusable_file_error_names_flag_and_path(files: Certificates, name: str, flag: str) -> None:
    path = files.directory / name
    data = path.read_bytes()
    path.write_text(data.decode(), "utf-16")
    assert (
        config_error(settings(files))
        == f"{flag} {path}, line 1: the file must be UTF-8 text, in PEM format"
    )
    path.write_text(textwrap.indent(data.decode(), "  "))
    assert config_error(settings(files)) == (
        f"{flag} {path}: line 1 is indented, which OpenSSL does not accept"
    )
    path.write_bytes(b"")
    assert config_error(settings(files)).startswith(f"{flag} {path}: contains no ")
    path.write_bytes(data[:90] + b"\n" + data[-30:])
    assert str(path) in config_error(settings(files))
    path.unlink()
    assert (
        config_error(settings(files)) == f"{flag} {path}: cannot be read: No such file or directory"
    )
    path.mkdir()
    assert config_error(settings(files)) == f"{flag} {path}: cannot be read: Is a directory"


def test_key_that_does_not_match_certificate_is_rejected(files: Certificates) -> None:
    other = files.directory / "client.key"
    assert config_error(settings(files, tls_key_file=other)) == (
        f"--tls-key-file {other}: does not match the certificate in --tls-cert-file "
        f"{files.directory}/server.crt"
    )


def test_encrypted_key_requires_correct_passphrase(files: Certificates) -> None:
    key = files.directory / "server.key"
    encrypt(key)
    assert config_error(settings(files)) == (
        f"--tls-key-file {key}: is encrypted: specify its passphrase with --tls-key-file-pass"
    )
    assert config_error(settings(files, tls_key_file_pass="wrong")) == (
        f"--tls-key-file {key}: cannot be decrypted: the passphrase in --tls-key-file-pass is wrong"
    )
    build_contexts(settings(files, tls_key_file_pass=PASSPHRASE))


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"tls_cert_file": None}, "--tls-port requires --tls-cert-file"),
        ({"tls_key_file": None}, "--tls-port requires --tls-key-file"),
        ({"tls_ca_cert_file": None}, "--tls-auth-clients yes requires --tls-ca-cert-file or"),
        (
            {"tls_ca_cert_file": None, "tls_auth_clients": "no", "tls_cluster": "optional"},
            "--tls-cluster optional requires --tls-ca-cert-file, ",
        ),
        ({"tls_protocols": "TLSv1.1"}, "--tls-protocols: 'TLSv1.1' is not allowed: specify"),
        ({"tls_ciphers": "none"}, "--tls-ciphers: 'none' matches no TLS 1.2 cipher"),
    ],
)
def test_incomplete_or_invalid_tls_settings_are_rejected(
    files: Certificates, changes: dict[str, Any], words: str
) -> None:
    assert words in config_error(settings(files, **changes))


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs the program openssl")
def test_ca_directory_must_exist_and_be_rehashed(files: Certificates, tmp_path: Path) -> None:
    directory = tmp_path / "authorities"
    wanted = settings(files, tls_ca_cert_file=None, tls_ca_cert_dir=directory)
    assert config_error(wanted) == (
        f"--tls-ca-cert-dir {directory}: cannot be read: No such file or directory"
    )
    directory.mkdir()
    (directory / "ca.pem").write_bytes((files.directory / "ca.crt").read_bytes())
    assert f"run `openssl rehash {directory}`" in config_error(wanted)
    subprocess.run(["openssl", "rehash", str(directory)], check=True)
    build_contexts(wanted)
