"""An upgrade from release 0.5.0, whose defaults did not depend on the size of the disk."""

from pathlib import Path

import pytest

from tests.campaigns.drills.disk import info
from tests.campaigns.drills.memory import DEADLINE_S, call
from tests.framework.fixtures import MakeCluster
from tests.framework.releases import check_out
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

DISK_BYTES = 72 << 20
LIMIT_BYTES = 6 << 20
WARNING = "the data exceeds the default maxmemory for this disk"


@pytest.mark.timeout(240)
@pytest.mark.parametrize("is_above", [False, True], ids=["below the default", "above the default"])
def test_upgrade_enforces_disk_default_only_if_data_fits(
    make_cluster: MakeCluster, tmp_path: Path, is_above: bool
) -> None:
    old = {"PYTHONPATH": str(check_out("0.5.0", tmp_path, "resplock"))}
    cluster = make_cluster(3)
    for node in cluster:
        node.settings = old
    cluster.start().wait_for_newest_level()
    n1 = cluster["n1"]
    for key in range(150 if is_above else 50):
        call(n1, "SET", key, bytes(60_000))
    old_limit = info(n1)["maxmemory_effective"]
    assert info(n1)["maxmemory_node"], "the old default is in the log"

    expected = old_limit if is_above else str(LIMIT_BYTES)
    for node in cluster:
        node.terminate()
        node.settings = {"RESPLOCK_DISK_SIZE": str(DISK_BYTES)}
    cluster.start_nodes(*cluster)
    cluster.wait_until_healthy(DEADLINE_S)
    for node in cluster:
        eventually(lambda each=node: info(each)["maxmemory"] == expected)
        eventually(lambda: info(n1)["maxmemory_effective"] == expected)
        assert call(node, "SET", f"new/{node.id}", bytes(60_000)) == "OK"
        assert (WARNING in node.log()) == is_above

    eventually((n1.data_dir / "ballast").exists)
    assert call(n1, "STRLEN", "0") == 60_000
