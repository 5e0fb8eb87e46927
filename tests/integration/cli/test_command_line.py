"""The command line: help, the start line, sources of settings, and errors for invalid settings."""

import json
import re
import signal
import socket
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from resplock import __version__
from resplock.system.build import source_kind
from tests.framework.console import console
from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, START_LINE, ProcessResult, ServerProcess, run
from tests.framework.tools import find_tool
from tests.framework.waiting import eventually

SERVE = (*COMMAND, "serve")


VERSION = re.compile(
    rf"resplock, version {re.escape(__version__)}\nbuild: {source_kind()}, (pure Python|compiled)\n"
)


class TestHelp:
    @pytest.mark.parametrize("flag", ["--version", "-V"])
    def test_version_flag_prints_version_and_build(self, flag: str) -> None:
        done = run(*COMMAND, flag)
        assert done.status == 0
        assert VERSION.fullmatch(done.output)

    def test_installed_script_prints_version(self) -> None:
        installed = Path(sys.executable).parent / "resplock"
        done = run(str(installed), "--version")
        assert done.status == 0
        assert VERSION.fullmatch(done.output)

    @pytest.mark.parametrize("flag", ["--help", "-h"])
    def test_help_lists_commands(self, flag: str) -> None:
        done = run(*COMMAND, flag)
        assert done.status == 0
        assert "speaks the Redis protocol" in done.output
        commands = done.output.partition("Commands:\n")[2].splitlines()
        assert [" ".join(line.split()) for line in commands] == [
            "backup Save a snapshot of a node's locks, users and scripts to FILE.",
            "certs Generate certificates for trying out TLS.",
            "cluster Run a cluster of nodes on this machine.",
            "compare Check whether the nodes of a cluster have diverged.",
            "console Serve a web console for a cluster's locks and nodes.",
            "history Show who held a lock, and why each hold ended.",
            "migrate Copy locks from Redis to resplock, or back.",
            "remove Remove nodes from a cluster, before you stop them.",
            "restore Create a new cluster from a backup or one node's data.",
            "run Run a command while holding a lock.",
            "serve Run a lock server.",
            "status Show the status of a cluster's nodes.",
        ]

    def test_serve_help_lists_flags_and_defaults(self) -> None:
        done = run(*SERVE, "--help")
        assert done.status == 0
        for flag, default in {
            "--host": "127.0.0.1",
            "--port": "7379",
            "--data-dir": "resplock-data",
            "--node-id": "n1",
            "--cluster": "",
            "--join": "",
            "--peer-port": "(port + 10000)",
            "--announce-host": "",
            "--announce-port": "(port)",
            "--on-follower": "forward",
            "--announce-cluster": "",
            "--sentinel-name": "resplock",
            "--retry-safe-prefix": "",
            "--leader-lease": "",
            "--requirepass": "",
            "--protected-mode / --no-protected-mode": "protected-mode",
            "--maxclients": "10000",
            "--timeout": "0",
            "--snapshot-entries": "0",
            "--log-level": "info",
            "--log-format": "text",
            "--config": "",
        }.items():
            _, found, rest = done.output.partition(f"\n  {flag}")
            assert found, flag
            described = rest.partition("\n  --")[0]
            assert (
                f"default: {default}" in " ".join(described.split()).replace("- ", "-")
                or not default
            )
        assert "RESPLOCK_<NAME>" in done.output
        assert "Flags override the environment" in " ".join(done.output.split())
        assert max(map(len, done.output.splitlines())) <= 100

    def test_no_command_prints_help_with_status_2(self) -> None:
        done = run(*COMMAND)
        assert done.status == 2
        assert "Commands:\n  backup" in done.output + done.errors


class TestStartLine:
    def test_start_line_shows_version_address_and_example(self, make_server: MakeServer) -> None:
        server = make_server().start()
        match = START_LINE.fullmatch(server.start_line)
        assert match
        assert match["version"] == __version__
        assert match["host"] == "127.0.0.1"
        assert match["data"] == str(server.data_dir)
        assert match["try"].startswith(f"redis-cli -p {server.port} LOCK.ACQUIRE ")

    def test_example_command_works_with_custom_host(self, make_server: MakeServer) -> None:
        server = make_server("--host=localhost")
        server.spawn()
        match = START_LINE.fullmatch(server.wait_for_start_line())
        assert match
        assert match["host"] == "localhost"
        words = match["try"].split()
        assert words[1:3] == ["-h", "localhost"]
        done = run(find_tool("redis-cli"), *words[1:])
        assert "granted" in done.output

    @pytest.mark.parametrize("host", ["*", "0.0.0.0", "::"])
    def test_example_command_uses_loopback_for_wildcard_host(
        self, make_server: MakeServer, host: str
    ) -> None:
        server = make_server(f"--host={host}")
        server.spawn()
        match = START_LINE.fullmatch(server.wait_for_start_line())
        assert match
        where = "-h ::1 " if host == "::" else ""
        assert match["try"].startswith(f"redis-cli {where}-p ")
        assert "granted" in run(find_tool("redis-cli"), *match["try"].split()[1:]).output

    @pytest.mark.parametrize(("host", "url_host"), [("*", "127.0.0.1"), ("::", "[::1]")])
    def test_console_url_uses_loopback_for_wildcard_host(
        self, make_server: MakeServer, tmp_path: Path, host: str, url_host: str
    ) -> None:
        server = make_server().start()
        with console(f"redis://127.0.0.1:{server.port}", tmp_path, f"--host={host}") as url:
            assert url.startswith(f"http://{url_host}:")
            parts = urlsplit(url)
            socket.create_connection((parts.hostname, parts.port)).close()

    def test_json_log_records_start_and_stop_events(self, make_server: MakeServer) -> None:
        server = make_server("--log-format=json", "--log-level=info").start()
        assert server.terminate() == 0
        events = [json.loads(line) for line in server.log().splitlines()]
        hint = "using the pure-Python build; the compiled build is faster"
        assert [event["event"] for event in events] == [
            "starting",
            *([hint] if events[0]["build"].endswith("pure Python") else []),
            "log opened",
            "this server is the leader",
            "stopping",
            "stopped",
        ]
        assert all(event["level"] == "info" and event["timestamp"] for event in events)
        assert events[0]["version"] == __version__
        assert events[0]["build"].startswith(f"{source_kind()}, ")

    @pytest.mark.parametrize(
        ("flags", "reason"),
        [
            (["--port=x"], "'x' is not a valid integer"),
            (["--nonsense"], "--nonsense"),
            (["--join=a:1", "--cluster=n1=b:2"], "specify only one of them"),
        ],
    )
    def test_usage_errors_follow_json_log_format(self, flags: list[str], reason: str) -> None:
        for words, settings in (
            ([*flags, "--log-format=json"], None),
            (flags, {"RESPLOCK_LOG_FORMAT": "json"}),
        ):
            done = run(*COMMAND, "serve", *words, settings=settings)
            event = json.loads(done.errors)
            assert (done.status, event["level"], done.output) == (2, "critical", "")
            assert reason in event["reason"]

    def test_error_log_level_logs_nothing_on_clean_run(self, make_server: MakeServer) -> None:
        server = make_server("--log-level=error").start()
        assert server.terminate() == 0
        assert server.log() == ""


SERVICE_VARIABLES = {
    "RESPLOCK_SERVICE_HOST": "10.96.0.20",
    "RESPLOCK_SERVICE_PORT": "7379",
    "RESPLOCK_SERVICE_PORT_CLIENTS": "7379",
    "RESPLOCK_PORT": "tcp://10.96.0.20:7379",
    "RESPLOCK_PORT_7379_TCP": "tcp://10.96.0.20:7379",
    "RESPLOCK_PORT_7379_TCP_PROTO": "tcp",
    "RESPLOCK_PORT_7379_TCP_PORT": "7379",
    "RESPLOCK_PORT_7379_TCP_ADDR": "10.96.0.20",
    "RESPLOCK_PEER_PORT": "tcp://[fd00::20]:17379",
    "RESPLOCK_NAME": "/web/resplock",
    "RESPLOCK_ENV_PORT": "1",
}
"""What Kubernetes and Docker invent for services called resplock and resplock-peer."""


class TestValueFormats:
    def test_container_service_variables_are_ignored(self, make_server: MakeServer) -> None:
        server = make_server("--config=settings.toml", settings=SERVICE_VARIABLES)
        (server.directory / "settings.toml").write_text("maxclients = 11\n")
        assert server.start().call("CONFIG", "GET", "maxclients") == {b"maxclients": b"11"}
        done = run(*COMMAND, "status", "--help", settings=SERVICE_VARIABLES)
        assert done.status == 0
        done = run(
            *COMMAND,
            "status",
            "--host=127.0.0.1",
            settings={**SERVICE_VARIABLES, "RESPLOCK_PORT": "x"},
        )
        assert "'--port' (RESPLOCK_PORT): 'x' is not" in done.errors

    def test_values_are_normalized_but_password_newline_only_warns(self, tmp_path: Path) -> None:
        server = ServerProcess(
            tmp_path / "server",
            "--log-format= Text ",
            settings={
                "RESPLOCK_LOG_LEVEL": "INFO\r",
                "RESPLOCK_NODE_ID": " n7 ",
                "RESPLOCK_REQUIREPASS": "secret\n",
                "HOME": str(tmp_path),
            },
        )
        server.data_dir = Path("~/locks")
        try:
            server.start()
            with server.wire(protocol=3, password="secret\n") as wire:
                assert wire.call("CONFIG", "GET", "node-id") == {b"node-id": b"n7"}
        finally:
            server.discard()
        assert (tmp_path / "locks").is_dir()
        assert "'--requirepass' (RESPLOCK_REQUIREPASS) has a trailing newline" in server.log()

    def test_existing_literal_tilde_directory_is_not_expanded(self, tmp_path: Path) -> None:
        """An earlier release did not expand `~/x`, so that directory may contain locks."""
        made = tmp_path / "~" / "x"
        made.mkdir(parents=True)
        (made / "something").touch()
        done = run(
            *SERVE, "--port=0", "--data-dir=~/x", cwd=tmp_path, settings={"HOME": "/nowhere"}
        )
        assert "~/x" in done.errors
        assert "/nowhere" not in done.errors

    def test_quoted_data_dir_is_rejected(self, tmp_path: Path) -> None:
        """`docker run --env-file` keeps the quotes."""
        done = run(*SERVE, cwd=tmp_path, settings={"RESPLOCK_DATA_DIR": '"/data"'})
        assert_usage_error(
            done, "'--data-dir' (RESPLOCK_DATA_DIR)", "quotes, which would become part of the path"
        )


class TestReload:
    def test_sighup_applies_only_valid_settings_file(self, make_server: MakeServer) -> None:
        server = make_server("--config=settings.toml")
        file = server.directory / "settings.toml"
        file.write_text("log-level = 'error'\n")
        server.start()
        text = "log-level = 'info'\nrequirepass = 'secret'\nmaxclients = 11\nsnapshot-entries = 9\n"
        file.write_text(text)
        server.signal(signal.SIGHUP)
        eventually(lambda: "settings reloaded" in server.log())
        changed = "changed=['log_level', 'maxclients', 'requirepass']"
        assert f"{changed} need_a_restart=['snapshot_entries']" in server.log()
        with server.wire() as wire:
            assert wire.call("PING").code == "NOAUTH"
        file.write_text("log-level = 'info'\nrequirepass = secret\n")
        server.signal(signal.SIGHUP)
        eventually(lambda: "settings not reloaded" in server.log())
        assert "settings.toml, line 2: not valid TOML" in server.log()
        with server.wire(protocol=3, password="secret") as wire:
            assert wire.call("PING") == "PONG"
            assert wire.call("CONFIG", "GET", "maxclients") == {b"maxclients": b"11"}
        assert server.terminate() == 0

    def test_sighup_keeps_values_from_config_set(self, make_server: MakeServer) -> None:
        server = make_server("--log-level=error").start()
        server.call("CONFIG", "SET", "loglevel", "NOTICE", "timeout", "77")
        server.signal(signal.SIGHUP)
        eventually(lambda: "changed=[] need_a_restart=[]" in server.log())
        expected = {b"loglevel": b"notice", b"timeout": b"77"}
        assert server.call("CONFIG", "GET", "loglevel", "timeout") == expected


class TestSecretFiles:
    @pytest.mark.slow
    @pytest.mark.parametrize(
        "content", [b"s\xc3\xa9cret", b"s\xc3\xa9cret\n", b"\xef\xbb\xbfs\xc3\xa9cret\r\n"]
    )
    def test_password_file_is_read_by_serve_status_run_and_reload(
        self, make_server: MakeServer, content: bytes
    ) -> None:
        server = make_server("--log-level=info", settings={"RESPLOCK_REQUIREPASS_FILE": "secret"})
        file = server.directory / "secret"
        file.write_bytes(content)
        server.start()
        with server.wire(password="s\xe9cret") as wire:
            assert wire.call("PING") == "PONG"
        known = {"RESPLOCK_REQUIREPASS_FILE": str(file)}
        status = run(*COMMAND, "status", f"--port={server.port}", settings=known)
        assert "n1 leads" in status.output, status
        url = f"--url=redis://127.0.0.1:{server.port}"
        assert run(*COMMAND, "run", url, "--lock=a", "--", "true", settings=known).status == 0
        flag = f"--requirepass-file={file}"
        assert run(*COMMAND, "run", url, flag, "--lock=a", "--", "true").status == 0
        file.write_text("another\n")
        server.signal(signal.SIGHUP)
        eventually(lambda: "changed=['requirepass']" in server.log())
        with server.wire(password="another") as wire:
            assert wire.call("PING") == "PONG"

    @pytest.mark.parametrize(
        ("content", "reason"),
        [
            ("", "is empty"),
            ("\n", "is empty"),
            ("a\nb\n", "has several lines"),
            ("a\0b\0", "must be UTF-8"),  # UTF-16 without a byte order mark
            (None, "No such file"),
        ],
    )
    def test_invalid_or_missing_password_file_is_rejected(
        self, tmp_path: Path, content: str | None, reason: str
    ) -> None:
        if content is not None:
            (tmp_path / "secret").write_text(content)
        settings = {"RESPLOCK_REQUIREPASS_FILE": "secret"}
        done = run(*SERVE, cwd=tmp_path, settings=settings)
        assert_usage_error(done, "'--requirepass-file' (RESPLOCK_REQUIREPASS_FILE)", reason)

    @pytest.mark.parametrize("flags", [("--requirepass=a", "--requirepass-file=b"), ()])
    def test_password_and_password_file_together_are_rejected(
        self, tmp_path: Path, flags: tuple[str, ...]
    ) -> None:
        (tmp_path / "b").write_text("c")
        settings = {"RESPLOCK_REQUIREPASS": "a", "RESPLOCK_REQUIREPASS_FILE": "b"}
        for each in (flags, flags[::-1]):
            done = run(*SERVE, *each, cwd=tmp_path, settings=None if flags else settings)
            assert_usage_error(
                done, "--requirepass", "--requirepass-file", "specify only one of them"
            )


class TestPrecedence:
    FILE = "node-id = 'of-the-file'\nmaxclients = 11\ntimeout = 12\nprotected-mode = false\n"

    def test_flag_overrides_environment_overrides_file(self, make_server: MakeServer) -> None:
        server = make_server(
            "--config=settings.toml",
            "--timeout=32",
            settings={"RESPLOCK_TIMEOUT": "22", "RESPLOCK_MAXCLIENTS": "21"},
        )
        (server.directory / "settings.toml").write_text(self.FILE)
        shown = server.start().call("CONFIG", "GET", "*")
        assert shown[b"node-id"] == b"of-the-file"
        assert shown[b"protected-mode"] == b"no"
        assert shown[b"maxclients"] == b"21"
        assert shown[b"timeout"] == b"32"
        assert shown[b"snapshot-entries"] == b"0"
        assert shown[b"port"] == str(server.port).encode()

    def test_config_path_and_settings_come_from_environment(self, make_server: MakeServer) -> None:
        server = make_server(
            settings={
                "RESPLOCK_CONFIG": "settings.toml",
                "RESPLOCK_REQUIREPASS": "secret",
                "RESPLOCK_SNAPSHOT_ENTRIES": "5",
                "RESPLOCK_PROTECTED_MODE": "yes",
            }
        )
        (server.directory / "settings.toml").write_text(self.FILE)
        server.start()
        with server.wire(protocol=3, password="secret") as wire:
            shown = wire.call("CONFIG", "GET", "*")
        assert shown[b"node-id"] == b"of-the-file"
        assert shown[b"snapshot-entries"] == b"5"
        assert shown[b"protected-mode"] == b"yes"
        assert b"secret" not in shown[b"requirepass"]

    def test_file_accepts_underscores_and_quoted_numbers(self, make_server: MakeServer) -> None:
        server = make_server("--config=settings.toml")
        (server.directory / "settings.toml").write_text("snapshot_entries = '7'\nmaxclients = 8\n")
        shown = server.start().call("CONFIG", "GET", "snapshot-entries", "maxclients")
        assert shown == {b"maxclients": b"8", b"snapshot-entries": b"7"}


def assert_usage_error(done: ProcessResult, *words: str) -> None:
    assert done.status == 2, done
    assert done.output == "", done
    assert "Traceback" not in done.errors, done
    assert "serve --help" in done.errors, done
    message = done.errors.partition("Error: ")[2]
    for word in words:
        assert word in message, done


class TestBadSettings:
    @pytest.mark.parametrize(
        ("flag", "value", "words"),
        [
            ("--port", "65536", ["65536", "0<=x<=65535"]),
            ("--port", "-1", ["-1", "0<=x<=65535"]),
            ("--port", "http", ["'http'", "not a valid integer"]),
            ("--node-id", "two words", ["'two words'", "1 to 64 letters"]),
            ("--node-id", "", ["1 to 64 letters"]),
            ("--node-id", "n" * 65, ["1 to 64 letters"]),
            ("--cluster", "n1", ["'n1'", "id=host:port[@peerport]"]),
            ("--cluster", "", ["''", "id=host:port[@peerport]"]),
            ("--cluster", "n1=a:1,n1=b:1", ["duplicate node ID n1"]),
            ("--join", "nowhere", ["'nowhere' is not an address"]),
            ("--peer-port", "70000", ["0<=x<=65535"]),
            ("--on-follower", "ignore", ["'forward', 'redirect'"]),
            ("--maxclients", "0", ["0", "1<=x<=1000000"]),
            ("--timeout", "-1", ["-1", "x>=0"]),
            ("--snapshot-entries", "-1", ["x>=0"]),
            ("--snapshot-entries", "many", ["'many'"]),
            ("--log-level", "loud", ["'loud'", "'debug', 'info', 'warning', 'error'"]),
            ("--log-format", "xml", ["'xml'", "'text', 'json'"]),
            ("--config", "nowhere.toml", ["nowhere.toml", "No such file"]),
        ],
    )
    def test_invalid_flag_is_usage_error(
        self, tmp_path: Path, flag: str, value: str, words: list[str]
    ) -> None:
        assert_usage_error(run(*SERVE, flag, value, cwd=tmp_path), f"'{flag}'", *words)
        assert list(tmp_path.iterdir()) == [], "nothing was made"

    def test_conflicting_flags_are_usage_error(self, tmp_path: Path) -> None:
        cluster = "--cluster=n1=127.0.0.1:7001,n2=127.0.0.1:7002"
        for flags, words in [
            ((cluster, "--join=127.0.0.1:7001"), ["--cluster", "--join", "only one"]),
            ((cluster, "--node-id=n3"), ["--node-id n3", "which lists n1, n2"]),
            ((cluster, "--port=7002"), ["--port 7002", "n1 is 127.0.0.1:7001@17001"]),
        ]:
            assert_usage_error(run(*SERVE, *flags, cwd=tmp_path), *words)
        assert list(tmp_path.iterdir()) == [], "nothing was made"

    def test_unknown_flag_or_extra_argument_is_usage_error(self, tmp_path: Path) -> None:
        assert_usage_error(run(*SERVE, "--prot", "1", cwd=tmp_path), "--prot")
        assert_usage_error(run(*SERVE, "7379", cwd=tmp_path), "7379")

    @pytest.mark.parametrize(
        ("name", "value", "words"),
        [
            ("RESPLOCK_PORT", "redis", ["'--port' (RESPLOCK_PORT): 'redis'"]),
            ("RESPLOCK_MAXCLIENTS", "1e6", ["--maxclients", "'1e6'"]),
            ("RESPLOCK_PROTECTED_MODE", "maybe", ["--protected-mode", "'maybe'"]),
            ("RESPLOCK_LOG_LEVEL", "INFORMATIVE", ["--log-level", "'INFORMATIVE'"]),
            ("RESPLOCK_NODE_ID", "a/b", ["--node-id", "'a/b'"]),
            (
                "RESPLOCK_CLUSTER",
                "n2=127.0.0.1:1",
                ["--node-id n1", "--cluster is from RESPLOCK_CLUSTER"],
            ),
            ("RESPLOCK_CONFIG", "nowhere.toml", ["--config", "nowhere.toml"]),
        ],
    )
    def test_invalid_environment_variable_is_usage_error(
        self, tmp_path: Path, name: str, value: str, words: list[str]
    ) -> None:
        assert_usage_error(run(*SERVE, cwd=tmp_path, settings={name: value}), *words)

    @pytest.mark.parametrize(
        ("text", "words"),
        [
            ("prot = 1", ["'--config': settings.toml, line 1", "unknown setting: prot", "port"]),
            ("[server]\nport = 1", ["unknown setting: server"]),
            ("config = 'other.toml'", ["unknown setting: config"]),
            ("port = = 1", ["not valid TOML", "line 1"]),
            ("port = 1\nport = 2", ["not valid TOML", "Cannot overwrite a value"]),
            ("\nport = 'abc'", ["'--port' (settings.toml, line 2): 'abc'"]),
            ("port = 1.5", ["settings.toml, line 1: port must be"]),
            ("port = true", ["--port"]),
            ("protected-mode = 3", ["--protected-mode"]),
            ("maxclients = 0", ["--maxclients", "1<=x<=1000000"]),
            ("node-id = 'a b'", ["--node-id", "'a b'"]),
            (
                "cluster = 'n1=127.0.0.1:1'\nport = 2",
                ["--port 2", "127.0.0.1:1", "--port is from settings.toml, line 2"],
            ),
        ],
    )
    def test_invalid_file_is_usage_error(self, tmp_path: Path, text: str, words: list[str]) -> None:
        (tmp_path / "settings.toml").write_text(text)
        assert_usage_error(run(*SERVE, "--config", "settings.toml", cwd=tmp_path), *words)

    def test_binary_file_or_directory_as_config_is_usage_error(self, tmp_path: Path) -> None:
        (tmp_path / "settings.toml").write_bytes(b"\xff\xfe\x00")
        assert_usage_error(run(*SERVE, "--config", "settings.toml", cwd=tmp_path), "must be UTF-8")
        assert_usage_error(run(*SERVE, "--config", ".", cwd=tmp_path), "Is a directory")
