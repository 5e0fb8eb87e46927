"""redis-benchmark, which exits at the first error or unparsable reply."""

import csv

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.process import ProcessResult, ServerProcess, run
from tests.framework.tools import find_tool

RESP = [pytest.param([], id="resp2"), pytest.param(["-3"], id="resp3")]


def acquire(prefix: str) -> tuple[str, ...]:
    """A command for redis-benchmark, with random keys."""
    return ("LOCK.ACQUIRE", f"{prefix}:__rand_int__", "me", "TTL", "30000")


def benchmark(server: ServerProcess, *words: str) -> ProcessResult:
    """Run redis-benchmark, and check that it succeeds without warnings."""
    program = find_tool("redis-benchmark")
    done = run(program, "-p", str(server.port), "--csv", *words)
    assert done.status == 0, done
    assert "rror" not in done.output + done.errors, done
    assert "WARNING" not in done.output + done.errors, done
    return done


def names_of_tests(done: ProcessResult) -> list[str]:
    """Return the names of the benchmarks that ran, and check that each rate is positive."""
    rows = list(csv.DictReader(done.output.splitlines()))
    assert all(float(row["rps"]) > 0 for row in rows), done
    return [row["test"] for row in rows]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", RESP)
@pytest.mark.parametrize("pipeline", [[], ["-P", "16"]], ids=["one by one", "pipelined"])
def test_benchmark_acquires_random_locks(
    server: ServerProcess, protocol: list[str], pipeline: list[str]
) -> None:
    """Each run has its own key prefix, because two runs may draw the same random numbers."""
    take = acquire("lk" + "".join(protocol + pipeline))
    before = server.call("LOCK.STATS")
    done = benchmark(server, *protocol, *pipeline, "-n", "20000", "-r", "100000", *take)
    assert names_of_tests(done) == [" ".join(take)]
    after = server.call("LOCK.STATS")
    change = {name: after[name] - before[name] for name in after}
    assert 0 < change[b"acquisitions"] <= 20_000
    assert change[b"active_locks"] == change[b"acquisitions"] - change[b"expired"]
    assert change[b"refusals"] == change[b"releases"] == 0


@pytest.mark.parametrize("protocol", RESP)
def test_ping_benchmarks_run(server: ServerProcess, protocol: list[str]) -> None:
    done = benchmark(server, *protocol, "-n", "5000", "-t", "ping")
    assert names_of_tests(done) == ["PING_INLINE", "PING_MBULK"]


def test_string_benchmarks_run(server: ServerProcess) -> None:
    done = benchmark(server, "-n", "1000", "-P", "4", "-t", "set,get,incr,mset")
    assert names_of_tests(done) == ["SET", "GET", "INCR", "MSET (10 keys)"]


def test_all_default_tests_run_repeatedly_on_a_long_list(server: ServerProcess) -> None:
    """Use fewer requests than the default, on a list as long as a default run leaves it."""
    for _ in range(100):
        server.call("RPUSH", "mylist", *["xxx"] * 1000)
    for runs in (1, 2):
        names = names_of_tests(benchmark(server, "-n", "200", "-c", "10", *_without_streams()))
        assert {"LPUSH", "RPOP", "SADD", "HSET", "SPOP", "MSET (10 keys)"} <= set(names)
        assert "LRANGE_600 (first 600 elements)" in names
        assert server.call("LLEN", "mylist") == 100_000 + 200 * runs


def _without_streams() -> tuple[str, ...]:
    """Return no options for version 7.0, and the documented test selection for other versions."""
    if " 7.0." in run(find_tool("redis-benchmark"), "--version").output:
        return ()
    return "-t", "ping,set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin,lrange,mset"


def test_contended_acquires_get_no_error_replies(server: ServerProcess) -> None:
    take = ("LOCK.ACQUIRE", "few:__rand_int__", "__rand_int__", "TTL", "5")
    benchmark(server, "-n", "5000", "-r", "10", *take)
    assert server.call("LOCK.STATS")[b"refusals"] > 0


def test_benchmark_uses_password_and_database(make_server: MakeServer) -> None:
    server = make_server("--requirepass", "open sesame").start()
    benchmark(server, "-a", "open sesame", "--dbnum", "7", "-n", "500", *acquire("lk"))
    with server.wire(protocol=3, password="open sesame") as wire:
        assert wire.call("DBSIZE") == 0
        wire.call("SELECT", 7)
        assert wire.call("DBSIZE") == 1
