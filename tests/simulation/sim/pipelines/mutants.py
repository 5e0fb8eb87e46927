"""Mutants of the peer links and client connections: bugs, most of them released, for these scenarios."""

from collections.abc import Callable
from functools import partial

from resplock import limits
from resplock.node import Node
from resplock.node.blocking.connection_lease import ConnectionLease
from resplock.node.cluster.failure_detector import FailureDetector
from resplock.node.forwarder import Forwarder
from resplock.node.lease_renewals import LeaseRenewals
from resplock.node.pacing import Pacing
from resplock.node.requests import backlog, forwarded_outcomes
from resplock.node.requests.forwarded_queries import ForwardedQueries
from resplock.raft import replication
from resplock.server.clients import scheduler, write_window
from resplock.server.clients.connection import Connection
from resplock.server.clients.messaging.liveness import LivenessWatches
from resplock.server.clients.write_window import WriteWindow
from resplock.server.handlers import connection as connection_handlers
from resplock.server.peers.links import Link
from tests.simulation.sim.mutants.mutation import MUTANTS, Mutation, Patch, detected_by, edit_source
from tests.simulation.sim.pipelines.scenario import (
    HolderSimulation,
    PipelineSimulation,
    ThrottledSimulation,
    WatcherSimulation,
    simulate_in,
)
from tests.simulation.sim.pipelines.simulations import LinkSimulation
from tests.simulation.sim.pipelines.steady_scenario import SteadySimulation


def mutant(
    rule: str, scenario: type[LinkSimulation] = PipelineSimulation
) -> Callable[[Mutation], Mutation]:
    """Register a mutant that violates `rule` in most seeds of `scenario`."""
    return partial(MUTANTS.add, scenario=partial(simulate_in, scenario), rule=f"{rule}:")


@detected_by("unit/server/peers/test_sessions.py", "test_frames_of_abandoned_session_are_dropped")
def frames_of_second_session_are_delivered(patch: Patch) -> None:
    """A receiver takes an abandoned session for the peer's next one."""
    edit_source(patch, Link.start_receiving, "if self.receiving is not None:", "if False:")


@detected_by(
    "unit/server/peers/test_sessions.py", "test_frames_behind_late_handshake_reply_are_dropped"
)
def dial_outlives_its_link(patch: Patch) -> None:
    """Old frames arrive behind a delayed handshake reply."""
    patch.setattr(Link, "_may_be_abandoned", lambda link, session: False)


@detected_by(
    "unit/node/test_broken_links.py", "test_late_handshake_of_dead_process_releases_no_lock"
)
def handshake_proves_restart(patch: Patch) -> None:
    """The late handshake of a dead process makes its successor count as exited."""
    edit_source(patch, FailureDetector.on_restart, "self.replaced[node]", "self._exited[node]")


@detected_by("unit/server/peers/test_sessions.py", "test_frames_of_replaced_process_are_dropped")
def dial_outlives_its_acceptor(patch: Patch) -> None:
    """A dead process's acknowledgment arrives behind its delayed handshake reply."""
    edit_source(patch, Link.session_up, "self._dial_at_link_up", "0")


@mutant("H12")
def command_overtakes_wait(patch: Patch) -> None:
    """A connection runs later commands while its waits are in flight."""
    patch.setattr(scheduler, "may_follow_wait", lambda command, argv: True)


@detected_by(
    "unit/node/test_broken_links.py",
    "test_lost_wait_is_not_resubmitted_after_later_wait_of_its_connection",
)
def lost_wait_is_resubmitted_after_later_one(patch: Patch) -> None:
    """The waits of one connection count as unrelated clients."""
    patch.setattr(forwarded_outcomes, "wait_group_of", lambda client: None)


@mutant("H13")
def lost_batch_waits_for_timeout(patch: Patch) -> None:
    """After a broken link, a follower sends nothing that would reveal a lost batch."""
    patch.setattr(Forwarder, "_reveal_losses", lambda forwarder, leader: None)


@detected_by(
    "unit/node/blocking/test_waiting.py",
    "test_lost_acquire_of_disconnected_client_is_not_resubmitted",
)
def transaction_is_resubmitted_after_disconnect(patch: Patch) -> None:
    """The check for disconnected clients ignores the steps of a transaction."""
    patch.setattr(backlog, "Exec", ())


@detected_by(
    "unit/node/blocking/test_connection_lease.py", "test_pause_ends_lease_unless_node_is_sole_voter"
)
def leader_keeps_holders_until_it_steps_down(patch: Patch) -> None:
    """As in 0.8.0, a leader never counts as cut off, although it waits long for a slow follower."""
    edit_source(patch, ConnectionLease.expire, "is_sole_voter", "is_leader")


@detected_by(
    "unit/node/blocking/test_connection_lease.py",
    "test_applying_own_node_gone_closes_connection_within_lease",
)
def follower_keeps_holders_until_it_is_isolated(patch: Patch) -> None:
    """As in 0.8.0, a follower's timer is independent of the leader's, and it ignores its own `NodeGone`."""
    real = Node.start_turn

    def start_turn(node: Node, now_ms: int, unix_ms: int) -> None:
        if not node.core.is_leader:
            node.connection_lease._renewed_ms = now_ms if node.isolated_ms is None else 0
        real(node, now_ms, unix_ms)

    patch.setattr(Node, "start_turn", start_turn)
    patch.setattr(ConnectionLease, "on_applied", lambda lease, operations: None)


@detected_by(
    "unit/node/blocking/test_connection_lease.py",
    "test_connection_closes_before_its_lock_is_released",
)
def leader_renews_lease_without_quorum(patch: Patch) -> None:
    """A deposed leader confirms renewals before a quorum has replied to its heartbeats."""
    edit_source(patch, LeaseRenewals._confirm, "core.start_round()", "0")


@mutant("H14", HolderSimulation)
def lease_is_never_renewed(patch: Patch) -> None:
    """A healthy node disconnects its holders."""
    patch.setattr(LeaseRenewals, "_request", lambda renewals, now_ms: None)


@mutant("H15", WatcherSimulation)
def lagging_follower_keeps_watchers(patch: Patch) -> None:
    """As in 0.8.0, contact with the leader is enough, although the node has not applied an expiry."""
    edit_source(patch, ConnectionLease.expire, "self._applied_ms <= limit_ms", "False")


@mutant("H15", WatcherSimulation)
def lag_is_measured_by_heartbeats(patch: Patch) -> None:
    """A follower ignores the index in the replies to its renewals, and the heartbeats are late too."""
    edit_source(
        patch, LeaseRenewals.receive, "message.commit_index", "self._core.leader_commit_index"
    )


@detected_by(
    "unit/server/clients/test_blocked_clients.py",
    "test_ping_gets_no_reply_if_lease_has_expired_since_last_turn",
)
def ping_overtakes_lease_check(patch: Patch) -> None:
    """As in 0.8.0, a resumed node replies to PING before its next turn closes the connection."""
    patch.setattr(connection_handlers, "_close_expired_holders", lambda context: None)


@detected_by(
    "unit/server/clients/test_blocked_clients.py",
    "test_repeated_registration_does_not_extend_lease",
)
def repeated_registration_extends_lease(patch: Patch) -> None:
    """As in 0.9.0, each CLIENT ALIVE starts a full lease."""
    add = "self._lease.add(client, client.disconnect)"
    edit_source(patch, LivenessWatches.register, add, f"self._lease.remove(client); {add}")


@mutant("H16", SteadySimulation.under("overload"))
def write_window_has_fixed_size(patch: Patch) -> None:
    """As in 0.9.0, a renewal waits behind 4,096 writes per node, whatever they cost."""
    patch.setattr(write_window, "_SIZE_MIN", limits.WRITE_WINDOW_COMMANDS)


@detected_by(
    "unit/server/clients/test_write_window.py",
    "test_first_long_sync_opens_window_for_what_node_applies_meanwhile",
)
def write_window_grows_slowly_on_slow_disks(patch: Patch) -> None:
    """As in 0.10.0, the renewals of many locks need several round trips to open the window."""
    patch.setattr(Pacing, "write_window_room", 0)


@mutant("H16", SteadySimulation.under("backlog"))
def lease_renewal_waits_for_apply(patch: Patch) -> None:
    """As in 0.9.0, a renewal of the lease waits until the leader has applied its log."""
    old = "<= self._core.confirmed_round"
    is_applied = "self._unconfirmed[0].commit_index <= self._core.applied_index"
    edit_source(patch, LeaseRenewals.start_turn, old, f"{old} and {is_applied}")


@detected_by(
    "unit/raft/test_elections.py", "test_leader_waits_in_silence_for_followers_that_may_be_syncing"
)
def leader_steps_down_during_first_slow_sync(patch: Patch) -> None:
    """As in 0.9.0, the leader waits only for followers that have announced a slow sync."""
    edit_source(patch, replication.tick, "2 * replica.config.election_ticks", "0")


@detected_by(
    "unit/raft/test_elections.py", "test_leader_waits_in_silence_for_followers_that_may_be_syncing"
)
def waiting_leader_delays_election(patch: Patch) -> None:
    """A leader that gets no replies keeps sending heartbeats while it waits for its followers' syncs."""
    edit_source(patch, replication.tick, "replica.is_muted = True", "pass")


@mutant("H16", SteadySimulation.under("outage"))
def earlier_outage_closes_new_holder(patch: Patch) -> None:
    """As in 0.9.0, a node that catches up with its own `NodeGone` closes the holders that came later."""
    edit_source(patch, ConnectionLease.on_applied, "id not in self._unlogged", "True")


@detected_by("unit/node/requests/test_query_lanes.py", "test_dbsize_delays_no_other_connection")
def forwarded_reads_share_one_lane(patch: Patch) -> None:
    """As in 0.9.0, all reads through a follower wait behind one DBSIZE."""
    edit_source(patch, ForwardedQueries.add, "not keys_read_by(query)", "False")


@mutant("stale cached mode")
def wait_in_flight_leaves_cached_mode(patch: Patch) -> None:
    """A connection stays in normal mode, so its writes can pass its earlier lock wait."""
    edit_source(patch, Connection.count_waits_in_flight, "self.update_mode()", "pass")


@mutant("H13", ThrottledSimulation)
def write_window_forgets_earlier_waiter(patch: Patch) -> None:
    """A connection that waits for the window is never resumed if another one starts to wait."""
    edit_source(patch, WriteWindow.wait, ".append(resume)", " = deque([resume])")
