"""A server stores where its cluster came from, and which startup checks it has yet to pass."""

from pathlib import Path

import pytest

from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import ClusterFile, Origin
from resplock.server.membership import restore
from resplock.server.membership.formation import new_cluster
from resplock.server.membership.provenance import ProvenanceStore
from tests.unit.node.servers import member_of

pytestmark = pytest.mark.standard


N1, N2 = member_of("n1"), member_of("n2")
ALONE = new_cluster((N1,), N1)
CLOCK_TOKEN = 1_790_000_000_000_000


def load(
    directory: Path,
    cluster: ClusterFile = ALONE,
    last_token: int = 5,
    *,
    uuid: str = "u",
    is_new: bool = False,
) -> ProvenanceStore:
    store = ProvenanceStore(directory, uuid, pytest.fail)
    store.load(cluster, last_token, is_new=is_new)
    return store


@pytest.mark.parametrize(
    ("cluster", "last_token", "origin"),
    [
        (ALONE, 5, Origin.ALONE),
        (ALONE, CLOCK_TOKEN, Origin.RESTORED),
        (new_cluster((N1,), N1, initial_token="clock"), CLOCK_TOKEN, Origin.ALONE),
        (new_cluster((N1,), N1, initial_token="compact"), CLOCK_TOKEN, Origin.ALONE),
        (new_cluster((N1, N2), N1), 5, Origin.FORMED),
        (ClusterFile("c", (), N1), CLOCK_TOKEN, Origin.JOINED),
    ],
)
def test_origin_of_earlier_release_is_derived_once(
    tmp_path: Path, cluster: ClusterFile, last_token: int, origin: Origin
) -> None:
    derived = load(tmp_path, cluster, last_token).current
    assert (derived.origin, derived.is_verified, derived.awaits_claims) == (origin, True, False)
    assert load(tmp_path, cluster, CLOCK_TOKEN - last_token).current.origin is origin


def test_restore_stores_its_origin_whatever_the_tokens_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore, "unix_ms", lambda: 1_000)
    summary = restore.restore_into(tmp_path, N1.id, None)
    directory = DataDirectory.open(tmp_path, N1.id)
    directory.close()
    store = load(tmp_path, last_token=summary.last_version, uuid=directory.uuid)
    assert store.current.origin is Origin.RESTORED


def test_new_single_node_awaits_claims_until_one_start_has_waited(tmp_path: Path) -> None:
    assert load(tmp_path, is_new=True).current.awaits_claims
    restarted = load(tmp_path)
    assert restarted.current.awaits_claims
    restarted.mark_claims_awaited()
    assert not load(tmp_path).current.awaits_claims


def test_verification_is_stored_for_one_server(tmp_path: Path) -> None:
    load(tmp_path).set_verified(False)
    assert not load(tmp_path).current.is_verified
    assert load(tmp_path, uuid="after 0.6.0 has discarded the data").current.is_verified
