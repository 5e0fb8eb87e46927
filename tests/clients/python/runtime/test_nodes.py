"""Where commands go: the client's own node, the leader that -MOVED names, or the next of several."""

from typing import Any

import pytest
import redis
import redis.asyncio
from redis.exceptions import ConnectionError, MovedError

import resplock
from resplock.client.protocol.retries import (
    AdvisedBackoff,
    ErrorKind,
    RetryBackoff,
    Unsent,
    classify,
)
from resplock.client.runtime.nodes import Endpoint, Node
from resplock.client.runtime.resp import encode_command
from tests.clients.python.endpoints import UNUSED_POOL, fail_over
from tests.clients.python.fakes import (
    DISCONNECTED,
    IN_DOUBT,
    NO_LEADER,
    NOT_HELD,
    NoJitter,
    error_reply,
    held,
)

MOVED = MovedError("1234 10.0.0.2:7380")


class TestNodeChoice:
    def test_moved_is_followed_until_its_target_fails(self) -> None:
        endpoints = [Endpoint(UNUSED_POOL), Endpoint(UNUSED_POOL)]
        assert fail_over(endpoints, MOVED).address == ("10.0.0.2", 7380)
        assert [fail_over(endpoints).address for _ in range(2)] == [None, None]

    def test_client_list_rotates_on_failure(self) -> None:
        endpoints = [Endpoint(UNUSED_POOL) for _ in range(3)]
        assert [endpoints.index(fail_over(endpoints).endpoint) for _ in range(4)] == [1, 2, 0, 1]

    def test_hung_sentinel_is_tried_again_only_after_the_others(self) -> None:
        old, hung, other = nodes = [("127.0.0.1", port) for port in (1, 2, 3)]
        sentinel = redis.Sentinel(nodes)  # never connects
        pool = sentinel.master_for("resplock").connection_pool
        pool.proxy.master_address, endpoints = old, [Endpoint(pool)]
        assert [fail_over(endpoints).address for _ in range(2)] == [hung, other]
        assert fail_over(endpoints, MovedError("0 127.0.0.1:2")).address == hung
        assert [fail_over(endpoints).address for _ in range(3)] == [other, None, hung]

    def test_failures_of_several_connections_skip_no_node(self) -> None:
        endpoints = [Endpoint(UNUSED_POOL) for _ in range(3)]
        for node in [Node(endpoints) for _ in range(5)]:
            node.endpoint.failed(node, DISCONNECTED)
        assert Node(endpoints).endpoint is endpoints[1]

    @pytest.mark.parametrize(
        ("lock", "module"), [(resplock.Lock, redis.asyncio), (resplock.AsyncLock, redis)]
    )
    def test_sync_and_asyncio_mismatch_raises_type_error(self, lock: Any, module: Any) -> None:
        with pytest.raises(TypeError, match="asyncio: use it with"):
            lock(module.Redis(), "a")


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
def test_arguments_use_encoding_of_client(encoding: str) -> None:
    connection = redis.Connection(encoding=encoding)
    words = ("LOCK.RELEASE", "café", b"me", "VERSION", 7)
    assert encode_command(words, connection) == b"".join(connection.pack_command(*words))


def test_none_argument_raises_data_error() -> None:
    with pytest.raises(redis.DataError, match=r"Invalid input|must be str"):
        encode_command(("LOCK.RELEASE", None, b"me"), redis.Connection())


class TestErrorKinds:
    @pytest.mark.parametrize(
        ("error", "kind"),
        [
            (DISCONNECTED, ErrorKind.IN_DOUBT),
            (IN_DOUBT, ErrorKind.IN_DOUBT),
            (TimeoutError(), ErrorKind.IN_DOUBT),
            (redis.TimeoutError(), ErrorKind.IN_DOUBT),
            (Unsent(DISCONNECTED), ErrorKind.NOT_EXECUTED),
            (NO_LEADER, ErrorKind.NOT_EXECUTED),
            (MOVED, ErrorKind.NOT_EXECUTED),
            (redis.BusyLoadingError("starting"), ErrorKind.NOT_EXECUTED),
            (error_reply("BUSY too many proposals; nothing was done"), ErrorKind.NOT_EXECUTED),
            (NOT_HELD, ErrorKind.HOLD_GONE),
            (error_reply("STALE the lock is held with version 3"), ErrorKind.HOLD_GONE),
            (error_reply("QUEUEFULL the queue is full"), ErrorKind.QUEUE_FULL),
            (error_reply("UNBLOCKED by an operator"), ErrorKind.UNBLOCKED),
            (error_reply("DEADLOCK a waits for b"), ErrorKind.DEADLOCK),
            (error_reply("ERR unknown command"), ErrorKind.FINAL),
            (redis.AuthenticationError("wrong"), ErrorKind.FINAL),
            (Unsent(redis.AuthenticationError("wrong")), ErrorKind.FINAL),
        ],
    )
    def test_error_is_classified_by_its_effect(self, error: Exception, kind: ErrorKind) -> None:
        assert classify(error) is kind

    def test_every_server_error_code_is_classified(self) -> None:
        """An unclassified error code would be raised immediately, even if the command could be retried."""
        from resplock.resp.error_codes import ERROR_CODES

        retried = {"INDOUBT", "CLUSTERDOWN", "BUSY", "LOADING", "MOVED", "NOQUORUM"}
        about_the_hold = {"NOTHELD", "NOTOWNER", "STALE"}
        about_the_wait = {"QUEUEFULL", "DEADLOCK", "UNBLOCKED"}
        for code in ERROR_CODES:
            is_final = classify(error_reply(f"{code} text")) is ErrorKind.FINAL
            assert is_final == (code not in retried | about_the_hold | about_the_wait), code


class TestBackoff:
    def test_retries_stop_at_retry_timeout(self) -> None:
        backoff = RetryBackoff(NoJitter(), retry_timeout_s=1.0)
        assert backoff.next_s(100.0) == 0.02
        assert backoff.next_s(100.5) == 0.04
        assert backoff.next_s(100.95) == float("inf"), "the pause would end after it"

    def test_reset_restarts_delay_and_retry_timeout(self) -> None:
        backoff = RetryBackoff(NoJitter(), retry_timeout_s=1.0)
        backoff.next_s(100.0)
        backoff.reset()
        assert backoff.next_s(200.0) == 0.02

    def test_jitter_shortens_and_lengthens_delay(self) -> None:
        class Chance(NoJitter):
            values = iter([0.0, 1.0, 0.5])

            def random(self) -> float:
                return next(self.values)

        backoff = AdvisedBackoff(Chance())
        refused = held(backoff_jitter=0.2, retry_after_ms=100, backoff_initial_ms=100)
        refused["backoff_multiplier"] = 1.0
        assert [round(backoff.next_s(refused), 3) for _ in range(3)] == [0.08, 0.12, 0.1]


def test_unsent_error_shows_its_cause() -> None:
    assert str(Unsent(ConnectionError("refused"))) == "refused"
