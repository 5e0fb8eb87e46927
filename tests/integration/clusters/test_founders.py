"""A new cluster serves only at the feature level that all its founders support."""

from msgspec.structs import replace

from resplock import levels
from resplock.cluster.addresses import parse_cluster
from resplock.server.disk.datadir import DataDirectory
from resplock.server.membership.bootstrap import write_cluster
from resplock.server.membership.formation import listed_member, new_cluster
from tests.framework.releases import LEVELS, PREVIOUS, check_out


def level_of_first_grant(cluster):
    assert cluster["n1"].call_when_available("SET", "k", "me", "NX") == "OK"
    return cluster.leader().status()["feature_level"]


def test_cluster_serves_at_newest_level_although_founder_died_while_forming(make_cluster):
    cluster = make_cluster(3, "--upgrade-after=-1")
    founders = []
    for node, listed in zip(cluster, parse_cluster(cluster.list), strict=True):
        directory = DataDirectory.open(node.data_dir, node.id)
        directory.close()
        founders.append(replace(listed_member(listed), uuid=directory.uuid))
    for me in founders[:2]:
        write_cluster(cluster[me.id].data_dir, new_cluster(tuple(founders), me))
    cluster.start_nodes(cluster["n1"], cluster["n2"])
    assert level_of_first_grant(cluster) == levels.NEWEST


def test_founders_of_two_releases_form_one_cluster_at_older_level(make_cluster, tmp_path):
    cluster = make_cluster(3, secret="")
    older = cluster["n3"]
    older.settings = {"PYTHONPATH": str(check_out(PREVIOUS, tmp_path, "resplock"))}
    cluster.start().move_leadership("n1")
    assert level_of_first_grant(cluster) == LEVELS[PREVIOUS]
    [cluster_id] = {each["cluster_id"] for each in cluster.statuses().values()}
    assert cluster_id.endswith("-level21-clock"), "0.12.0 knows no compact tokens"
    assert cluster["n1"].call("LOCK.ACQUIRE", "a", "me")[b"version"] > 10**15
    assert "--initial-token clock" in cluster["n1"].status()["token_warning"]
