"""The controls of `outage_watch`: it fails if a procedure loses the quorum or a lock."""

import pytest
import redis

from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.outage_watch import no_outage, watch_for_outage


def test_second_holder_is_detected(make_server: MakeServer) -> None:
    servers = iter([make_server().start(), make_server().start()])
    with (
        pytest.raises(AssertionError, match="got the holder's lock"),
        watch_for_outage(lambda: [redis.Redis("127.0.0.1", next(servers).port)]),
    ):
        pass


def test_lost_lock_is_detected(make_server: MakeServer) -> None:
    server = make_server().start()
    with pytest.raises(AssertionError, match="lost its lock"), no_outage([server]):
        assert server.call("SET", "watch/held", "another owner") == "OK"


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_restart_with_two_voters_is_detected(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2).start()

    def stop_one() -> None:
        with no_outage(cluster) as contender:
            assert cluster["n1"].terminate() == 0
            contender.wait_for_grant()

    with pytest.raises(AssertionError, match="outage"):
        stop_one()
