"""Command lookup by name, and the errors for unknown commands."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock.errors import CommandError
from resplock.resp.commands import COMMANDS, find, find_by_full_name
from resplock.resp.replies import encode_error
from tests.unit.resp.real_redis import RealRedis


def error_of(*words: bytes) -> str:
    with pytest.raises(CommandError) as caught:
        find(list(words))
    return f"{caught.value.code} {caught.value.text}"


def test_command_lookup_is_case_insensitive() -> None:
    for name, top in COMMANDS.items():
        for command in top.walk():
            if command.subcommands and not command.bare:
                continue
            words = [word.encode() for word in command.words]
            assert words[0] == name
            for spelled in (words, [w.lower() for w in words], [w.title() for w in words]):
                assert find([*spelled, b"more"][: 2 if len(words) == 2 else 1]) is command


def test_container_command_is_found_with_or_without_subcommand() -> None:
    assert find([b"COMMAND"]).name == "COMMAND"
    assert find([b"command", b"Count"]).name == "COMMAND COUNT"


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ([b"NOPE"], "ERR unknown command 'NOPE', with args beginning with: "),
        (
            ["été".encode(), "où".encode()],
            "ERR unknown command 'été', with args beginning with: 'où' ",
        ),
        (
            [b"no\0pe", b"a\0b", b"c"],
            "ERR unknown command 'no', with args beginning with: 'a' 'c' ",
        ),
        ([b""], "ERR unknown command '', with args beginning with: "),
        ([b"CLIENT"], "ERR wrong number of arguments for 'client' command"),
        ([b"CONFIG"], "ERR wrong number of arguments for 'config' command"),
        ([b"client", b"nope", b"x"], "ERR unknown subcommand 'nope'. Try CLIENT HELP."),
        ([b"COMMAND", b"nope"], "ERR unknown subcommand 'nope'. Try COMMAND HELP."),
        ([b"CLIENT|ID"], "ERR unknown command 'CLIENT|ID', with args beginning with: "),
    ],
)
def test_unknown_command_gives_expected_error(words: list[bytes], error: str) -> None:
    assert error_of(*words) == error


@pytest.mark.parametrize(
    "words",
    [
        ["NOPE"],
        ["été", "où", "\x1b[1m", "a'b\\"],
        ["é" * 100, "x" + "é" * 100, "\t", "a\r\nb"],
        ["é\0t", "o\0ù", "x"],
        ["nope", "a", "b c"],
        ["n" * 200, "x" * 200, "y" * 200],
        ["nope", *(["word"] * 100)],
        ["nope", "x" * 125, "yy", "z"],
        ["nope", "x" * 124, "yy", "z"],
        ["CLIENT"],
        ["client", "nope"],
        ["client", "n" * 200],
        ["config", "nope", "x"],
        ["command", "nope"],
    ],
)
def test_unknown_command_errors_match_real_redis(real_redis: RealRedis, words: list[str]) -> None:
    raw = [word.encode() for word in words]
    with pytest.raises(CommandError) as caught:
        find(raw)
    assert encode_error(caught.value) == real_redis.answer(*raw)


@given(st.lists(st.binary(max_size=300), min_size=1, max_size=20))
def test_unknown_command_error_is_one_bounded_line(words: list[bytes]) -> None:
    words[0] = b"no such command" + words[0]
    error = encode_error(CommandError(error_of(*words)))
    assert len(error) < 400
    assert error.endswith(b"\r\n")
    assert not set(error[:-2]) & set(b"\r\n\0")


def test_find_by_full_name_accepts_names_from_command_list() -> None:
    for top in COMMANDS.values():
        for command in top.walk():
            assert find_by_full_name(command.full_name.encode()) is command
    for name in (b"nope", b"client|nope", b"ping|pong", b"", b"|", b"client|"):
        assert find_by_full_name(name) is None
