"""Startup: forming, joining or rejoining a cluster, and recovering from a corrupt log."""

import asyncio
import contextlib
import itertools
import os
import re
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import cast

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from resplock import levels
from resplock.cluster.addresses import parse_address, parse_cluster
from resplock.config import Settings
from resplock.errors import ConfigError, CorruptLog, StorageError, UnsupportedFormat
from resplock.raft.entries import Configuration, Entry, EntryKind, HardState, Member
from resplock.server.disk import small_files
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.disk.log import Log
from resplock.server.disk.vote_and_mark import MarkFile
from resplock.server.membership import bootstrap
from resplock.server.membership.formation import (
    Obstacle,
    decide,
    initial_token_of,
    level_floor,
    new_cluster,
)
from resplock.server.peers import Hello, Identity, Peers, Unreachable, handshake
from resplock.server.peers.handshake import ConnectionKind, JoinReport
from resplock.types import NodeId
from tests.unit.server.disk.tools import corrupt_compacted_entry, flip, opened
from tests.unit.server.peers.nodes import Node, nodes, on_uvloop

pytestmark = pytest.mark.standard


LISTED = parse_cluster("n1=a:1@11,n2=b:2@12,n3=c:3@13")
OTHER = parse_cluster("n1=a:1@11,n2=b:2@12,n4=c:3@13")
MEMBERS = tuple(
    Member(NodeId(node.id), f"u{node.id}", node.address.client_address, node.address.peer_address)
    for node in LISTED
)
ME = MEMBERS[0]
CLUSTER = new_cluster(MEMBERS, ME).cluster_id


def hello_from(
    id: str,
    cluster: str = "",
    initial: tuple[Member, ...] = MEMBERS,
    empty: bool = True,
    uuid: str = "",
) -> Hello:
    identity = Identity(Member(NodeId(id), uuid or f"u{id}"), 1, cluster, empty, initial)
    return handshake.hello(identity, ConnectionKind.PROBE)


# --- the decision --------------------------------------------------------------------------------

WIPED_ME = (replace(ME, uuid="before"), *MEMBERS[1:])
FORMED, NEWCOMER, WAIT = "formed", "newcomer", "wait"

KINDS: dict[str, Callable[[str], Hello | str]] = {
    "silent": lambda id: "connection refused",
    "ready": hello_from,
    "begun with me": lambda id: hello_from(id, CLUSTER),
    "begun with my old uuid": lambda id: hello_from(id, CLUSTER, WIPED_ME),
    "begun without me": lambda id: hello_from(id, CLUSTER, MEMBERS[1:]),
    "added later": lambda id: hello_from(id, CLUSTER, ()),
    "with data": lambda id: hello_from(id, empty=False),
    "told of others": lambda id: hello_from(id, initial=tuple(map(bootstrap.listed_member, OTHER))),
    "told of nobody": lambda id: hello_from(id, initial=()),
    "somebody else": lambda id: hello_from("n9", CLUSTER),
    "of another cluster": lambda id: hello_from(id, "f" * 32, WIPED_ME),
}
KNOWS = {"begun with me", "begun with my old uuid", "begun without me"}


def expected(one: str, other: str) -> str:
    """Return the decision expected for two peers' replies, derived independently of `decide`."""
    if "of another cluster" in (one, other):
        return WAIT if {one, other} & (KNOWS | {"added later"}) else NEWCOMER
    for kind in (one, other):
        if kind in KNOWS:  # all initial members agree about their cluster
            return FORMED if kind == "begun with me" else NEWCOMER
    if "added later" in (one, other) and {one, other} <= {"added later", "ready"}:
        return NEWCOMER  # no initial member is left
    return FORMED if one == other == "ready" else WAIT


@pytest.mark.parametrize(("one", "other"), list(itertools.product(KINDS, repeat=2)))
def test_peer_replies_decide_whether_to_form_join_or_wait(one: str, other: str) -> None:
    found = decide(LISTED, ME, {"n2": KINDS[one]("n2"), "n3": KINDS[other]("n3")})
    match expected(one, other):
        case "formed":
            assert found == ClusterFile(CLUSTER, MEMBERS, ME)
        case "newcomer":
            assert isinstance(found, ClusterFile)
            assert (found.initial, found.me) == ((), ME)
            assert found.cluster_id
        case _:
            assert isinstance(found, Obstacle)
            assert found.reason
            assert found.advice


def test_all_members_derive_same_cluster_id() -> None:
    found = []
    for me in MEMBERS:
        others = {member.id: hello_from(member.id) for member in MEMBERS if member is not me}
        one = decide(LISTED, me, others)
        assert isinstance(one, ClusterFile)
        assert one.me == me
        found.append((one.cluster_id, one.initial))
    assert found == [(CLUSTER, MEMBERS)] * 3


REPORTS = {
    "one": JoinReport(),
    "clock": JoinReport(clock_tokens=True),
    "compact": JoinReport(clock_tokens=True, compact_tokens=True),
}


@pytest.mark.parametrize("own", REPORTS)
@pytest.mark.parametrize("other", REPORTS)
def test_founders_need_same_initial_token(own, other) -> None:
    replies = {id: replace(hello_from(id), join=REPORTS[other]) for id in ("n2", "n3")}
    found = decide(LISTED, ME, replies, initial_token=own)
    if own == other:
        assert initial_token_of(found.cluster_id) == own
    else:
        assert f"n2 has --initial-token {other}, and this node has {own}" in found.reason


@pytest.mark.parametrize("initial_token", ["one", "clock"])
def test_cluster_id_names_level_that_all_founders_support(initial_token) -> None:
    def id_with(level: int) -> str:
        report = REPORTS[initial_token]
        n2, n3 = (replace(hello_from(id), join=report) for id in ("n2", "n3"))
        found = decide(
            LISTED, ME, {"n2": n2, "n3": replace(n3, level=level)}, initial_token=initial_token
        )
        return found.cluster_id

    assert (
        level_floor(id_with(levels.NEWEST))
        == level_floor(id_with(levels.NEWEST + 1))
        == levels.NEWEST
    )
    assert level_floor(id_with(21)) == 21
    assert re.fullmatch("[0-9a-f]{32}-level21(-clock)?", id_with(21)), "0.12.0 computes this form"


@pytest.mark.parametrize("suffix", ["", "-clock"])
def test_cluster_id_without_level_has_floor_of_release(suffix: str) -> None:
    assert level_floor("0" * 32 + suffix) == levels.FLOOR


def test_no_cluster_forms_with_node_below_floor() -> None:
    found = decide(LISTED, ME, {"n2": hello_from("n2"), "n3": replace(hello_from("n3"), level=20)})
    assert found == Obstacle(
        "n3 supports feature levels up to 20, but this node requires 21", "upgrade n3"
    )


def test_different_uuid_yields_different_cluster_id() -> None:
    found = decide(LISTED, ME, {"n2": hello_from("n2", uuid="new"), "n3": hello_from("n3")})
    assert isinstance(found, ClusterFile)
    assert found.cluster_id != CLUSTER


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("silent", "n3 at c:13: connection refused"),
        ("with data", "n3 has data, but does not belong to a cluster"),
        ("told of nobody", "n3 was started without --cluster"),
        ("somebody else", "n9 is at c:13 instead of n3"),
        (
            "told of others",
            (
                "n3 was started with a different --cluster: this node lists n3=c:3@13 where it lists "
                "n4=c:3@13"
            ),
        ),
    ],
)
def test_decision_to_wait_gives_reason(kind: str, text: str) -> None:
    found = decide(LISTED, ME, {"n2": hello_from("n2"), "n3": KINDS[kind]("n3")})
    assert isinstance(found, Obstacle)
    assert found.reason == text
    assert ("start all nodes" in found.advice) == (kind == "silent"), "the others are running"


@pytest.mark.parametrize(
    ("n2", "n3", "advice"),
    [
        (KINDS["told of others"]("n2"), KINDS["told of nobody"]("n3"), ["same --cluster list"]),
        ("connection refused", KINDS["told of others"]("n3"), ["start all", "same --cluster list"]),
        (hello_from("n2"), "rejected: it needs TLS", ["correct the settings"]),
    ],
)
def test_advice_covers_each_obstacle_once(
    n2: Hello | str, n3: Hello | str, advice: list[str]
) -> None:
    found = decide(LISTED, ME, {"n2": n2, "n3": n3})
    assert isinstance(found, Obstacle)
    for words, part in zip(advice, found.advice.split("; "), strict=True):
        assert words in part


def test_node_waits_for_unreachable_initial_member() -> None:
    found = decide(LISTED, ME, {"n2": KINDS["added later"]("n2"), "n3": "connection refused"})
    assert isinstance(found, Obstacle)
    assert found.reason == (
        f"n3 at c:13: connection refused; cluster {CLUSTER} exists, but none of its "
        "initial members responds"
    )


def test_cluster_list_with_only_self_forms_single_node_cluster() -> None:
    found = decide(LISTED[:1], ME, {})
    assert found == new_cluster((ME,), ME)


# --- the cluster file -----------------------------------------------------------------------------


def test_cluster_file_in_newer_format_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "cluster").write_bytes(b'{"format":2,"whatever":1}\n')
    with pytest.raises(UnsupportedFormat, match="format 2"):
        small_files.CLUSTER.read(tmp_path)


def test_cluster_file_without_identity_is_rejected(tmp_path: Path) -> None:
    directory = DataDirectory.open(tmp_path, NodeId("n1"))
    bootstrap.write_cluster(tmp_path, new_cluster((ME,), ME))
    directory.close()
    (tmp_path / "identity").unlink()
    with pytest.raises(StorageError, match="belongs to a cluster but has no identity"):
        DataDirectory.open(tmp_path, NodeId("n1"))


# --- restarts -------------------------------------------------------------------------------------


def test_only_changed_cluster_option_logs_warning() -> None:
    found = new_cluster(MEMBERS, ME)
    with capture_logs() as logs:
        bootstrap.check_cluster_option(found, LISTED, MEMBERS)
        bootstrap.check_cluster_option(found, (), MEMBERS)
        bootstrap.check_cluster_option(found, LISTED, MEMBERS[:1])  # the initial members
        bootstrap.check_cluster_option(
            ClusterFile("c", (), ME), LISTED, MEMBERS
        )  # this node came later
        bootstrap.check_cluster_option(
            ClusterFile("c", (), ME), LISTED, ()
        )  # and knows nothing yet
    assert logs == []
    with capture_logs() as logs:
        bootstrap.check_cluster_option(found, OTHER, MEMBERS)
    (line,) = logs
    assert line["log_level"] == "warning"
    assert "--cluster differs" in line["event"]


START_OPTIONS = {
    "nothing": Settings(node_id="n1"),
    "a list of itself": Settings(node_id="n1", cluster=LISTED[:1]),
    "a list": Settings(node_id="n1", cluster=LISTED),
    "to join": Settings(node_id="n1", join=LISTED[1].address),
}
ALONE = Configuration((ME,))


@pytest.mark.parametrize("asked", START_OPTIONS)
def test_only_node_with_peers_must_name_another_node(asked: str) -> None:
    """With an empty disk, it would bootstrap a new single-node cluster."""
    settings = START_OPTIONS[asked]
    for found in (ClusterFile(""), new_cluster((ME,), ME), ClusterFile("c", MEMBERS, ME, voters=1)):
        bootstrap.check_rejoin_options(settings, found)
    for found in (ClusterFile("c", (ME,), ME, voters=2), ClusterFile("c", (), ME)):
        if asked in ("nothing", "a list of itself"):
            with pytest.raises(ConfigError, match="second cluster"):
                bootstrap.check_rejoin_options(settings, found)
        else:
            bootstrap.check_rejoin_options(settings, found)


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        ("nothing", ""),
        ("a list of itself", ""),
        ("a list", "--cluster also names n2, n3. To keep its locks, omit --cluster,"),
        ("to join", "--join names another node, b:2@12. To keep its locks, omit --join,"),
    ],
)
def test_standalone_data_is_rejected_with_cluster_or_join(
    tmp_path: Path, asked: str, words: str
) -> None:
    refused = pytest.raises(ConfigError, match=words) if words else contextlib.nullcontext()
    with refused as error:
        bootstrap.check_standalone(tmp_path, new_cluster((ME,), ME), START_OPTIONS[asked], ALONE)
    if error is not None:
        assert str(error.value).startswith(
            f"{tmp_path}: contains a single-node cluster, which n1 formed"
        )
        assert "--auto-join" in str(error.value)
        assert "an empty data directory" in str(error.value)


@pytest.mark.parametrize("asked", ["a list", "to join"])
@pytest.mark.parametrize(
    ("initial", "now"),
    [
        (MEMBERS[:1], Configuration(MEMBERS)),
        (MEMBERS[:1], Configuration((ME,), learners=MEMBERS[1:2])),
        (MEMBERS[:1], Configuration((ME,), removed=("n2/un2",))),
        (MEMBERS, Configuration((ME,), removed=("n2/un2", "n3/un3"))),
        ((), Configuration((ME,), removed=("n2/un2",))),
        ((), Configuration()),
    ],
    ids=["grown", "growing", "grown and shrunk", "shrunk", "added, then alone", "not added yet"],
)
def test_non_standalone_data_is_accepted_with_cluster_or_join(
    tmp_path: Path, initial: tuple[Member, ...], now: Configuration, asked: str
) -> None:
    bootstrap.check_standalone(tmp_path, ClusterFile("c", initial, ME), START_OPTIONS[asked], now)


@pytest.mark.parametrize("initial", [MEMBERS, ()], ids=["began it", "added later"])
def test_changed_own_address_is_rejected(initial: tuple[Member, ...]) -> None:
    found = ClusterFile("c", initial, ME)
    for moved in (replace(ME, client_address="z:1"), replace(ME, peer_address="z:11")):
        with pytest.raises(ConfigError, match=r"the cluster knows n1 at a:1.*resplock restore"):
            bootstrap.check_address_unchanged(found, moved)


def test_single_node_may_change_address() -> None:
    bootstrap.check_address_unchanged(new_cluster((ME,), ME), replace(ME, client_address="z:1"))


# --- over real sockets ---------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def starting(*ids: str) -> AsyncIterator[list[Node]]:
    """Nodes that listen, and belong to no cluster yet."""
    async with nodes(*(Node(id, cluster="", open=False) for id in ids), acquainted=False) as found:
        for node in found:
            node.member = replace(node.member, client_address=f"127.0.0.1:{node.port - 1}")
            node.peers.identity = replace(node.identity, member=node.member)
            node.peers.on_probe = lambda _: REPORTS["compact"]
        yield found


def settings_of(node: Node, *others: Node, **more: object) -> Settings:
    listed = sorted((node, *others), key=lambda one: one.id)
    text = ",".join(f"{one.id}={one.member.client_address}@{one.port}" for one in listed)
    return Settings(node_id=node.id, cluster=parse_cluster(text), **more)  # type: ignore[arg-type]


async def find(node: Node, path: Path, settings: Settings, empty: bool = True) -> ClusterFile:
    directory = path / node.id
    directory.mkdir(exist_ok=True)
    return await bootstrap.find_cluster(directory, settings, node.member, node.peers, empty)


@on_uvloop
async def test_three_empty_nodes_form_a_cluster(tmp_path: Path) -> None:
    async with starting("n1", "n2", "n3") as found:
        first = asyncio.ensure_future(find(found[0], tmp_path, settings_of(*found)))
        second = asyncio.ensure_future(find(found[1], tmp_path, settings_of(*found)))
        second.set_name("n2")
        third = replace(settings_of(*found), node_id="n3")
        clusters = await asyncio.gather(first, second, find(found[2], tmp_path, third))
        assert len({cluster.cluster_id for cluster in clusters}) == 1
        assert len({cluster.initial for cluster in clusters}) == 1
        assert clusters[0].initial == tuple(node.member for node in found)
        for node, cluster in zip(found, clusters, strict=True):
            stored = small_files.CLUSTER.read(tmp_path / node.id)
            assert stored is not None
            assert stored.initial == cluster.initial
            assert stored.me == node.member


@on_uvloop
async def test_node_that_crashed_in_bootstrap_adopts_formed_cluster(tmp_path: Path) -> None:
    async with starting("n1", "n2") as (one, two):
        begun = new_cluster((one.member, two.member), two.member)
        two.peers.identity = replace(
            two.peers.identity, cluster_id=begun.cluster_id, initial=begun.initial, empty=False
        )
        found = await find(one, tmp_path, settings_of(one, two))
        assert (found.cluster_id, found.initial) == (begun.cluster_id, begun.initial)


@on_uvloop
async def test_wiped_node_joins_as_new_server_and_warns(tmp_path: Path) -> None:
    async with starting("n1", "n2") as (one, two):
        initial = (replace(one.member, uuid="before"), two.member)
        two.peers.identity = replace(two.peers.identity, cluster_id="c7", initial=initial)
        with capture_logs() as logs:
            found = await find(one, tmp_path, settings_of(one, two))
        assert (found.cluster_id, found.initial) == ("c7", ())
        (line,) = [line for line in logs if line["log_level"] == "warning"]
        assert "n1 joins as a new server" in line["event"]
        assert line["command_if_not"] == f"RAFT.ADD n1 {one.member.client_address}@{one.port}"
        again = await find(one, tmp_path, settings_of(one, two))
        assert (again.cluster_id, again.initial) == ("c7", ())


@on_uvloop
async def test_node_without_options_forms_single_node_cluster(tmp_path: Path) -> None:
    async with starting("n1") as (one,):
        found = await find(one, tmp_path, Settings(node_id="n1"))
        assert found.initial == (one.member,)


@on_uvloop
async def test_data_without_cluster_file_is_rejected(tmp_path: Path) -> None:
    """It may belong to a larger cluster; alone, the node would grant locks that others hold."""
    async with starting("n1", "n2") as (one, two):
        for settings in (Settings(node_id="n1"), settings_of(one, two)):
            with pytest.raises(StorageError, match="has data, but no `cluster` file"):
                await find(one, tmp_path, settings, empty=False)
            assert small_files.CLUSTER.read(tmp_path / "n1") is None


@on_uvloop
async def test_single_node_stores_its_new_address(
    tmp_path: Path,
) -> None:
    async with starting("n1") as (one,):
        began = await find(one, tmp_path, Settings(node_id="n1"))
        one.member = replace(one.member, client_address="z:1", peer_address="z:11")
        found = await find(one, tmp_path, Settings(node_id="n1"))
        assert (found.cluster_id, found.me) == (began.cluster_id, one.member)
        stored = small_files.CLUSTER.read(tmp_path / "n1")
        assert stored is not None
        assert stored.me == one.member


@on_uvloop
async def test_joining_node_stores_cluster_id_once_seed_has_one(
    tmp_path: Path,
) -> None:
    async with starting("n1", "n4") as (one, joiner):
        seed = parse_address(f"127.0.0.1:1@{one.port}")
        settings = Settings(node_id="n4", join=seed)
        with capture_logs() as logs:
            found = await find(joiner, tmp_path, settings)
        assert (found.cluster_id, found.initial) == ("", ())
        command = f"RAFT.ADD n4 {joiner.member.client_address}@{joiner.port}"
        assert logs[0]["command"] == command
        assert small_files.CLUSTER.read(tmp_path / "n4") is None
        one.peers.identity = replace(one.peers.identity, cluster_id="c7", initial=(one.member,))
        found = await find(joiner, tmp_path, settings)
        assert (found.cluster_id, found.initial) == ("c7", ())
        stored = small_files.CLUSTER.read(tmp_path / "n4")
        assert stored is not None
        assert stored.me == joiner.member


@pytest.mark.parametrize("host", ["127.0.0.1", "10.0.0.4"])
async def test_joining_remote_seed_from_loopback_logs_warning(host: str) -> None:
    """Without --host, a node listens only on loopback."""

    class NobodyAnswers:
        async def probe(self, *_: object) -> Hello:
            raise Unreachable("connection refused")

    me = Member(NodeId("n4"), "u4", f"{host}:7379", f"{host}:17379")
    with capture_logs() as logs:
        await bootstrap.join(parse_address("n1.example:7379"), me, cast(Peers, NobodyAnswers()))
    warnings = [each["event"] for each in logs if each["log_level"] == "warning"]
    if host == "10.0.0.4":
        assert warnings == []
        return
    [warning] = warnings
    assert "n1.example cannot reach this node" in warning
    assert "set --host" in warning


@on_uvloop
async def test_waiting_for_cluster_is_logged_once(tmp_path: Path) -> None:
    async with starting("n1", "n2") as (one, two):
        settings = settings_of(one, two)
        two.peers.close()
        with capture_logs() as logs:
            forming = asyncio.ensure_future(find(one, tmp_path, settings))
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.5):
                    await asyncio.shield(forming)
            forming.cancel()
        lines = [line for line in logs if line["event"] == "waiting for the cluster to form"]
        assert len(lines) == 1
        assert "n2 at 127.0.0.1" in lines[0]["reason"]


# --- corrupt logs ---------------------------------------------------------------------------------


def with_entries(path: Path, count: int = 20) -> DataDirectory:
    """A data directory with a log."""
    directory = DataDirectory.open(path, NodeId("n1"))
    log = Log.open(path)
    for index in range(1, count + 1):
        log.save(HardState(1, "n1"), [Entry(1, index, index, EntryKind.BATCH, 5, b"x" * 100)])
    log.close()
    return directory


def corrupt_mark(path: Path) -> None:
    """Overwrite the mark file, so that it is unknown how much of the log was acknowledged."""
    mark = path / "log" / "mark"
    mark.write_bytes(bytes(mark.stat().st_size))


def lose_entries(path: Path) -> None:
    """Have the mark name an entry that the log does not have."""
    mark = MarkFile(path / "log" / "mark")
    mark.read()
    mark.write_durably(1, 99)
    mark.close()


def of_three(uuid: str) -> ClusterFile:
    return new_cluster((replace(ME, uuid=uuid), *MEMBERS[1:]), ME)


def grown_to_three(uuid: str) -> ClusterFile:
    return replace(new_cluster((replace(ME, uuid=uuid),), ME), voters=3)


@pytest.mark.parametrize("harm", [corrupt_mark, lose_entries])
@pytest.mark.parametrize("began", [of_three, grown_to_three])
def test_member_with_corrupt_log_rejoins_as_new_server(
    tmp_path: Path,
    began: Callable[[str], ClusterFile],
    harm: Callable[[Path], None],
) -> None:
    directory = with_entries(tmp_path)
    cluster = began(directory.uuid)
    bootstrap.write_cluster(tmp_path, cluster)
    harm(tmp_path)
    old = directory.uuid
    with capture_logs() as logs:
        log, found = bootstrap.open_log(directory, cluster)
    assert log.last_index == 0
    assert log.hard_state == HardState()
    log.close()
    assert found is not None
    assert (found.cluster_id, found.initial) == (cluster.cluster_id, ())
    assert directory.uuid != old
    assert sorted(os.listdir(tmp_path / "damaged-1")) == ["log", "snapshots"]
    (line,) = [line for line in logs if line["log_level"] == "error"]
    assert "joins as a new server" in line["event"]
    assert (line["old_uuid"], line["uuid"]) == (old, directory.uuid)
    directory.close()
    again = DataDirectory.open(tmp_path, NodeId("n1"))
    assert again.uuid == directory.uuid
    stored = small_files.CLUSTER.read(tmp_path)
    assert stored is not None
    assert stored.me is not None
    assert (stored.initial, stored.me.uuid) == ((), again.uuid)
    again.close()


@pytest.mark.parametrize(
    "cluster",
    [None, new_cluster((ME,), ME), replace(new_cluster(MEMBERS, ME), voters=1)],
    ids=["no file", "of one", "shrunk to one"],
)
def test_corrupt_log_stops_sole_voter(tmp_path: Path, cluster: ClusterFile | None) -> None:
    directory = with_entries(tmp_path)
    old = directory.uuid
    corrupt_mark(tmp_path)
    with pytest.raises(CorruptLog):
        bootstrap.open_log(directory, cluster)
    assert directory.uuid == old
    assert not (tmp_path / "damaged-1").exists()
    directory.close()


def test_member_resets_if_compacted_entry_is_corrupt(tmp_path: Path) -> None:
    """RocksDB merges files in the background, so it may notice at startup or at any later write."""
    directory = DataDirectory.open(tmp_path, NodeId("n1"))
    cluster = of_three(directory.uuid)
    bootstrap.write_cluster(tmp_path, cluster)
    corrupt_compacted_entry(tmp_path)
    old, starts, deadline = directory.uuid, 0, time.monotonic() + 30
    while directory.uuid == old:
        assert time.monotonic() < deadline, "neither noticed nor mended"
        starts += 1
        log, found = bootstrap.open_log(directory, cluster)
        with contextlib.suppress(CorruptLog):
            while directory.uuid == old:
                assert time.monotonic() < deadline, "neither noticed nor mended"
                end = log.last_index + 1
                log.save(None, [Entry(1, end, end, EntryKind.BATCH, 5, b"x" * 100)])
        with contextlib.suppress(CorruptLog):
            log.close()
    assert starts <= 2
    assert found is not None
    assert found.initial == ()
    assert sorted(os.listdir(tmp_path / "damaged-1")) == ["log", "snapshots"]
    with opened(tmp_path) as log:
        assert log.last_index == 0
    directory.close()


def test_member_resets_in_process_that_found_corruption(tmp_path: Path) -> None:
    """RocksDB cannot open a database twice, so the corrupt one must be closed first."""
    directory = with_entries(tmp_path)
    table = max(tmp_path.rglob("*.sst"), key=lambda file: file.stat().st_size)
    flip(table, 100)
    log, _ = bootstrap.open_log(directory, of_three(directory.uuid))
    assert log.last_index == 0
    log.close()
    directory.close()


@pytest.mark.parametrize("step", ["save", "prepare_files", "close"])
def test_corruption_found_by_write_is_remembered_at_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    """The next start might otherwise not detect it for a long time."""
    directory = with_entries(tmp_path)

    def fail(*_: object) -> None:
        raise CorruptLog("RocksDB reports: Corruption: block checksum mismatch")

    log = Log.open(tmp_path)
    end = log.last_index + 1
    entries = [Entry(1, end, end, EntryKind.BATCH, 5, b"x")]
    for method in ("put", "write", "preallocate_wal"):
        monkeypatch.setattr(log.rocks, method, fail)
    if step == "close":
        log.save(None, entries, sync=False)
    with pytest.raises(CorruptLog, match="If other nodes have the data") as caught:
        {"save": lambda: log.save(None, entries)}.get(step, getattr(log, step))()
    log.close()
    alone = new_cluster((ME,), ME)
    with capture_logs() as logs:
        bootstrap.open_log(directory, of_three(directory.uuid))[0].close()
    (line,) = [line for line in logs if line["log_level"] == "error"]
    assert line["reason"] == str(caught.value)
    bootstrap.open_log(directory, alone)[0].close()
    directory.close()


def test_sole_voter_clears_corruption_note_if_log_works(tmp_path: Path) -> None:
    directory = with_entries(tmp_path)
    (tmp_path / "log" / "damage").write_text("a checksum was wrong")
    log, _ = bootstrap.open_log(directory, new_cluster((ME,), ME))
    assert log.last_index == 20
    log.close()
    log, _ = bootstrap.open_log(directory, of_three(directory.uuid))
    assert log.last_index == 20, "it is forgotten"
    log.close()
    directory.close()


def test_member_keeps_data_written_by_newer_rocksdb(tmp_path: Path) -> None:
    """After a rollback to an earlier release, the data is intact, so the node refuses to start."""
    directory = with_entries(tmp_path)
    old = directory.uuid
    for table in (tmp_path / "log/rocksdb").glob("*.sst"):
        data = table.read_bytes()
        table.write_bytes(data[:-12] + b"\7\0\0\0" + data[-8:])  # its format_version
    with pytest.raises(UnsupportedFormat, match="written by a newer version"):
        bootstrap.open_log(directory, new_cluster(MEMBERS, ME))
    assert directory.uuid == old
    assert not (tmp_path / "damaged-1").exists()
    directory.close()


@pytest.mark.parametrize("step", range(12))
def test_crash_during_reset_never_leaves_empty_log_with_old_uuid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    """The server has voted under the old UUID, and must not vote under it again."""
    directory = with_entries(tmp_path)
    old, cluster = directory.uuid, new_cluster(MEMBERS, ME)
    bootstrap.write_cluster(tmp_path, cluster)
    corrupt_mark(tmp_path)
    done, rename = 0, os.rename

    class Crash(BaseException):
        pass

    def rename_or_crash(*names: Path) -> None:
        nonlocal done
        if done * 2 == step:
            raise Crash
        rename(*names)
        done += 1
        if done * 2 - 1 == step:
            raise Crash

    with monkeypatch.context() as patched:
        patched.setattr(os, "rename", rename_or_crash)
        with contextlib.suppress(Crash):
            bootstrap.open_log(directory, cluster)[0].close()
    directory.close()
    again = DataDirectory.open(tmp_path, NodeId("n1"))
    log, found = bootstrap.open_log(again, small_files.CLUSTER.read(tmp_path))
    assert log.last_index == 0
    assert again.uuid != old
    assert found is not None
    assert (found.cluster_id, found.initial) == (cluster.cluster_id, ())
    log.close()
    again.close()


def test_fourth_corruption_reports_failing_disk(tmp_path: Path) -> None:
    directory = with_entries(tmp_path)
    corrupt_mark(tmp_path)
    for number in range(1, 4):
        (tmp_path / f"damaged-{number}").mkdir()
    with pytest.raises(StorageError, match="the disk is failing"):
        bootstrap.open_log(directory, new_cluster(MEMBERS, ME))
    directory.close()
