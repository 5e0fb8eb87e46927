"""Incorrect servers that the checker must detect, and a server whose wall clock is behind."""

import time
from collections.abc import Callable
from fnmatch import fnmatchcase

from msgspec.structs import replace

from resplock.server.handlers import history as handlers
from resplock.server.history import ranking, rows
from resplock.state.journal.journal import Journal
from resplock.state.journal.losses import Losses
from resplock.state.journal.sampling import GapLog
from resplock.state.journal.waits import WaitTracker
from tests.campaigns.history.journal import SKEW_MS
from tests.framework.mutation import Registry, with_patches

MUTANTS = Registry()
mutant = MUTANTS.add


@mutant
def merge_duplicates_records() -> None:
    """The merge does not recognize that several nodes have recorded the same hold."""
    rows.HoldRow.identity = property(id)


@mutant
def merge_orders_by_wall_clock() -> None:
    """The merge sorts holds by their start time, instead of by their fencing token."""
    merge = handlers.merge

    def merge_by_time(*arguments, **options):
        reply = merge(*arguments, **options)
        reply.get("holds", []).sort(key=lambda hold: -hold["acquired_at"])
        return reply

    handlers.merge = merge_by_time


@mutant
def journal_drops_records_silently() -> None:
    """All nodes lose about one hold in ten, and declare no gap."""
    take = Journal.take

    def take_most(journal):
        holds, waits = take(journal)
        return [each for each in holds if each.hold.version % 10], waits

    Journal.take = take_most


@mutant
def sampling_declares_no_gap() -> None:
    """The records that sampling drops are not declared as gaps."""
    GapLog.collect = lambda *_: None


@mutant
def ranking_truncates_before_acl_filter() -> None:
    """A node selects the most contended locks, and only then removes those that the caller may not read."""
    rank = ranking.rank

    def rank_then_filter(store, query):
        locks, kinds = rank(store, replace(query, readable=None))
        if query.readable is None:
            return locks, kinds
        patterns = [each.decode() for each in query.readable]
        top = sorted(locks, key=lambda each: -each.waited_ms)[: query.count]
        return [each for each in top if any(fnmatchcase(each.key, p) for p in patterns)], kinds

    ranking.rank = rank_then_filter


@mutant
def ranking_understates_waiting() -> None:
    """The rankings miss 10% of the waiting time."""
    take = WaitTracker.take_contentions

    def take_less(*arguments):
        contentions = take(*arguments)
        for each in contentions:
            each.waited_ms = each.waited_ms * 9 // 10
            each.caused_ms = {label: ms * 9 // 10 for label, ms in each.caused_ms.items()}
        return contentions

    WaitTracker.take_contentions = take_less


@mutant
def successors_are_sampled() -> None:
    """The hold that follows a loss is sampled like any other release."""
    Losses.take_successor = lambda *_: False


@mutant
def every_loss_counts_as_late() -> None:
    """A hold that merely expired is reported as used after the next grant."""
    note_grant = Losses.note_grant

    def note_as_late(losses, name, *arguments):
        for record in losses.by_lock.get(name, {}).values():
            if not record.late_count:
                losses.note_late(record, "release", record.ended_at + 1000)
        note_grant(losses, name, *arguments)

    Losses.note_grant = note_as_late


@mutant
def records_lack_client_names() -> None:
    """The records have the client's user and address, but not its name."""
    client = rows._client
    rows._client = lambda sender: (client(sender)[0], None, client(sender)[2])


def set_clock_behind() -> None:
    time_ns = time.time_ns
    time.time_ns = lambda: time_ns() - SKEW_MS * 1_000_000


def launcher(name: str, *more: Callable[[], None]) -> tuple[str, ...]:
    """Return the command prefix for a mutant, or for the correct server if `name` is empty."""
    return with_patches(*([MUTANTS[name].patch] if name else []), *more)
