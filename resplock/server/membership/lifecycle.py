"""`Membership`: a running node's part in forming, joining and leaving its cluster.

I/O layer. It connects the pure rules of this package to the node, its peers and its data directory.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

import structlog
from msgspec.structs import replace

from resplock import levels, limits
from resplock.config import Settings
from resplock.errors import StorageError
from resplock.node import NotReadyReason, NotReadySource
from resplock.raft.entries import Configuration, HardState
from resplock.server.clocks import unix_ms
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.engine import Engine
from resplock.server.membership import bootstrap
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.departures import Departures
from resplock.server.membership.formation import START_ADVICE, Obstacle, level_floor
from resplock.server.membership.identity import LOOPBACK_HOSTS, OwnIdentity
from resplock.server.membership.join_rounds import ListSource, run_rounds
from resplock.server.membership.membership_conflict import MembershipConflictDetector
from resplock.server.membership.provenance import ProvenanceStore
from resplock.server.membership.rivals import RivalCheck
from resplock.server.membership.verification import unlisted_reason
from resplock.server.process.tasks import start_task

logger = structlog.get_logger()


class Membership:
    """Enters the cluster, by `resume` or `form_cluster`. A node that is added later calls `adopt_cluster`."""

    def __init__(
        self,
        settings: Settings,
        directory: DataDirectory,
        identity: OwnIdentity,
        engine: Engine,
        fail: Callable[[Exception], None],
    ) -> None:
        """Start replying to probes."""
        self._settings = settings
        self._directory = directory
        self._identity = identity
        self._engine = engine
        self._fail = fail
        self._provenance = ProvenanceStore(directory.path, directory.uuid, fail)
        self.auto_join = AutoJoin(
            engine.node,
            identity.current.member,
            settings.cluster,
            self._provenance.set_verified,
            RivalCheck(engine.node, self._provenance.set_rivalry, settings.ignore_cluster),
            is_enabled=settings.auto_join,
            initial_token=settings.initial_token,
        )
        self.departures = Departures(settings, engine, self.auto_join)
        engine.peers.on_probe = self.departures.answer_probe

    def resume(self, cluster: ClusterFile) -> None:
        """Enter a cluster that needs no formation. Raises ConfigError if the settings contradict it."""
        self._check_settings(cluster, self._engine.node.core.configuration)
        self._enter_cluster(cluster, is_restart=True)
        self._open_links()

    def _check_settings(self, cluster: ClusterFile, configuration: Configuration) -> None:
        """Raise ConfigError or log a warning if the settings contradict the existing cluster."""
        if self._settings.auto_join:
            return  # the list may differ from the members, and a node that is alone is verified
        bootstrap.check_standalone(self._directory.path, cluster, self._settings, configuration)
        members = configuration.voters + configuration.learners
        bootstrap.check_cluster_option(cluster, self._settings.cluster, members)
        bootstrap.check_rejoin_options(self._settings, cluster)

    async def form_cluster(self) -> None:
        """Form a cluster with the other nodes in --cluster, once all of them respond.

        Until then, clients get an error that names the missing nodes.
        """
        engine = self._engine

        def report_waiting(obstacle: Obstacle) -> None:
            if self._settings.own_address is None:  # this node is not in its own --cluster list
                reason = unlisted_reason(self._identity.current.member)
            else:
                message = f"the cluster has not formed yet: {obstacle.reason}"
                advice = "; ".join(filter(None, (self._identity.loopback_warning, obstacle.advice)))
                reason = NotReadyReason("forming", message, advice)
            engine.node.readiness.set(NotReadySource.FORMATION, reason)

        report_waiting(Obstacle("contacting the other nodes", START_ADVICE))
        cluster = await self._identity.find_cluster(report_waiting)
        # Empty if the cluster already exists without this server, which must then wait to be added.
        if cluster.initial:
            engine.node.bootstrap(Configuration(voters=cluster.initial))
        engine.node.readiness.set(NotReadySource.FORMATION, None)
        self._enter_cluster(cluster)
        self._open_links()
        engine.schedule()

    def adopt_cluster(self, cluster_id: str) -> None:
        """Enter the cluster that has added this node."""
        self._identity.adopt_cluster(cluster_id)
        self._enter_cluster(self._identity.cluster)

    def _open_links(self) -> None:
        """Present this node's cluster to its peers. `run_rounds` allows the links that this withholds."""
        if self.auto_join.rivals.is_waiting:
            self._engine.peers.withhold_links()
        self._engine.peers.open(self._identity.current, self._engine)

    def _enter_cluster(self, cluster: ClusterFile, *, is_restart: bool = False) -> None:
        """Apply the rules that depend on the cluster. Call this before any Raft message is processed."""
        if cluster.cluster_id:  # otherwise the node waits for RAFT.ADD, and this runs again
            # An earlier release would serve below the founders' level. `levels.FLOOR` is recorded only once
            # the log has it, so that a node whose peers are too old for it can return to their release.
            if (floor := level_floor(cluster.cluster_id)) > levels.FLOOR:
                self._engine.persist_level(floor)
            last_version = self._engine.node.table.last_version
            self._provenance.load(cluster, last_version, is_new=self._is_new(cluster))
        stored = self._provenance.current
        self.auto_join.rivals.load(cluster.cluster_id, stored.rivalry)
        self.auto_join.start(
            cluster.cluster_id, unix_ms(), was_verified=stored.is_verified, is_restart=is_restart
        )

    def _is_new(self, cluster: ClusterFile) -> bool:
        """Return whether this node has just formed the cluster."""
        log = self._engine.log
        has_started = log.last_index > 0 or log.hard_state != HardState()
        return bool(cluster.initial) and not has_started

    async def check_conflict(self) -> None:
        """Check whether another cluster claims this standalone node, that is, lists it as a member.

        A new data directory may be the replacement for a lost one, and an ignored cluster may still serve. In
        these cases, if other machines can reach this node, give them time to connect before any grant.
        """
        node, peers, rivals = self._engine.node, self._engine.peers, self.auto_join.rivals
        provenance = self._provenance.current
        conflicts = MembershipConflictDetector(
            self._directory.path, node, peers, provenance.origin, rivals, self._fail
        )
        if self._settings.alone:
            conflicts.clear()
        else:
            peers.on_foreign_cluster = conflicts.on_handshake
            conflicts.load()
            if (
                provenance.awaits_claims or rivals.ignored_id
            ) and self._settings.host not in LOOPBACK_HOSTS:
                peers.hears_all_claims = provenance.awaits_claims
                with contextlib.suppress(TimeoutError):
                    # The members of such a cluster redial at least this often.
                    async with asyncio.timeout(limits.PEER_BACKOFF_MS_MAX / 1000):
                        await conflicts.confirmed.wait()
                peers.hears_all_claims = False
        self._provenance.mark_claims_awaited()

    def poll(self) -> None:
        """Persist what the next start must know. Call this on every tick."""
        self.auto_join.rivals.poll()
        node = self._engine.node
        # During a membership change, either configuration may prevail, so count the larger one.
        known = (node.applier.applied_configuration, node.core.configuration)
        self._identity.persist_voter_count(max(len(each.voters) for each in known))

    @contextlib.contextmanager
    def background_tasks(
        self, stopping: asyncio.Event, restart: Callable[[], None]
    ) -> Iterator[None]:
        """Run --auto-join and --auto-remove. restart: stops the server, and starts it again."""
        rounds = start_task(self._join_automatically(stopping, restart))
        removals = start_task(self.departures.remove_unlisted())
        try:
            yield
        finally:
            rounds.cancel()
            removals.cancel()

    async def _join_automatically(
        self, stopping: asyncio.Event, restart: Callable[[], None]
    ) -> None:
        """Run the rounds of --auto-join, and restart the server if they call for it."""
        auto_join = self.auto_join
        if not self._settings.auto_join:
            return

        def has_new_address() -> bool:
            own_address = replace(self._settings, cluster=auto_join.listed).own_address
            return own_address != self._settings.own_address and auto_join.may_change_address

        await run_rounds(auto_join, ListSource(self._settings), self._engine, has_new_address)
        if stopping.is_set():
            return
        if auto_join.must_discard_data:
            logger.warning("this node was removed and is listed again: discarding its old data")
            try:
                self._directory.discard_at_next_open()
            except StorageError as error:
                self._fail(error)
        else:
            logger.info("this node's entry in the --cluster list has changed: restarting")
        restart()
