"""Run the rounds of --auto-join: reread the list, probe the nodes, and log what changes.

I/O layer. `auto_join` makes the decisions.
"""

import asyncio
from collections.abc import Callable, Iterable

import structlog

from resplock import limits
from resplock.cluster.addresses import ClusterNode, split_host
from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.node import NotReadyReason
from resplock.raft.entries import Member
from resplock.server.engine import Engine
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.cluster_list import read_list
from resplock.server.membership.formation import Replies
from resplock.server.peers import Hello, Peers, Unreachable

logger = structlog.get_logger()

ROUND_INTERVAL_S = limits.AUTO_JOIN_INTERVAL_MS / 1000


async def probe_all(
    peers: Peers,
    members: Iterable[Member],
    is_enough: Callable[[Hello | str], bool] = lambda _: False,
) -> Replies:
    """Probe the members concurrently. Abandon the remaining probes after a result that `is_enough`."""

    async def probe(member: Member) -> tuple[str, Hello | str]:
        try:
            return member.id, await peers.probe(*split_host(member.peer_address), member.id)
        except Unreachable as error:
            return member.id, str(error)

    probes = [asyncio.create_task(probe(member)) for member in members]
    try:
        for finished in asyncio.as_completed(probes):
            if is_enough((await finished)[1]):
                break
        # In the order of the list, because the verification compares successive rounds.
        return dict(each.result() for each in probes if each.done())
    finally:
        for each in probes:
            each.cancel()


class ListSource:
    """The current --cluster list. It changes only with --auto-join and --cluster-file."""

    def __init__(self, settings: Settings) -> None:
        self._path = settings.cluster_file if settings.auto_join else None
        self._listed = settings.cluster
        self._error = ""

    async def read(self) -> tuple[ClusterNode, ...]:
        """Return the list. If the file is missing or invalid, log that once, and return the last list."""
        if self._path is None:
            return self._listed
        try:
            listed = await asyncio.to_thread(read_list, self._path)
        except ConfigError as error:
            if str(error) != self._error:
                logger.error("the current --cluster list stays in effect", reason=str(error))
            self._error = str(error)
            return self._listed
        if listed != self._listed or self._error:
            logger.info("--cluster list reloaded", nodes=",".join(node.id for node in listed))
        self._listed, self._error = listed, ""
        return listed


async def run_rounds(
    auto_join: AutoJoin,
    source: ListSource,
    engine: Engine,
    must_restart: Callable[[], bool],
) -> None:
    """Run rounds until the node has to start again: with an empty disk, or because `must_restart`."""
    logged: NotReadyReason | None = None
    while not (auto_join.must_discard_data or must_restart()):
        auto_join.listed = await source.read()
        replies = await probe_all(engine.peers, auto_join.start_round(), auto_join.ends_round)
        auto_join.finish_round(replies)
        if not auto_join.rivals.is_waiting:
            engine.peers.allow_links()
        engine.schedule()
        reason = engine.node.not_ready_reason or auto_join.waiting_reason()
        if reason is not None and reason != logged:
            log = logger.error if reason.state == "conflict" else logger.info
            log(reason.message, state=reason.state, advice=reason.advice)
        logged = reason
        await asyncio.sleep(ROUND_INTERVAL_S)
