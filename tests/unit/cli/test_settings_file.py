"""The configuration file: accepted encodings and syntax, and the errors for invalid files."""

from pathlib import Path
from typing import Any

import click
import pytest

from resplock.cli.serve import serve
from resplock.cli.settings_file import SettingsFile, read_file
from resplock.errors import ConfigError

pytestmark = pytest.mark.standard


KNOWN = ("port", "host", "log_level", "data_dir", "cluster", "requirepass", "protected_mode")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "s.toml"


def read(path: Path, text: str | bytes) -> SettingsFile:
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return read_file(path, KNOWN)


class TestRead:
    @pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
    @pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
    def test_utf8_is_read_with_any_line_ending(self, path: Path, encoding: str, end: str) -> None:
        text = end.join(("# Café", "port = 7380", 'log-level = "info"', ""))
        file = read(path, text.encode(encoding))
        assert file.values == {"port": "7380", "log_level": "info"}
        assert file.location("log_level") == f"{path}, line 3"

    def test_names_ignore_case_and_hyphens(self, path: Path) -> None:
        text = "Port = 1\nlog_level = 'info'\n\"data-dir\" = 'x'\nPROTECTED-MODE = false\n"
        assert read(path, text).values == {
            "port": "1",
            "log_level": "info",
            "data_dir": "x",
            "protected_mode": "False",
        }
        assert read(path, text).lines == {
            "port": 1,
            "log_level": 2,
            "data_dir": 3,
            "protected_mode": 4,
        }

    def test_cluster_may_be_a_list(self, path: Path) -> None:
        file = read(path, 'cluster = [\n  "n1=a:1",\n  "n2=b:1",\n]')
        assert file.values == {"cluster": "n1=a:1,n2=b:1"}


class TestErrors:
    @pytest.mark.parametrize(
        ("text", "line", "words"),
        [
            ("port = 1\nhost = “a”", 2, "Replace “ with a straight quote"),
            ("port = 1\nhost =\u00a0'a'", 2, "Remove the invisible character NO-BREAK SPACE"),
            ("\u200bport = 1", 1, "Remove the invisible character ZERO WIDTH SPACE"),
            ("port 7380\n", 1, "Expected name = value"),
            ("host = a\n", 1, 'Put the value in quotes: host = "..."'),
            ("host = 127.0.0.1", 1, 'Put the value in quotes: host = "..."'),
            ("\nprotected-mode = True", 2, "Write true in lower case"),
            ('requirepass = "a\\p"', 1, "Use single quotes for a value with backslashes"),
            ("port = 1\nport = 2", 2, "Cannot overwrite a value"),
            ('port = 1\nhost = "a\n\n', 2, "Illegal character"),
            ("port = 1\ndata-dir = 'a'\ndata_dir = 'b'", 3, "data_dir is already set on line 2"),
            ("port = 1\nprot = 1", 2, "unknown setting: prot. Did you mean 'port'?"),
            ("bind = 'a'", 1, "unknown setting: bind. Did you mean 'host'?"),
            ("\n[server]\nport = 1", 2, "not in a table like [server]"),
            ("port = 1.5", 1, "port must be a string, an integer, true or false"),
            ("host = ['a']", 1, "host must be a string, an integer, true or false"),
            ("cluster = [1]", 1, "cluster must be a string, or a list such as"),
        ],
    )
    def test_error_names_line_and_cause(self, path: Path, text: str, line: int, words: str) -> None:
        with pytest.raises(ConfigError) as caught:
            read(path, text)
        assert str(caught.value).startswith(f"{path}, line {line}: ")
        assert words in str(caught.value)

    @pytest.mark.parametrize("line", ["requirepass = secret", "requirepass = “secret”"])
    def test_error_does_not_reveal_password(self, path: Path, line: str) -> None:
        with pytest.raises(ConfigError) as caught:
            read(path, line)
        assert "secret" not in str(caught.value)

    @pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
    def test_invalid_utf8_is_rejected_with_line(self, path: Path, mark: bytes) -> None:
        with pytest.raises(ConfigError, match=r"s\.toml, line 2: the file must be UTF-8"):
            read(path, mark + "port = 1\n#é".encode("latin-1"))

    @pytest.mark.parametrize(
        "encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le"]
    )
    def test_other_unicode_encodings_are_rejected(self, path: Path, encoding: str) -> None:
        with pytest.raises(ConfigError, match=r"s\.toml, line 1: the file must be UTF-8"):
            read(path, "port = 1".encode(encoding))


class TestUnquotedText:
    def parse(self, path: Path, text: str) -> dict[str, Any]:
        path.write_text(text)
        return serve.make_context("serve", [f"--config={path}"]).params

    @pytest.mark.parametrize("key", ["requirepass", "retry-safe-prefix", "node_id", '"data-dir"'])
    @pytest.mark.parametrize(
        "value",
        [
            "12_345",
            "0x10",
            "0o17",
            "0b11",
            "1e3",
            "+5",
            "-0",
            "1.50",
            "true",
            "2024-01-02T03:04:05Z",
        ],
    )
    def test_value_changed_by_parsing_is_rejected(self, path: Path, key: str, value: str) -> None:
        with pytest.raises(click.UsageError) as caught:
            self.parse(path, f"port = 1\n{key} = {value}  # a = 1\n")
        message = caught.value.format_message()
        assert "line 2" in message
        assert "Put the value in quotes" in message
        assert value not in message.replace(str(path), "")

    @pytest.mark.parametrize("value", ["12345", "0", "-5", "1.5", "inf", "2024-01-02"])
    @pytest.mark.parametrize("end", ["", "\r\n", " # 1_0\n"])
    def test_unchanged_value_is_accepted(self, path: Path, value: str, end: str) -> None:
        assert self.parse(path, f"requirepass={value}{end}")["requirepass"] == value

    def test_numeric_settings_accept_any_integer_syntax(self, path: Path) -> None:
        found = self.parse(path, "port = 7_380\nmaxmemory = 0x1000000\ntimeout = +5\n")
        assert (found["port"], found["maxmemory"], found["timeout"]) == (7380, 1 << 24, 5)

    def test_unquoted_value_is_detected_despite_similar_lines(self, path: Path) -> None:
        decoy = "tls-ciphers = '''\nrequirepass = 10\n'''\n"
        with pytest.raises(click.UsageError, match="in quotes"):
            self.parse(path, f"{decoy}requirepass = 1_0\n")
        with pytest.raises(click.UsageError, match="line 2: tls-key-file is text"):
            self.parse(path, "tls-key-file-pass = 10\ntls-key-file = 1_0\n")
