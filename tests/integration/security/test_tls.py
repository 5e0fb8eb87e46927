"""TLS for clients, as people use it with Redis.

The first class has the cases of Redis 7.2's tests/unit/tls.tcl, each under its name there. Not applicable:

- "switch between tcp and tls ports": `port` and `tls-port` do not change while a node runs, because the other
  nodes know it by them.
- "tls-cert-file is also used as a client cert if none specified": there is no other one, see
  tests/unit/server/peers/test_tls.py.
"""

import json
import re
import signal
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import redis
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from redis.backoff import NoBackoff
from redis.retry import Retry

import resplock
from resplock.client.runtime.naming import default_name
from tests import ROOT
from tests.clients.python.programs import Program
from tests.framework import certificates
from tests.framework.certificates import Certificates
from tests.framework.fixtures import MakeServer
from tests.framework.platforms import needs_linux
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ServerProcess, run, unprivileged
from tests.framework.tools import find_tool
from tests.framework.waiting import eventually

NO_RETRY = Retry(NoBackoff(), 0)
PASSPHRASE = "a secret that nobody may read"


class TlsServer:
    """A server with a plain port and one for TLS, and its certificates."""

    def __init__(self, server: ServerProcess, port: int, files: Certificates) -> None:
        self.server = server
        self.port = port
        self.files = files
        self.clients = ExitStack()

    def client(self) -> redis.Redis:
        """A client with a certificate, which is closed after the test."""
        made = redis.Redis("localhost", self.port, decode_responses=True, **self.files.redis_py)
        return self.clients.enter_context(made)

    def set(self, *words: str) -> None:
        """CONFIG SET, through the plain port."""
        assert self.server.call("CONFIG", "SET", *words) == "OK"

    def cipher(self, context: ssl.SSLContext) -> str:
        """Return the negotiated cipher, or an empty string if PING fails."""
        try:
            return self._cipher(context)
        except OSError:
            return ""

    def _cipher(self, context: ssl.SSLContext) -> str:
        with (
            socket.create_connection(("127.0.0.1", self.port), 10) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as client,
        ):
            client.sendall(b"PING\r\n")
            answer = client.recv(100)
            if not answer:
                raise ConnectionResetError
            assert answer == b"+PONG\r\n"
            cipher = client.cipher()
            assert cipher
            return cipher[0]


@pytest.fixture(scope="module")
def ports() -> Iterator[Ports]:
    taken = Ports()
    yield taken
    taken.release()


@pytest.fixture
def tls_server(make_server: MakeServer, ports: Ports, tmp_path: Path) -> Iterator[TlsServer]:
    """A server with certificates of its own, which the test may change."""
    files = certificates.make(tmp_path / "certificates")
    port = ports.take()
    server = make_server(f"--tls-port={port}", *files.flags, port=ports.take())
    found = TlsServer(server.start(), port, files)
    with found.clients:
        yield found


def encrypt(key: Path) -> Path:
    """An encrypted copy of a private key."""
    plain = serialization.load_pem_private_key(key.read_bytes(), None)
    protection = serialization.BestAvailableEncryption(PASSPHRASE.encode())
    encrypted = key.with_suffix(".encrypted")
    encrypted.write_bytes(
        plain.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, protection
        )
    )
    return encrypted


class TestCasesOfRedis:
    def test_not_accepting_non_tls_connections_on_a_tls_port(self, tls_server: TlsServer) -> None:
        with (
            redis.Redis(port=tls_server.port, retry=NO_RETRY) as client,
            pytest.raises(redis.ConnectionError),
        ):
            client.ping()

    def test_tls_auth_clients_controls_certificate_check(self, tls_server: TlsServer) -> None:
        without = tls_server.files.context(with_certificate=False)
        assert not tls_server.cipher(without)
        for mode in ("no", "optional"):
            tls_server.set("tls-auth-clients", mode)
            assert tls_server.cipher(without)
            assert tls_server.cipher(tls_server.files.context())
        tls_server.set("tls-auth-clients", "yes")
        assert not tls_server.cipher(without)

    def test_tls_protocols_limits_tls_versions(self, tls_server: TlsServer) -> None:
        old, new = tls_server.files.context(), tls_server.files.context()
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        new.minimum_version = ssl.TLSVersion.TLSv1_3
        tls_server.set("tls-protocols", "TLSv1.2")
        assert tls_server.cipher(old)
        assert not tls_server.cipher(new)
        tls_server.set("tls-protocols", "")
        assert tls_server.cipher(new)

    def test_tls_ciphers_and_tls_prefer_server_ciphers(self, tls_server: TlsServer) -> None:
        first, second = "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"
        tls_server.set("tls-protocols", "TLSv1.2", "tls-ciphers", first)
        client = tls_server.files.context()
        client.set_ciphers(second)
        assert not tls_server.cipher(client)
        tls_server.set("tls-ciphers", f"{first}:{second}")
        client.set_ciphers(f"{second}:{first}")
        assert tls_server.cipher(client) == second
        tls_server.set("tls-prefer-server-ciphers", "yes")
        assert tls_server.cipher(client) == first

    def test_working_with_an_encrypted_keyfile(self, tls_server: TlsServer) -> None:
        encrypted = encrypt(tls_server.files.directory / "server.key")
        call = tls_server.server.call
        refused = call("CONFIG", "SET", "tls-key-file", encrypted)
        assert "Unable to update TLS configuration" in refused
        assert "is encrypted" in refused
        tls_server.set("slowlog-log-slower-than", "0")
        tls_server.set("tls-key-file-pass", PASSPHRASE, "tls-key-file", str(encrypted))
        assert tls_server.client().ping()
        shown = [call("CONFIG", "GET", "*"), call("SLOWLOG", "GET", "-1"), tls_server.server.log()]
        assert PASSPHRASE not in str(shown)


def test_sighup_rereads_passphrase_file_and_key(
    make_server: MakeServer, ports: Ports, tmp_path: Path
) -> None:
    files = certificates.make(tmp_path)
    passphrase, port = tmp_path / "passphrase", ports.take()
    passphrase.write_text(f"{PASSPHRASE}\n")
    key = tmp_path / "server.key"
    key.write_bytes(encrypt(key).read_bytes())
    flags = (f"--tls-port={port}", f"--tls-key-file-pass-file={passphrase}", *files.flags)
    server = make_server(*flags, port=ports.take()).start()
    with redis.Redis(port=port, retry=NO_RETRY, **files.redis_py) as client:
        assert client.ping()
    passphrase.write_text("wrong")
    server.signal(signal.SIGHUP)
    eventually(lambda: "settings not reloaded" in server.log())
    passphrase.write_text(PASSPHRASE)
    server.signal(signal.SIGHUP)
    eventually(lambda: "settings reloaded" in server.log())
    with redis.Redis(port=port, retry=NO_RETRY, **files.redis_py) as client:
        assert client.ping()
    assert PASSPHRASE not in server.log()


class TestClients:
    def test_redis_cli_pings_and_pipes_over_tls(self, tls_server: TlsServer) -> None:
        words = [find_tool("redis-cli"), "-p", str(tls_server.port)]
        flags = tls_server.files.client_flags.split()
        assert run(*words, *flags, "PING").output == "PONG\n"
        given = "".join(f"SET key{number} {'x' * 1000}\r\n" for number in range(2000))
        done = run(*words, *flags, "--pipe", stdin_text=given)
        assert "errors: 0, replies: 2000" in done.output, done

    def test_lock_and_run_command_accept_rediss_url(self, tls_server: TlsServer) -> None:
        authority, certificate, key = tls_server.files.client_files
        url = (
            f"rediss://localhost:{tls_server.port}?ssl_ca_certs={authority}&ssl_certfile={certificate}"
            f"&ssl_keyfile={key}"
        )
        with redis.Redis.from_url(url) as client, resplock.Lock(client, "orders", ttl=10) as lock:
            assert lock.version
        done = run(*COMMAND, "run", "--url", url, "--lock", "nightly", "--", "echo", "worked")
        assert (done.status, done.output) == (0, "worked\n"), done

    def test_status_command_connects_with_tls_flags(self, tls_server: TlsServer) -> None:
        words = [*COMMAND, "status", "--host", "localhost", "--port", str(tls_server.port)]
        done = run(*words, *tls_server.files.client_flags.split())
        assert (done.status, done.errors) == (0, ""), done
        assert "n1 leads" in done.output
        refused = run(*words)
        assert refused.status == 1

    def test_container_health_check_uses_tls_and_login(self, tls_server: TlsServer) -> None:
        """The node may have no plain port, and the default user may be disabled."""
        authority, certificate, key = map(str, tls_server.files.client_files)
        tls_server.server.call("ACL", "SETUSER", "health", "on", ">secret", "+raft.status")
        settings = {
            "RESPLOCK_PORT": "0",
            "RESPLOCK_TLS_PORT": str(tls_server.port),
            "RESPLOCK_TLS_CA_CERT_FILE": authority,
            "RESPLOCK_CERT": certificate,
            "RESPLOCK_KEY": key,
            "RESPLOCK_USER": "health",
            "RESPLOCK_PASSWORD": "secret",
        }
        image = (ROOT / "deploy" / "Containerfile").read_text()
        check = re.search(r"^HEALTHCHECK .* CMD (\[.*\])$", image, re.MULTILINE)
        assert check
        _, *words = json.loads(check[1])
        tls_server.server.call("ACL", "SETUSER", "default", "off")
        done = run(*COMMAND, *words, settings=settings)
        assert (done.status, done.errors) == (0, ""), done
        assert run(*COMMAND, *words, settings={**settings, "RESPLOCK_USER": ""}).status == 1

    def test_cli_needs_passphrase_option_for_encrypted_key(
        self, tls_server: TlsServer, tmp_path: Path
    ) -> None:
        """The server does not prompt for a passphrase, because there may be no terminal."""
        authority, certificate, key = (Path(each) for each in tls_server.files.client_files)
        encrypted, passphrase = encrypt(key), tmp_path / "passphrase"
        files = f"--cacert={authority}", f"--cert={certificate}", f"--key={encrypted}"
        place = "--tls", "--host=localhost", f"--port={tls_server.port}"
        words = (*COMMAND, "backup", *place, *files, str(tmp_path / "backup"))
        done = run(*words)
        assert done.status != 0
        assert (
            f"--key {encrypted}: is encrypted: specify its passphrase with --key-pass"
            in done.errors
        )
        passphrase.write_text("wrong")
        done = run(*words, f"--key-pass-file={passphrase}")
        assert f"--key {encrypted}: cannot be decrypted: the passphrase in" in done.errors
        passphrase.write_text(f"{PASSPHRASE}\n")
        done = run(*words, f"--key-pass-file={passphrase}")
        assert done.status == 0, done
        url = (
            f"rediss://localhost:{tls_server.port}?ssl_ca_certs={authority}&ssl_certfile={certificate}"
            f"&ssl_keyfile={encrypted}"
        )
        done = run(*COMMAND, "run", "--url", url, "--lock", "nightly", "--", "true")
        assert f"the key {encrypted} is encrypted: add its passphrase" in done.errors

    def test_large_commands_and_replies_work_over_tls(self, tls_server: TlsServer) -> None:
        client = tls_server.client()
        values = {f"key{number}": str(number) * 30_000 for number in range(10)}
        assert client.mset(values)
        for _ in range(5):
            assert client.mget(*values) == [*values.values()]

    def test_half_closed_tls_client_gets_replies(self, tls_server: TlsServer) -> None:
        with socket.create_connection(("127.0.0.1", tls_server.port), 10) as plain:
            incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            client = tls_server.files.context().wrap_bio(
                incoming, outgoing, server_hostname="localhost"
            )
            received = b""
            is_told = False
            while True:
                try:
                    if not is_told:
                        client.do_handshake()
                        client.write(b"SET a b\r\nGET a\r\n")
                        is_told = True
                        with pytest.raises(ssl.SSLWantReadError):
                            client.unwrap()
                    while part := client.read(1000):
                        received += part
                    break
                except ssl.SSLWantReadError:
                    plain.sendall(outgoing.read())
                    incoming.write(plain.recv(100_000))
                except ssl.SSLZeroReturnError:
                    break
        assert received == b"+OK\r\n$1\r\nb\r\n"


def test_corrupt_tls_record_closes_only_its_connection(
    tls_server: TlsServer,
) -> None:
    """The subscriber's corrupt record arrives in the same event-loop iteration as a message for it."""
    server = tls_server.server
    with socket.create_connection(("127.0.0.1", tls_server.port), 10) as plain:
        subscriber = Records(plain, tls_server.files.context())
        subscriber.send(b"SUBSCRIBE news\r\n")
        assert b"subscribe" in subscriber.receive()
        with server.wire() as publisher:
            assert publisher.call("PING") == "PONG"
            server.signal(signal.SIGSTOP)  # so that one iteration reads both requests, in order
            status = Path(f"/proc/{server.pid}/status")
            eventually(lambda: "(stopped)" in status.read_text(), "the signal takes effect")
            publisher.send("PUBLISH", "news", "text")
            subscriber.send(b"PING\r\n", is_damaged=True)
            server.signal(signal.SIGCONT)
            # If the disk is slow, the sync runs in the background, and the subscriber is closed first.
            assert publisher.receive() in (0, 1)
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            subscriber.receive()
    words = "client closed: TLS error", "received a corrupt TLS record"
    eventually(lambda: all(each in server.log() for each in words))


class Records:
    """A TLS client on memory BIOs, which can corrupt the records that it sends."""

    def __init__(self, plain: socket.socket, context: ssl.SSLContext) -> None:
        self._plain = plain
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname="localhost")
        self._repeat(self._tls.do_handshake)

    def send(self, data: bytes, is_damaged: bool = False) -> None:
        """Send bytes in one record, with one bit flipped if `is_damaged`."""
        self._tls.write(data)
        record = bytearray(self._outgoing.read())
        record[-1] ^= is_damaged
        self._plain.sendall(record)

    def receive(self) -> bytes:
        """What the server has sent, as soon as there is something."""
        return self._repeat(lambda: self._tls.read(1000))

    def _repeat(self, step: Callable[[], Any]) -> Any:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self._plain.sendall(self._outgoing.read())
                self._incoming.write(self._plain.recv(100_000))
            finally:
                if self._outgoing.pending:
                    self._plain.sendall(self._outgoing.read())


class TestCertificateReload:
    @pytest.mark.parametrize("how", ["SIGHUP", "CONFIG SET", "auto-reload"])
    def test_certificate_reload_keeps_connections(self, tls_server: TlsServer, how: str) -> None:
        before, files = tls_server.client(), tls_server.files
        number = before.client_id()
        tls_server.set("tls-auto-reload-interval", "1" if how == "auto-reload" else "0")
        certificates.make(files.directory, days=20)
        if how == "SIGHUP":
            tls_server.server.signal(signal.SIGHUP)
        elif how == "CONFIG SET":
            tls_server.set("tls-cert-file", f"{files.directory}/server.crt")
        warning = "the TLS certificate expires in 20 days"
        eventually(lambda: before.info("server")["tls_certificate_warning"] == warning)
        assert before.client_id() == number
        eventually(lambda: warning in tls_server.server.log())
        assert tls_server.client().ping()

    @pytest.mark.parametrize("how", ["SIGHUP", "auto-reload"])
    def test_invalid_new_key_keeps_old_certificate(self, tls_server: TlsServer, how: str) -> None:
        tls_server.set("tls-auto-reload-interval", "1" if how == "auto-reload" else "0")
        key = tls_server.files.directory / "server.key"
        key.write_bytes((tls_server.files.directory / "client.key").read_bytes())
        if how == "SIGHUP":
            tls_server.server.signal(signal.SIGHUP)
        reason = f"--tls-key-file {key}: does not match the certificate"
        eventually(lambda: reason in tls_server.server.log())
        assert "BEGIN" not in tls_server.server.log()
        assert tls_server.client().ping()

    @needs_linux
    def test_certificate_is_reloaded_once_it_becomes_readable(
        self, make_server: MakeServer, ports: Ports, tmp_path: Path
    ) -> None:
        """`chmod` changes nothing that the poll compares."""
        files = certificates.make(tmp_path / "certificates")
        flags = (f"--tls-port={ports.take()}", *files.flags, "--tls-auto-reload-interval=1")
        server = make_server(*flags, port=ports.take(), through=unprivileged()).start()
        server.pause()
        certificates.make(files.directory, days=20)
        (files.directory / "server.key").chmod(0)
        server.resume()
        eventually(lambda: "failed to reload the changed TLS files" in server.log())
        (files.directory / "server.key").chmod(0o600)
        eventually(lambda: "a new TLS certificate is in use" in server.log())

    def test_expired_certificate_only_warns_at_start(
        self, make_server: MakeServer, ports: Ports, tmp_path: Path
    ) -> None:
        """Clients that do not verify the certificate can still connect."""
        files = certificates.make(tmp_path / "certificates", days=-2)
        port = ports.take()
        flags = (f"--tls-port={port}", *files.flags, "--tls-auth-clients=no")
        server = make_server(*flags, port=ports.take()).start()
        eventually(lambda: "the TLS certificate has expired" in server.log())
        careful = {"ssl_ca_certs": str(files.client_files.authority), "retry": NO_RETRY}
        with (
            redis.Redis("localhost", port, ssl=True, **careful) as client,
            pytest.raises(redis.ConnectionError, match="certificate has expired"),
        ):
            client.ping()
        with redis.Redis("localhost", port, ssl=True, ssl_cert_reqs="none") as client:
            assert client.ping()


def test_certificate_common_name_selects_user(make_server: MakeServer, ports: Ports) -> None:
    port, files = ports.take(), certificates.shared()
    flags = f"--tls-port={port}", "--tls-auth-clients-user=CN"
    server = make_server(*flags, *files.flags, port=ports.take()).start()
    certificate = x509.load_pem_x509_certificate(Path(files.redis_py["ssl_certfile"]).read_bytes())
    [name] = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    for rule, user in (("off", "default"), ("on", name.value)):
        assert server.call("ACL", "SETUSER", name.value, rule, "+@all") == "OK"
        with redis.Redis("localhost", port, decode_responses=True, **files.redis_py) as client:
            assert client.acl_whoami() == user


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_session_is_resumed_with_its_user_until_certificates_are_reloaded(
    make_server: MakeServer, ports: Ports, version: ssl.TLSVersion
) -> None:
    port, files = ports.take(), certificates.shared()
    flags = f"--tls-port={port}", "--tls-auth-clients-user=CN"
    server = make_server(*flags, *files.flags, port=ports.take()).start()
    certificate = x509.load_pem_x509_certificate(files.client_files.certificate.read_bytes())
    [name] = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    assert server.call("ACL", "SETUSER", name.value, "on", "+@all") == "OK"
    context = files.context()
    context.maximum_version = version

    def connect(session: ssl.SSLSession | None) -> tuple[ssl.SSLSession | None, bool | None]:
        with (
            socket.create_connection(("127.0.0.1", port), 10) as plain,
            context.wrap_socket(plain, server_hostname="localhost", session=session) as client,
        ):
            client.sendall(b"ACL WHOAMI\r\n")
            assert client.recv(100).split()[1].decode() == name.value
            return client.session, client.session_reused

    first, _ = connect(None)
    second, is_resumed = connect(first)
    assert is_resumed
    assert connect(first)[1], "many connections can share one ticket"
    assert connect(second)[1]
    assert (
        server.call("CONFIG", "SET", "tls-ca-cert-file", files.client_files.authority.as_posix())
        == "OK"
    )
    assert not connect(second)[1], "a session must not outlive the trust in its CA"


class TestPorts:
    def test_port_0_disables_plain_port(self, make_server: MakeServer, ports: Ports) -> None:
        port, files = ports.take(), certificates.shared()
        server = make_server(f"--tls-port={port}", *files.flags)
        server.spawn()
        assert f"127.0.0.1:{port} " in server.wait_for_start_line()
        with redis.Redis("localhost", port, decode_responses=True, **files.redis_py) as client:
            assert client.config_get("*port") == {"port": "0", "tls-port": str(port)}
            assert client.info("server")["tcp_port"] == port
            nodes = client.execute_command("CLUSTER SLOTS")
        assert nodes[0][2][:2] == ["127.0.0.1", port]

    @pytest.mark.parametrize(
        ("flags", "words"),
        [
            (("--port=7380",), "--port and --tls-port must be two different ports"),
            (("--tls-cert-file=none.crt",), "--tls-cert-file none.crt: cannot be read: No such"),
        ],
    )
    def test_invalid_tls_flags_fail_start(self, flags: tuple[str, ...], words: str) -> None:
        done = run(*COMMAND, "serve", "--tls-port=7380", *certificates.shared().flags, *flags)
        assert done.status != 0
        assert words in done.errors


def test_unfinished_handshakes_do_not_lock_out_clients(tls_server: TlsServer) -> None:
    """They count toward maxclients, and the oldest is closed when the limit is reached."""
    tls_server.set("maxclients", "20")
    silent = [socket.create_connection(("127.0.0.1", tls_server.port), 30) for _ in range(60)]
    try:
        silent[-1].sendall(b"\x16\x03\x01")
        assert tls_server.client().ping()
        assert closes(silent[0])
        with socket.create_connection(("127.0.0.1", tls_server.port), 30) as other:
            other.sendall(b"GET / HTTP/1.1\r\n\r\n")
            assert closes(other)
        eventually(lambda: "TLS handshake with a client failed" in tls_server.server.log())
    finally:
        for each in silent:
            each.close()


def closes(connection: socket.socket) -> bool:
    """Whether the server closes a connection, perhaps after an alert."""
    try:
        while connection.recv(100):
            pass
    except ConnectionError:
        pass
    return True


@pytest.mark.parametrize("kind", ["sync", "asyncio"])
@pytest.mark.parametrize("max_connections", [10, 1], ids=["pooled", "outside_pool"])
async def test_lock_has_default_client_name_with_password_and_tls(
    make_server: MakeServer, ports: Ports, kind: str, max_connections: int
) -> None:
    files, port, program = certificates.shared(), ports.take(), Program(kind)
    flags = (f"--tls-port={port}", "--requirepass=secret", *files.flags)
    make_server(*flags, port=ports.take()).start()
    client = program.client(
        port, password="secret", max_connections=max_connections, **files.redis_py
    )
    try:
        async with program.lock(client, "a") as lock:
            assert (await lock.info())["client_name"] == default_name().encode()
    finally:
        await program.close()
