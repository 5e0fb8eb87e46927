"""With default settings, the fencing tokens of a single node never repeat."""

import shutil
import time

import pytest

from tests.framework.process import COMMAND, run


def acquire(server, name):
    return server.call("LOCK.ACQUIRE", name, "me", "TTL", 600_000)[b"version"]


def test_tokens_increase_after_directory_is_emptied(make_server):
    started_us = time.time_ns() // 10**6 * 1000
    server = make_server().start()
    first = acquire(server, "a")
    assert started_us < first < time.time_ns() // 1000
    server.terminate()
    shutil.rmtree(server.data_dir)
    assert acquire(server.start(), "a") > first


@pytest.mark.parametrize("is_restored", [False, True])
def test_tokens_increase_after_start_on_old_copy(make_server, tmp_path, is_restored):
    server = make_server()
    if is_restored:
        done = run(*COMMAND, "restore", "--empty", f"--data-dir={server.data_dir}", "--node-id=n1")
        assert done.status == 0, done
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
