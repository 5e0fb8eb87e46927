from pathlib import Path
from typing import Any

import pytest

from bench.systems.cluster import Status, agreed_leader, converged_leader, status_of
from bench.systems.redisraft import RedisRaftCluster
from bench.systems.servers import BenchError, Resplock, free_port


class TestLeader:
    def test_status_is_parsed_from_reply(self) -> None:
        reply: dict[str, Any] = {
            "id": b"n2",
            "role": b"follower",
            "term": 4,
            "leader_id": b"n1",
            "last_log_index": 9,
            "last_applied": 8,
            "peers": [],
        }
        assert status_of(reply) == Status("n2", "follower", 4, "n1", 9, 8)
        assert status_of({**reply, "leader_id": None}).leader_id is None

    LEADER = Status("n1", "leader", 4, "n1", 9, 9)
    FOLLOWER = Status("n2", "follower", 4, "n1", 9, 9)

    def test_leader_is_found_when_all_nodes_agree(self) -> None:
        assert agreed_leader([self.LEADER, self.FOLLOWER]) == "n1"
        assert converged_leader([self.LEADER, self.FOLLOWER]) == "n1"

    @pytest.mark.parametrize(
        "other",
        [
            None,
            Status("n2", "follower", 5, "n1", 9, 9),
            Status("n2", "follower", 4, None, 9, 9),
            Status("n2", "leader", 5, "n2", 9, 9),
        ],
    )
    def test_no_leader_if_nodes_disagree(self, other: Status | None) -> None:
        assert agreed_leader([self.LEADER, other]) is None

    def test_no_leader_if_all_nodes_are_followers(self) -> None:
        assert agreed_leader([self.FOLLOWER, self.FOLLOWER._replace(id="n3")]) is None

    @pytest.mark.parametrize("lag", [{"last_log_index": 8}, {"last_applied": 8}])
    def test_lagging_node_agrees_but_has_not_converged(self, lag: dict[str, int]) -> None:
        behind = self.FOLLOWER._replace(**lag)
        assert agreed_leader([self.LEADER, behind]) == "n1"
        assert converged_leader([self.LEADER, behind]) is None


def test_free_port_never_repeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.systems.servers.PORTS", range(20_000, 20_040))
    ports = [free_port() for _ in range(14)]  # client and peer ports of seven nodes
    assert len(set(ports)) == 14


def test_cluster_that_fails_to_start_deletes_only_its_own_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes after the first have no data directory yet."""
    monkeypatch.chdir(tmp_path)
    kept, missing = tmp_path / "kept", tmp_path / "missing"
    kept.touch()
    with pytest.raises(FileNotFoundError), RedisRaftCluster(tmp_path, 3, missing, missing):
        pass
    assert list(tmp_path.iterdir()) == [kept]


def test_server_that_exits_is_reported_with_its_output(tmp_path: Path) -> None:
    server = Resplock(tmp_path, options=["--no-such-flag"])
    with pytest.raises(BenchError, match=r"(?s)exited with status 2.*--no-such-flag"), server:
        pass
