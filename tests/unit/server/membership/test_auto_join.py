"""The parts of --auto-join that the joining simulator rarely or never reaches: races, files and settings."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from resplock.cluster.addresses import Address, parse_cluster
from resplock.config import Settings, resolve_settings
from resplock.errors import ConfigError, StorageError
from resplock.node.initial_token import clock_token
from resplock.raft import configurations
from resplock.raft.configurations import ChangeRejection, blocked_ids, validate_change
from resplock.raft.entries import Configuration, Entry, EntryKind, HardState, Member
from resplock.server.clients.topology import Topology
from resplock.server.disk import datadir
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import ClusterFile, Rivalry
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.cluster_list import read_list
from resplock.server.membership.formation import Formation, listed_member
from resplock.server.membership.rivals import RivalCheck
from resplock.server.peers import Hello, Identity, handshake
from resplock.server.peers.handshake import ConnectionKind, JoinReport
from resplock.types import InitialToken, NodeId
from tests.unit.node.servers import UNIX_MS, Caller, Server, acquire, member_of
from tests.unit.server.disk.tools import opened

pytestmark = pytest.mark.standard


LISTED = parse_cluster("n1=host-n1:1@2,n2=host-n2:1@2,n3=host-n3:1@2")
N1, N2, N3 = map(member_of, ("n1", "n2", "n3"))
COMPACT_TOKEN = (14 * 24 + 8) * 3600 * 100_000
"""At UNIX_MS, which is 2027-01-15 08:00 UTC."""


def reply(member: Member, cluster_id: str = "", **report: Any) -> Hello:
    initial = () if cluster_id else tuple(map(listed_member, LISTED))
    identity = Identity(member, 1, cluster_id, empty=not cluster_id, initial=initial)
    return replace(handshake.hello(identity, ConnectionKind.PROBE), join=JoinReport(**report))


def start(server: Server, stored: list[bool], *, is_enabled: bool = True) -> AutoJoin:
    """stored: the persisted states of the verification, newest last."""
    rivals = RivalCheck(server.node, lambda _: None)
    rivals.load("c", Rivalry())
    auto_join = AutoJoin(server.node, N1, LISTED, stored.append, rivals, is_enabled=is_enabled)
    auto_join.start("c", server.unix_ms, was_verified=stored[-1])
    return auto_join


def alone() -> tuple[Server, AutoJoin]:
    server = Server().lead()
    return server, start(server, [True])


def run_round(server: Server, auto_join: AutoJoin, *replies: Hello) -> None:
    auto_join.start_round()
    auto_join.finish_round({each.server.id: each for each in replies})
    server.settle()


class TestFormation:
    def test_cluster_forms_only_after_two_rounds_find_same_directories(self) -> None:
        formation, wiped = Formation(N1), member_of("n2", "wiped")
        assert formation.on_round(LISTED, {"n2": reply(N2), "n3": reply(N3)}) is None
        assert formation.on_round(LISTED, {"n2": reply(wiped), "n3": reply(N3)}) is None
        found = formation.on_round(LISTED, {"n2": reply(wiped), "n3": reply(N3)})
        assert isinstance(found, ClusterFile)
        assert found.initial == (N1, wiped, N3)

    def test_new_node_joins_although_no_initial_member_responds(self) -> None:
        member = replace(reply(N2, "c"), members=(handshake.to_wire_member(N2),))
        found = Formation(N1).on_round(LISTED, {"n2": member, "n3": "timed out"})
        assert found == ClusterFile("c", (), N1)


class TestVerification:
    def test_node_serves_only_after_two_rounds_find_same_directories(self) -> None:
        server, auto_join = alone()
        for n2 in (N2, member_of("n2", "wiped")):
            run_round(server, auto_join, reply(n2), reply(N3))
            assert server.node.not_ready_reason is not None
        run_round(server, auto_join, reply(n2), reply(N3))
        assert server.node.not_ready_reason is None

    def test_unreachable_node_blocks_restored_node(self) -> None:
        server, auto_join = alone()
        for _ in range(3):
            auto_join.start_round()
            auto_join.finish_round({"n2": reply(N2), "n3": "timed out"})
            server.settle()
        assert server.node.not_ready_reason is not None

    def test_empty_node_that_does_not_list_restored_node_blocks_it(self) -> None:
        """That node could form a cluster without asking the restored one."""
        server, auto_join = alone()
        stranger = replace(reply(N2), initial=reply(N2).initial[1:])
        for _ in range(3):
            run_round(server, auto_join, stranger, reply(N3))
        assert server.node.not_ready_reason is not None
        assert "n2 does not list n1" in server.node.not_ready_reason.message
        assert "same --cluster list" in server.node.not_ready_reason.advice

    def test_node_stays_unverified_across_restart_although_it_has_grown(self) -> None:
        """0.6.0 accepts RAFT.ADD on an unverified node."""
        server, stored = Server().lead(), [True]
        start(server, stored)
        core = server.node.core
        core.propose_configuration(configurations.with_learner(core.configuration, N2))
        server.settle()
        server.start()
        auto_join = start(server.lead(), stored)
        for _ in range(3):
            run_round(server, auto_join, reply(N2), reply(N3, "old"))
            assert server.node.not_ready_reason is not None
        assert not stored[-1]
        for _ in range(2):
            run_round(server, auto_join, reply(N2), reply(N3))
        assert (server.node.not_ready_reason, stored[-1]) == (None, True)

    def test_start_without_auto_join_ends_verification(self) -> None:
        server, stored = Server().lead(), [False]
        start(server, stored, is_enabled=False)
        assert (server.node.not_ready_reason, stored[-1]) == (None, True)


class TestRivals:
    """spec/formation.pml covers the rules between current nodes that reply, or stay silent."""

    def restart(self, ignored_id: str = "", stored: Rivalry | None = None) -> RivalCheck:
        rivals = RivalCheck(Server(("n1", "n2", "n3")).node, lambda _: None, ignored_id)
        rivals.load("c", stored or Rivalry())
        rivals.begin()
        return rivals

    def waits(self, rivals: RivalCheck, *replies: Hello) -> bool:
        rivals.finish_round(LISTED[1:], {each.server.id: each for each in replies})
        return rivals.is_waiting

    @pytest.mark.parametrize(
        ("prober_cluster", "service", "waits"),
        [
            ("c", handshake.ServiceReport(is_serving=True), True),
            ("c", handshake.ServiceReport(is_serving=True, has_yielded=True), False),
            ("c", handshake.ServiceReport(), False),
            ("other", handshake.ServiceReport(is_serving=True), False),
        ],
    )
    def test_node_without_shared_secret_is_rival_only_if_it_serves_another_cluster(
        self, prober_cluster: str, service: handshake.ServiceReport, waits: bool
    ) -> None:
        stored = [Rivalry()]
        rivals = RivalCheck(Server(("n1", "n2", "n3")).node, stored.append)
        rivals.load("c", stored[-1])
        rivals.begin()
        report = handshake.JoinReport(service=service)
        rejection = handshake.probe_rejection(reply(N1, prober_cluster), "other", report)
        rivals.finish_round(LISTED[1:], {"n3": str(handshake.HandshakeRejected(rejection))})
        for each in (rivals, self.restart(stored=stored[-1])):
            assert [self.waits(each, reply(N2)) for _ in range(3)][-1] == waits

    @pytest.mark.parametrize("n3", [(), (replace(reply(N3), empty=False),)])
    def test_silent_or_loading_node_is_probed_three_times(self, n3: tuple[Hello, ...]) -> None:
        rivals = self.restart()
        assert [self.waits(rivals, reply(N2), *n3) for _ in range(3)] == [True, True, False]

    @pytest.mark.parametrize(
        ("ignored_id", "waits"), [("other", False), ("third", True), ("c", True)]
    )
    def test_ignore_cluster_overrides_only_that_rival(self, ignored_id: str, waits: bool) -> None:
        assert self.waits(self.restart(ignored_id, Rivalry("other")), reply(N2), reply(N3)) == waits

    @pytest.mark.parametrize("is_serving", [True, False])
    def test_ignored_cluster_is_rival_until_it_has_yielded(self, is_serving: bool) -> None:
        rivals, service = self.restart("other"), handshake.ServiceReport(is_serving, quorum=1)
        assert self.waits(rivals, reply(N2), reply(N3, "other", service=service))
        assert all(self.waits(rivals, reply(N2)) for _ in range(5)), "it may only be partitioned"
        yielded = self.restart(ignored_id="c").report()
        assert not self.waits(rivals, reply(N2), reply(N3, "other", service=yielded))

    @pytest.mark.parametrize("is_serving", [True, False])
    def test_waiting_node_yields_to_cluster_that_serves(self, is_serving: bool) -> None:
        rivals, service = self.restart(), handshake.ServiceReport(is_serving, quorum=1)
        assert self.waits(rivals, reply(N2), reply(N3, "other", service=service))
        assert rivals.report().has_yielded == is_serving

    def test_ignored_cluster_does_not_displace_another_rival(self) -> None:
        rivals, service = self.restart("other", Rivalry("third")), handshake.ServiceReport(True)
        assert self.waits(rivals, reply(N2), reply(N3, "other", service=service))
        assert self.waits(rivals, reply(N2), reply(N3))

    def test_ignored_rival_is_remembered_until_tokens_have_risen(self) -> None:
        server, stored = Server().lead(), [Rivalry("other")]
        server.node.token_floor, server.node.is_reviving = 1_000, True
        rivals = RivalCheck(server.node, stored.append, "other")
        rivals.load("c", stored[-1])
        rivals.begin()
        assert not self.waits(rivals, reply(N2), reply(N3))
        rivals.poll()
        assert (stored[-1].rival_id, rivals.report().has_served) == ("other", False)
        server.pass_time(200)
        rivals.poll()
        assert (stored[-1].rival_id, rivals.report().has_served) == ("", True)

    @pytest.mark.parametrize("has_served", [True, False])
    def test_restart_beside_serving_peer_keeps_tokens_of_live_holds(self, has_served: bool) -> None:
        server, caller = Server().lead(), Caller()
        server.node.submit(caller, [acquire("a")])
        server.pass_time(200)
        rivals = RivalCheck(server.node, lambda _: None, "other")
        rivals.load("c", Rivalry())
        auto_join = AutoJoin(server.node, N1, LISTED, lambda _: None, rivals, is_enabled=False)
        auto_join.start("c", server.unix_ms, was_verified=True, is_restart=True)
        rivals.begin()
        n2 = reply(N2, "c", service=handshake.ServiceReport(has_served=has_served))
        assert not self.waits(rivals, n2, reply(N3))
        server.node.submit(caller, [acquire("a"), acquire("b")])
        server.pass_time(200)
        first, again, new = (each.version for each in caller.take())
        assert (again == first) == has_served
        assert new > server.node.token_floor > first

    def test_restarted_sole_voter_raises_tokens_to_clock(self) -> None:
        """Its disk may be an old copy, from before its latest grants."""
        server = Server().lead()
        server.do(acquire("a"))
        rivals = RivalCheck(server.node, lambda _: None)
        auto_join = AutoJoin(server.node, N1, LISTED, lambda _: None, rivals, is_enabled=False)
        auto_join.start("c-clock", server.unix_ms, was_verified=True, is_restart=True)
        server.pass_time(200)
        [granted] = server.do(acquire("b"))
        assert granted.version >= clock_token(UNIX_MS)

    @pytest.mark.parametrize("setting", ["compact", "clock", "one"])
    @pytest.mark.parametrize("ignored_id", ["other-compact", "other-clock", "other"])
    @pytest.mark.parametrize("own_id", ["c-compact", "c-clock", "c"])
    def test_revival_is_compact_only_if_no_microseconds_are_possible(
        self, own_id: str, ignored_id: str, setting: InitialToken
    ) -> None:
        server = Server().lead()
        token = self.token_after_restart(server, own_id, ignored_id, setting)
        is_compact = (own_id, ignored_id) == ("c-compact", "other-compact") and setting != "clock"
        assert server.node.table.has_compact_tokens == is_compact
        assert token - (COMPACT_TOKEN if is_compact else UNIX_MS * 1000) in range(10**6)

    @pytest.mark.parametrize("is_restart", [True, False], ids=["sole voter", "any other node"])
    @pytest.mark.parametrize(
        ("own_id", "setting", "start"),
        [
            ("c-compact", "clock", UNIX_MS * 1000),
            ("c-compact", "one", COMPACT_TOKEN),
            ("c-clock", "compact", UNIX_MS * 1000),
            ("c", "clock", 0),
        ],
    )
    def test_setting_changes_only_compact_tokens_to_microseconds(
        self, own_id: str, setting: InitialToken, start: int, is_restart: bool
    ) -> None:
        server = Server().lead()
        if own_id != "c":
            self.token_after_restart(server, own_id)
        token = self.token_after_restart(server, own_id, setting=setting, is_restart=is_restart)
        assert token - start in range(10**6)

    @pytest.mark.parametrize("ignored_id", ["", "other-compact"])
    def test_compact_cluster_stays_in_microseconds_after_revival(self, ignored_id: str) -> None:
        """Its compact floor would never be reached again, so an old copy of its disk would repeat tokens."""
        server = Server().lead()
        revived = self.token_after_restart(server, "c-compact", "other-clock")
        server.unix_ms += 60_000
        assert self.token_after_restart(server, "c-compact", ignored_id) > revived + 60 * 10**6
        assert not server.node.table.has_compact_tokens

    def token_after_restart(
        self,
        server: Server,
        own_id: str,
        ignored_id: str = "",
        setting: InitialToken = "compact",
        is_restart: bool = True,
    ) -> int:
        rivals = RivalCheck(server.node, lambda _: None, ignored_id)
        AutoJoin(
            server.node, N1, LISTED, lambda _: None, rivals, is_enabled=False, initial_token=setting
        ).start(own_id, server.unix_ms, was_verified=True, is_restart=is_restart)
        server.pass_time(200)
        [granted] = server.do(acquire(f"lock/{server.unix_ms}"))
        return granted.version

    def test_only_real_id_gives_up_rival_that_did_not_name_itself(self) -> None:
        stored = Rivalry(handshake.UNNAMED)
        assert self.waits(self.restart(stored=stored), reply(N2), reply(N3))
        assert not self.waits(self.restart("other", stored), reply(N2), reply(N3))
        with pytest.raises(ConfigError, match="cluster_id"):
            resolve_settings(Settings(ignore_cluster=handshake.UNNAMED), frozenset())

    def test_ignore_cluster_needs_auto_join(self) -> None:
        with pytest.raises(ConfigError, match="--auto-join"):
            resolve_settings(Settings(ignore_cluster="c"), frozenset())


class TestAddition:
    @pytest.mark.parametrize(
        ("n2", "is_added"),
        [
            (reply(N2, "c", asks_to_join=True), True),
            (reply(N2, "c"), False),
            (replace(reply(N2, "c"), join=None), False),
            (reply(N2, "", asks_to_join=True), False),
            (reply(replace(N2, peer_address="elsewhere:2"), "c", asks_to_join=True), False),
        ],
    )
    def test_leader_adds_only_listed_node_that_asks(self, n2: Hello, is_added: bool) -> None:
        server, auto_join = alone()
        for _ in range(4):
            run_round(server, auto_join, n2, reply(N3))
        configuration = server.node.core.configuration
        assert (configuration.voters, configuration.learners) == ((N1,), (N2,) * is_added)

    def test_suggestion_does_not_undo_later_change(self) -> None:
        server = Server().lead()
        base = server.node.core.configuration
        server.node.core.propose_configuration(configurations.with_learner(base, N2))
        server.settle()
        server.node.suggest_configuration(base, configurations.with_learner(base, N3))
        server.pass_time(200)
        assert server.node.core.configuration.learners == (N2,)

    def test_id_is_blocked_from_each_removal_until_it_is_unlisted(self) -> None:
        configuration = Configuration(voters=(N1,))
        for uuid in ("first", "second"):
            configuration = configurations.with_learner(configuration, member_of("n2", uuid))
            assert blocked_ids(configuration) == ()
            removed = configurations.without_member(configuration, N2.id)
            assert blocked_ids(removed) == ("n2",)
            configuration = configurations.with_unlisted(removed, "n2")
            assert validate_change(removed, configuration) is None
            assert blocked_ids(configuration) == ()
            combined = configurations.with_learner(configuration, N3)
            assert validate_change(removed, combined) is ChangeRejection.REMOVED


class TestRemovedId:
    """n3 was removed, and n2 is a learner."""

    def leader(self) -> tuple[Server, AutoJoin]:
        server, auto_join = alone()
        for _ in range(2):
            run_round(server, auto_join, reply(N2), reply(N3))
        core = server.node.core
        for change, argument in (
            (configurations.with_learner, N2),
            (configurations.with_learner, N3),
            (configurations.without_member, N3.id),
        ):
            core.propose_configuration(change(core.configuration, argument))
            server.settle()
        assert blocked_ids(core.configuration) == ("n3",)
        return server, auto_join

    def test_listed_node_is_not_added_again_with_empty_disk(self) -> None:
        server, auto_join = self.leader()
        run_round(server, auto_join, reply(member_of("n3", "wiped"), "c", asks_to_join=True))
        assert server.node.core.configuration.learners == (N2,)

    def test_id_is_unblocked_once_no_member_lists_it(self) -> None:
        server, auto_join = self.leader()
        auto_join.listed = LISTED[:2]
        run_round(server, auto_join, reply(N2, "c", listed=("n1", "n2", "n3")))
        assert blocked_ids(server.node.core.configuration) == ("n3",)
        run_round(server, auto_join, reply(N2, "c", listed=("n1", "n2")))
        assert blocked_ids(server.node.core.configuration) == ()


class TestDiscardingData:
    @pytest.mark.parametrize(("removed", "discards"), [(N1, True), (member_of("n1", "old"), False)])
    def test_node_that_is_listed_again_discards_only_data_of_removed_server(
        self, removed: Member, discards: bool
    ) -> None:
        server = Server(("n1", "n2", "n3"))
        auto_join = start(server, [True])
        without = configurations.without_member(Configuration(voters=(removed, N2)), N1.id)
        tombstones = configurations.with_unlisted(without, "n1").removed
        run_round(server, auto_join, reply(N2, "c", listed=("n1", "n2"), tombstones=tombstones))
        assert auto_join.must_discard_data == discards

    @pytest.mark.parametrize("step", ["create_log", "_new_identity", "sync_directory"])
    def test_crash_never_leaves_empty_log_with_old_uuid(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
    ) -> None:
        directory = DataDirectory.open(tmp_path, N1.id)
        with opened(tmp_path) as log:
            log.save(HardState(1), [Entry(1, 1, 1, EntryKind.NOOP, 0)])
        (tmp_path / "cluster").touch()
        directory.discard_at_next_open()
        directory.close()

        def crash(*_: object) -> None:
            raise OSError("crashed")

        with monkeypatch.context() as patch:
            patch.setattr(datadir, step, crash)
            with pytest.raises((StorageError, OSError), match="crashed"):
                DataDirectory.open(tmp_path, N1.id)
        reopened = DataDirectory.open(tmp_path, N1.id)
        reopened.close()
        assert reopened.uuid != directory.uuid
        with opened(tmp_path) as log:
            assert log.last_index == 0
        assert {"cluster", "discard"}.isdisjoint(each.name for each in tmp_path.iterdir())


class TestListFile:
    def test_file_has_comments_variables_and_any_separator(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setenv("PREFIX", "host")
        path = tmp_path / "list"
        path.write_text("# $NONE\nn1=${PREFIX}-n1:1@2,\r\n n2=host-n2:1@2 n3=host-n3:1@2 # last\n")
        assert read_list(path) == LISTED

    @pytest.mark.parametrize(
        ("data", "words"),
        [
            (None, "cannot be read"),
            (b"# nothing\n", "lists no node"),
            (b"n1=${NO_SUCH_VARIABLE}:1", "NO_SUCH_VARIABLE is not set"),
            (b"n1=$(NAME):1", "Invalid placeholder"),
            (b"n1=a:1 n1=b:1", "duplicate node ID"),
            (b"\xff", "utf-8"),
            pytest.param(b" " * 70_000, "larger than 64 KiB", id="large"),
        ],
    )
    def test_error_names_file(self, tmp_path: Path, data: bytes | None, words: str) -> None:
        path = tmp_path / "list"
        if data is not None:
            path.write_bytes(data)
        with pytest.raises(ConfigError, match=f"{path}: .*{words}"):
            read_list(path)


class TestSettings:
    PODS = parse_cluster("pod-0=pod-0.nodes.svc:7379,pod-1=pod-1.nodes.svc:7379")
    UNLISTED = Settings(host="0.0.0.0", node_id="pod-2", cluster=PODS, auto_join=True)

    def test_unlisted_node_derives_its_host_from_other_entries(self) -> None:
        assert resolve_settings(self.UNLISTED, ["host"]).announce_host == "pod-2.nodes.svc"

    def test_unlisted_member_keeps_stored_address(self) -> None:
        found = resolve_settings(self.UNLISTED, ["host"], Address("old", 1, 2))
        assert (found.host, found.port, found.peer_port) == ("0.0.0.0", 1, 2)
        assert (found.announce_host, found.announce_port) == ("old", 1)

    def test_auto_join_needs_list(self) -> None:
        with pytest.raises(ConfigError, match="--auto-join needs a list"):
            resolve_settings(Settings(auto_join=True), [])

    def test_waiting_node_on_wildcard_address_reports_listed_host(self) -> None:
        """Its advice contains this address, also without --auto-join."""
        settings = Settings(host="0.0.0.0", node_id="pod-1", cluster=self.PODS)
        core = Server((), NodeId("pod-1")).node.core
        assert Topology(settings).view(core, 7379).me.address == "pod-1.nodes.svc:7379"
