"""The search finds known bugs again: at the feature level that had them, or through a mutant."""

from binascii import crc32
from collections.abc import Callable
from typing import NamedTuple

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state.locks import acquire, cancellation, requests, ties
from tests.simulation.explore.locks import alphabets
from tests.simulation.explore.locks.alphabets import ALPHABETS
from tests.simulation.explore.locks.space import LockSpace
from tests.simulation.explore.locks.steps import Alphabet
from tests.simulation.explore.search import Outcome, Search
from tests.simulation.sim.mutants import late_requests
from tests.simulation.sim.mutants.mutation import Patch


def restored_hold_keeps_its_token(patch: Patch) -> None:
    patch.setattr(acquire, "needs_new_token", lambda store, hold, options: False)


def early_cancellation_is_forgotten(patch: Patch) -> None:
    patch.setattr(
        cancellation, "_reject_in_advance", lambda store, operation, index: ops.Cancelled(0)
    )


def address_identifies_connection(patch: Patch) -> None:
    """I65: as in 0.11.0, connections with the same source address and port count as one."""
    patch.setattr(ties, "connection_key", lambda sender: crc32(ops.unpack_sender(sender).address))


def owner_keeps_one_request(patch: Patch) -> None:
    """Not a bug: it brings the limit within the reach of a short search."""
    patch.setattr(limits, "REQUESTS_PER_OWNER", 1)


def lost_reply_releases_remaining_locks(patch: Patch) -> None:
    """The tempting way to leave no lock of a LOCK.MACQUIRE behind. A late copy gets `lost` too."""
    real = requests.replay_cached_reply

    def replay(table, cached, operation, index):
        outcome = real(table, cached, operation, index)
        for name in cached.names if isinstance(outcome, ops.Lost) else ():
            table.release(ops.Release(name, cached.owner, outcome.version), index)
        return outcome

    patch.setattr(requests, "replay_cached_reply", replay)


class Control(NamedTuple):
    alphabet: str
    violation: str
    length: int
    """The number of steps in the shortest counterexample."""
    level: int = levels.NEWEST
    mutant: Callable[[Patch], None] | None = None
    without: tuple[str, ...] = ()
    """Leaves out the steps with these words, to save time, or because another bug would be found first."""


V4, V5, V6 = levels.RELEASE_0_4, levels.RELEASE_0_5, levels.RELEASE_0_6
V7 = levels.RELEASE_0_7
EXISTS, EXCLUSION = "hold exists", "mutual exclusion"
IDLE = ("TICK", "owner='b'")
CONTROLS = {
    "renewal lets request tie hold": Control(
        "connections/renewed", EXISTS, 6, V7, without=("SEQUENCE", "KEEPALIVE")
    ),
    "keepalive undoes extension": Control("renewals/KEEPALIVE", EXISTS, 6, V7),
    "late renewal lowers stored TTL": Control("renewals/SEQUENCE", EXISTS, 8, V7),
    "request lowers stored TTL": Control(
        "renewals/ACQUIRE", EXISTS, 5, V7, without=("SEQUENCE", "STALLED", "REPLY_LOST")
    ),
    "release caches second reply": Control("ids/ENQUEUE", "REQUEST ID already", 4, V7),
    "command takes ID of waiter": Control(
        "ids/ENQUEUE", "a request has lost its ID", 4, V7, without=("DELAY",)
    ),
    "cancellation takes ID of release": Control("ids/RELEASE", "a request has lost its ID", 4, V7),
    "shared grant is replayed as exclusive": Control("ids/SHARED", EXCLUSION, 3, V7),
    "canceled step leaves its count": Control("canceled/plain", "no orphan", 2, V7),
    "late copy takes tie": Control("faults/ONCLOSE", EXISTS, 4, V6, without=(*IDLE, "ABANDON")),
    "abandoned request takes tie": Control(
        "faults/ONCLOSE", EXISTS, 5, V6, without=(*IDLE, "RETRY")
    ),
    "abandoned request ends untied hold": Control(
        "mixed/plain,ONCLOSE", EXISTS, 4, V6, without=(*IDLE, "RETRY")
    ),
    "late request ties untied hold": Control(
        "mixed/plain,ONCLOSE",
        EXISTS,
        5,
        mutant=late_requests.abandoned_request_ties_untied_hold,
        without=(*IDLE, "RETRY"),
    ),
    "connections share address and port": Control(
        "mixed/plain,ONCLOSE",
        EXISTS,
        4,
        mutant=address_identifies_connection,
        without=(*IDLE, "RETRY"),
    ),
    "request shortens delay": Control(
        "mixed/DELAY,short-DELAY", "DELAY", 5, V6, without=("STALLED", "RETRY", "ABANDON")
    ),
    "inner release ends delay": Control(
        "faults/REENTRANT+DELAY", "DELAY", 5, V6, without=("STALLED", "RETRY", "ABANDON")
    ),
    "slot beyond limit": Control("types/semaphore", EXCLUSION, 3, V6, without=("TICK",)),
    "release counts twice": Control(
        "late/reentrant-release",
        EXISTS,
        4,
        mutant=late_requests.repeated_release_counts_twice,
        without=IDLE,
    ),
    "transaction overwrites grant": Control(
        "compound/META", EXCLUSION, 3, V6, without=("$x', 'DEL x",)
    ),
    "transaction deletes grant": Control(
        "compound/META", "`promoted`", 3, V6, without=("LOCK.RENEW",)
    ),
    "script overwrites grant": Control("redis/scripts", EXCLUSION, 3, V5),
    "script overwrites overdue grant": Control(
        "redis/expiry-backlog", EXCLUSION, 4, V5, without=("TICK",)
    ),
    "script ignores SELECT": Control("redis/databases", EXISTS, 1, V4, without=("keys=(), means",)),
    "script without keys uses database 0": Control(
        "redis/databases", EXISTS, 1, V4, without=("select",)
    ),
    "cancellation ends minimum hold time": Control(
        "faults/REENTRANT+ATLEAST", "ATLEAST", 6, V6, without=("TICK", "STALLED", "RETRY")
    ),
    "canceled acquires leave hold": Control(
        "mixed/plain,REENTRANT", "no orphan", 5, V6, without=(*IDLE, "STALLED", "RETRY", "RELEASE")
    ),
    "canceled acquire is granted later": Control(
        "faults/META", "no orphan", 4, mutant=early_cancellation_is_forgotten, without=IDLE
    ),
    "evicted request counts twice": Control(
        "faults/REENTRANT", "no orphan", 4, V6, owner_keeps_one_request, without=IDLE
    ),
    "restored hold keeps token": Control(
        "operations/restore",
        "tokens rise",
        4,
        mutant=restored_hold_keeps_its_token,
        without=("TICK", "SHARED", "DELAY", "MACQUIRE"),
    ),
    "release of lost hold succeeds": Control(
        "types/lost-release", "the release of a lost hold", 5, V4
    ),
    "lost reply releases other locks": Control(
        "late/multi-key", EXISTS, 4, mutant=lost_reply_releases_remaining_locks, without=("TICK",)
    ),
}


def search(alphabet: Alphabet, depth: int, level: int = levels.NEWEST) -> tuple[Outcome, str]:
    made = Search(alphabet.name, LockSpace(alphabet, level), max_depth=depth)
    outcome = made.run()
    return outcome, made.explain(outcome)


@pytest.mark.parametrize("name", CONTROLS)
def test_search_finds_bug_but_not_its_fix(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    control = CONTROLS[name]
    alphabet = ALPHABETS[control.alphabet]
    steps = [
        each for each in alphabet.steps if not any(word in repr(each) for word in control.without)
    ]
    alphabet = alphabet._replace(steps=tuple(steps))
    with monkeypatch.context() as patch:
        if control.mutant is not None:
            control.mutant(patch)
        outcome, text = search(alphabet, control.length, control.level)
    assert str(outcome.violation).startswith(control.violation), text
    assert len(outcome.path) == control.length, text
    if control.mutant is owner_keeps_one_request:
        owner_keeps_one_request(monkeypatch)
    outcome, text = search(alphabet, control.length)
    assert outcome.violation is None, text


def test_late_release_without_token_frees_next_hold() -> None:
    """A bug of a client, which `late/release` avoids by sending VERSION."""
    steps = alphabets.sends("a", alphabets.X) + alphabets.unreliable("LOCK.RELEASE x $owner")
    _, text = search(Alphabet("client", tuple(steps)), 4)
    assert text.splitlines() == [
        "client: hold exists: a's hold of 'x' (token 2) has ended, but the client still relies on it",
        "    1> LOCK.RELEASE x a  (stalled in a node)",
        "    2> LOCK.RELEASE x a",
        "    2< NOTHELD the lock 'x' is not held",
        "    2> LOCK.ACQUIRE x a TTL 10000",
        "    2< status granted version 2 ttl_ms 10000",
        "    1> LOCK.RELEASE x a  (arrives late)",
    ]
