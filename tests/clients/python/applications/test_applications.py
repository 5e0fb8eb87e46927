"""Ordinary applications leak no threads, tasks, descriptors or connections, however they manage clients."""

import sys

import pytest

from tests import ROOT
from tests.framework.process import ServerProcess, run

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize(
    "scenario",
    [
        "client_per_request_with_shared_pool",
        "closed_client_per_request",
        "dropped_client_per_request",
        pytest.param(
            "dropped_pool_per_request", marks=pytest.mark.slow
        ),  # waits for the idle limit
        "closed_client_per_event_loop",
        "dropped_asyncio_client_per_request",
        "without_unix_functions",
        "timeout_error_of_signal_handler_propagates",
        "interrupts_do_not_crash_or_mix_up_replies",
    ],
)
def test_scenario(server: ServerProcess, scenario: str) -> None:
    program = (
        sys.executable,
        "-Walways::ResourceWarning",
        "-m",
        "tests.clients.python.applications.application_scenarios",
    )
    result = run(*program, scenario, str(server.port), cwd=ROOT)
    assert (result.status, result.errors) == (0, ""), result.errors


RELEASE_AT_EXIT = """
import sys, redis, resplock

class Job:
    def __del__(self):
        self.lock.release()

client = redis.Redis(port=int(sys.argv[1]))
job = Job()
job.lock = resplock.Lock(client, sys.argv[2], 600)
assert job.lock.acquire()
client.close()
"""


def test_release_in_finalizer_does_not_block_exit(server: ServerProcess, name: str) -> None:
    result = run(sys.executable, "-c", RELEASE_AT_EXIT, str(server.port), name)
    assert result.status == 0, result.errors
    assert "at interpreter shutdown" in result.errors


ACQUIRE_AT_EXIT = """
import sys, redis, resplock

class Buffer:
    def __del__(self):
        with self.lock:
            print("flushed")

buffer = Buffer()
buffer.lock = resplock.Lock(redis.Redis(port=int(sys.argv[1])), sys.argv[2], 600)
with buffer.lock:
    pass
"""


def test_finalizer_can_use_open_connection_at_exit(server: ServerProcess, name: str) -> None:
    result = run(sys.executable, "-c", ACQUIRE_AT_EXIT, str(server.port), name)
    assert (result.status, result.output) == (0, "flushed\n"), result.errors


THREADS_END_DURING_EXIT = """
import atexit, sys, threading

@atexit.register  # before any other, so that it runs last
def join_io_threads():
    for each in threading.enumerate():
        if each.name == "resplock-io":
            each.join()
    print("joined")

import redis, resplock

client = redis.Redis(port=int(sys.argv[1]))
with resplock.Lock(client, sys.argv[2], 1.5) as lock:
    assert not lock.lost.wait(0.8)  # an I/O thread sends the renewal
"""


@pytest.mark.slow  # a thread waits for the next health check
def test_io_thread_closes_its_sockets_during_exit(server: ServerProcess, name: str) -> None:
    """Python 3.14 hangs if it stops a daemon thread that is printing a ResourceWarning."""
    program = (sys.executable, "-Walways::ResourceWarning", "-c", THREADS_END_DURING_EXIT)
    result = run(*program, str(server.port), name)
    assert (result.status, result.output, result.errors) == (0, "joined\n", "")
