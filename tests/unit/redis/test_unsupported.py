"""Unsupported Redis commands are rejected with a reason and a pointer to the docs."""

import pytest

from resplock.errors import CommandError
from resplock.redis.unsupported import REFERENCE_PATH, UNSUPPORTED_GROUPS, WHY, script_rejection
from resplock.resp.commands import COMMANDS, find
from tests import ROOT
from tests.unit.resp.real_redis import RealRedis

GROUPS = {
    *("list", "hash", "set", "sorted-set", "stream", "bitmap", "hyperloglog", "geo"),
    *("string", "generic", "pubsub", "scripting"),
}
"""The Redis command groups in which every command is implemented or explicitly rejected."""


def is_implemented(name: str) -> bool:
    command = COMMANDS.get(name.split()[0].encode())
    return command is not None and (" " not in name or name.split()[1].encode() in command.children)


NO_STREAMS = "(resplock has no streams, see docs/reference.md)"
ONE_SHARD = (
    "(resplock has a single shard, whose membership is managed with RAFT.ADD and RAFT.REMOVE, see "
    "docs/reference.md)"
)


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("XADD k v", f"unknown command 'XADD', with args beginning with: 'k' 'v' {NO_STREAMS}"),
        ("xadd", f"unknown command 'xadd', with args beginning with: {NO_STREAMS}"),
        ("Cluster Meet ::1 1", f"unknown subcommand 'Meet'. Try CLUSTER HELP. {ONE_SHARD}"),
        ("CLUSTER NONSENSE", "unknown subcommand 'NONSENSE'. Try CLUSTER HELP."),
        ("NONSENSE a", "unknown command 'NONSENSE', with args beginning with: 'a' "),
        ("CLUSTER\\x20MEET", "unknown command 'CLUSTER MEET', with args beginning with: "),
    ],
)
def test_unsupported_command_error_includes_reason(call: str, error: str) -> None:
    with pytest.raises(CommandError) as caught:
        find([word.replace("\\x20", " ").encode() for word in call.split()])
    assert (caught.value.code, caught.value.text) == ("ERR", error)


def test_unsupported_command_error_starts_with_redis_text(real_redis: RealRedis) -> None:
    """Redisson, Lettuce, ioredis and Jedis match this text to detect a missing command."""
    for name in WHY:
        words = [*name.split(), b"a", b"b"]
        with pytest.raises(CommandError) as caught:
            find(words)
        last = len(name.split()) - 1
        words[last] += b"?"  # make the name unknown to Redis too
        theirs = str(real_redis.ask(*words)).replace("?'", "'", 1)
        assert f"ERR {caught.value.text}".startswith(theirs)


def test_script_rejection_texts_are_unchanged_from_0_1_0() -> None:
    """The text is a result of `apply`, so it must be the same on every node."""
    before = script_rejection(b"lpush", as_in_0_1=True)
    assert before == "resplock has no lists: no LPUSH, see docs/reference.md"
    assert script_rejection(b"WAITAOF") == (
        "resplock replicates through Raft, see RAFT.ADD and RAFT.TRANSFER: no WAITAOF, see "
        "docs/reference.md"
    )
    assert script_rejection(b"NONSENSE") is script_rejection(b"MODULE LOAD") is None


def test_no_unsupported_command_is_implemented() -> None:
    names = [name for kind in UNSUPPORTED_GROUPS for name in kind.names]
    assert len(set(names)) == len(names) == len(WHY)
    assert [name for name in names if is_implemented(name)] == []
    assert {name.split()[0] for name in names if " " in name} <= {
        top.decode() for top, command in COMMANDS.items() if command.subcommands
    }


def test_every_redis_data_command_is_implemented_or_has_a_rejection(
    real_redis: RealRedis,
) -> None:
    documented = real_redis.ask("COMMAND", "DOCS", protocol=3)
    theirs = {
        name.decode().upper()
        for name, docs in documented.items()
        if docs[b"group"].decode() in GROUPS
    }
    assert {
        name for name in theirs if not is_implemented(name) and name.encode() not in WHY
    } == set()


def test_reference_lists_every_unsupported_command() -> None:
    page = (ROOT / REFERENCE_PATH).read_text()
    section = page.partition("\n## Unsupported Redis commands\n")[2]
    assert all(name.decode() in section for name in WHY)
