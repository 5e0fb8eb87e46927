"""With default settings, the fencing tokens of a single node never repeat, and survive Lua."""

import shutil
import time

import pytest

from tests.framework.process import COMMAND, run

CJSON_FENCE = """
local stored, token = redis.call('GET', KEYS[1]), tonumber(ARGV[1])
if stored and token < cjson.decode(stored).token then return 0 end
redis.call('SET', KEYS[1], cjson.encode({token = token}))
return 1
"""


def acquire(server, name):
    return server.call("LOCK.ACQUIRE", name, "me", "TTL", 600_000)[b"version"]


def compact_token_now():
    return (time.time_ns() // 10**6 - 1_798_761_600_000) * 100


def restore(server, *arguments, **options):
    target = (f"--data-dir={server.data_dir}", "--node-id=n1")
    done = run(*COMMAND, "restore", *arguments, *target, **options)
    assert done.status == 0, done


def test_fence_that_uses_cjson_rejects_every_stale_write(make_server):
    server = make_server().start()
    for number in range(100):
        stale, current = acquire(server, f"{number}/first"), acquire(server, f"{number}/second")
        assert server.call("EVAL", CJSON_FENCE, 1, f"resource/{number}", current) == 1
        assert server.call("EVAL", CJSON_FENCE, 1, f"resource/{number}", stale) == 0


@pytest.mark.parametrize(
    ("setting", "variables", "is_compact"),
    [
        ("compact", {}, True),
        ("compact", {"RESPLOCK_INITIAL_TOKEN": "clock"}, False),
        ("clock", {"RESPLOCK_INITIAL_TOKEN": "compact"}, False),
        ("one", {}, False),
    ],
)
def test_restored_backup_keeps_unit_and_status_names_setting(
    make_server, tmp_path, setting, variables, is_compact
):
    old, new = make_server(f"--initial-token={setting}").start(), make_server()
    acquire(old, "a")
    backup = str(tmp_path / "backup")
    assert run(*COMMAND, "backup", backup, f"--url=redis://127.0.0.1:{old.port}").status == 0
    lost = acquire(old, "b")
    assert old.call("RAFT.STATUS")[b"token_warning"] == b""
    old.terminate()
    restore(new, backup, settings=variables)
    token = acquire(new.start(), "b")
    assert (token > lost, token < 10**14) == (True, is_compact)
    status = run(*COMMAND, "status", f"--url=redis://127.0.0.1:{new.port}")
    assert (status.status, "--initial-token clock" in status.output) == (0, not is_compact)


def test_tokens_increase_after_directory_is_emptied(make_server):
    started = compact_token_now()
    server = make_server().start()
    first = acquire(server, "a")
    assert started < first < compact_token_now() + 100
    server.terminate()
    shutil.rmtree(server.data_dir)
    assert acquire(server.start(), "a") > first


@pytest.mark.parametrize("is_restored", [False, True])
def test_tokens_increase_after_start_on_old_copy(make_server, tmp_path, is_restored):
    server = make_server()
    if is_restored:
        restore(server, "--empty", "--initial-token=compact")
    acquire(server.start(), "a")
    server.terminate()
    copy = shutil.copytree(server.data_dir, tmp_path / "copy")
    lost = acquire(server.start(), "b")
    server.terminate()
    shutil.rmtree(server.data_dir)
    copy.rename(server.data_dir)
    assert acquire(server.start(), "b") > lost


def test_restart_keeps_holder_and_its_token(make_server):
    server = make_server().start()
    token = acquire(server, "a")
    server.restart()
    assert server.call("LOCK.RENEW", "a", "me", "VERSION", token)[b"version"] == token
    assert acquire(server, "a") == token


def test_existing_cluster_keeps_small_tokens(make_server):
    server = make_server("--initial-token=one").start()
    first = acquire(server, "a")
    server.options = ()
    assert first < acquire(server.restart(), "b") < 100
