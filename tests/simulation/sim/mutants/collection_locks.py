"""Mutants of locks in hashes and sorted sets, and of the scripts that acquire and release them."""

from typing import Any

from msgspec.structs import replace

from resplock.node.batches import Batch
from resplock.node.requests.pipeline import Pipeline
from resplock.operations import Eval, HasElements, KeepAlive, Number, Publish
from resplock.script import Program
from resplock.state.components.collections import Collection, Collections
from resplock.state.components.records import Element, Mode
from resplock.state.locks import renewals
from resplock.state.redis import data_types, elements, native_hashes, pubsub, scripts
from resplock.state.redis.keys import key_values
from resplock.state.redis.native import NATIVE_BY_SHAPE
from resplock.state.store import Store
from resplock.state.table import LockTable
from resplock.types import LockName, key_of
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with, mutate_restored
from tests.simulation.sim.scenarios import LIBRARIES
from tests.simulation.sim.workloads import library_scripts

_CLOCKS = LIBRARIES | {"faults": {"clock-jump": 800 * MS, "kill": 2000 * MS}}


def _set_versions(found: Collection, version: int) -> None:
    for name, element in list(found.elements.items()):
        found.put(name, replace(element, version=version))


# --- fencing tokens ------------------------------------------------------------------------------


@mutant_with(**LIBRARIES)
def hash_renewal_changes_fencing_token(patch: Patch) -> None:
    """I17: a watchdog's renewal changes the fencing token, so the holder's writes are rejected."""
    real = key_values.set_deadline

    def set_deadline(store: Store, name: LockName, *others: Any) -> None:
        real(store, name, *others)
        if store.collections.get(name) is not None:
            found = store.collections.writable(name)
            _set_versions(found, store.next_version(0))
            elements.finish_write(store, name, found, 0)

    patch.setattr(key_values, "set_deadline", set_deadline)


@mutant_with(**LIBRARIES)
def element_update_changes_fencing_token(patch: Patch) -> None:
    """I17: reentering a lock, or changing a member's score, issues a new fencing token."""
    real = elements.put

    def put(
        store: Store, name: LockName, found: Collection, element: bytes, value: Any, index: int
    ) -> bool:
        is_new = real(store, name, found, element, value, index)
        if not is_new:
            changed = replace(found.elements[element], version=store.next_version(index))
            found.put(element, changed)
        return is_new

    patch.setattr(elements, "put", put)


@mutant_with(**LIBRARIES)
def readded_member_keeps_old_fencing_token(patch: Patch) -> None:
    """I2: a re-added member keeps its old fencing token, so delayed writes of its old hold are accepted."""
    real = Collection.put
    former: dict[bytes, int] = {}

    def put(self: Collection, name: bytes, element: Element) -> None:
        if self.mode is Mode.SORTED_SET:
            element = replace(element, version=former.setdefault(name, element.version))
        real(self, name, element)

    patch.setattr(Collection, "put", put)


@mutant_with(**LIBRARIES, snapshot_entries=20)
def snapshot_loses_element_versions(patch: Patch) -> None:
    """Pitfall 23: elements lose their fencing tokens after a restart."""

    def forget(table: LockTable) -> None:
        for name in sorted(table.collections.names()):
            _set_versions(table.collections.writable(name), 0)

    mutate_restored(patch, forget)


@detected_by(
    "unit/state/redis/data_types/test_collections.py", "test_snapshot_ignores_later_element_changes"
)
def snapshot_includes_later_element_changes(patch: Patch) -> None:
    """Pitfall 22: a collection is not copied before it is changed."""

    def writable(self: Collections, name: LockName) -> Collection:
        return self._by_name.writable(name)[name]

    patch.setattr(Collections, "writable", writable)


# --- releases and their messages -----------------------------------------------------------------


@mutant_with(**LIBRARIES)
def release_message_is_not_published(patch: Patch) -> None:
    """I18: waiters are not notified of a release, and must wait for the TTL."""
    patch.setattr(pubsub, "publish", lambda store, operation: None)


@mutant_with(**LIBRARIES)
def release_is_published_while_lock_is_still_held(patch: Patch) -> None:
    """I18: a release is published while a reentrant lock is still held."""
    shape = Program(library_scripts.RELEASE).fingerprint
    real = NATIVE_BY_SHAPE[shape]

    def release(store: Store, operation: Eval, index: int) -> Any:
        answer = real(store, operation, index)
        if answer is not None and answer.resp2 == b":0\r\n":
            channel = key_of(operation.names[1])
            pubsub.publish(store, Publish(channel, operation.arguments[0]))
        return answer

    patch.setitem(NATIVE_BY_SHAPE, shape, release)


# --- the native fast path for Redisson's scripts -------------------------------------------------


@mutant_with(**LIBRARIES)
def native_script_releases_lock_held_twice(patch: Patch) -> None:
    """I7: the fast path ignores the hold count, which the interpreter would decrement."""
    real = native_hashes._release_last_hold

    def end_last(store: Store, operation: Eval, index: int) -> bool:
        found = store.collections.get(operation.names[0])
        holder = operation.arguments[2]
        if found is not None and holder in found.elements:
            found = store.collections.writable(operation.names[0])
            found.put(holder, replace(found.elements[holder], value=b"1"))
        return real(store, operation, index)

    patch.setattr(native_hashes, "_release_last_hold", end_last)


@mutant_with(**LIBRARIES | {"faults": {"kill": 700 * MS, "partition": 900 * MS}})
def native_script_sets_no_release_latch(patch: Patch) -> None:
    """I7: a retried release gets the reply for a lost lock."""
    patch.setattr(native_hashes, "_set_latch", lambda *_: None)


@mutant_with(**LIBRARIES)
def native_script_does_not_count_grants(patch: Patch) -> None:
    """I10: INFO differs from that of a node that interpreted the script."""
    real = native_hashes._acquire_free_lock

    def create(store: Store, *others: Any) -> bool:
        is_done = real(store, *others)
        store.totals.acquisitions -= is_done
        return is_done

    patch.setattr(native_hashes, "_acquire_free_lock", create)


@mutant_with(**LIBRARIES)
def native_script_reads_ttl_as_seconds(patch: Patch) -> None:
    """I8: a dead holder's lock lasts 1,000 times too long."""
    real = native_hashes._parse_ttl_ms
    patch.setattr(native_hashes, "_parse_ttl_ms", lambda word: 1_000 * real(word))


# --- ownership and expiry ------------------------------------------------------------------------


@mutant_with(**LIBRARIES)
def hexists_ignores_field(patch: Patch) -> None:
    """I7: HEXISTS checks only the key, not the field."""

    def has(store: Store, query: HasElements) -> Number:
        return Number(int(store.collections.get(query.name) is not None))

    patch.setitem(data_types.QUERY_HANDLERS, HasElements, has)


@mutant_with(**LIBRARIES)
def keepalive_renews_hash_locks(patch: Patch) -> None:
    """I8: LOCK.KEEPALIVE renews hash locks, whose holder may be a dead client with the same name."""
    real = renewals.keep_alive

    def keep_alive(self: Store, operation: KeepAlive, index: int) -> Any:
        kept = real(self, operation, index)
        for name in sorted(self.collections.names()):
            lock = self.locks.get(name)
            if lock is not None and lock.holds[0].owner == operation.owner:
                renewals.set_ttl(self, name, lock, lock.holds[0], operation.ttl_ms)
        return kept

    patch.setattr(renewals, "keep_alive", keep_alive)


@mutant_with(**LIBRARIES)
def expired_member_stays_in_sorted_set(patch: Patch) -> None:
    """I1: an expired member is not removed, so no other client gets the lock."""
    real = elements.remove_ranked

    def remove_ranked(
        store: Store,
        name: LockName,
        found: Collection,
        begin: int,
        end: int,
        event: str,
        index: int,
    ) -> Any:
        return real(store, name, found, begin, max(begin, end - 1), event, index)

    patch.setattr(elements, "remove_ranked", remove_ranked)


@mutant_with(**_CLOCKS)
def sorted_set_expiry_follows_wall_clock(patch: Patch) -> None:
    """I8: after TIME, a script's absolute expiry times follow the wall clock instead of TIME's clock."""
    real = scripts.ScriptContext._time

    def time(self: scripts.ScriptContext) -> Any:
        now = real(self)
        self.ledger.unix_offset_ms = self._unix_offset_ms
        return now

    patch.setattr(scripts.ScriptContext, "_time", time)


@mutant_with(**LIBRARIES)
def deleted_key_keeps_elements(patch: Patch) -> None:
    """I17: a deleted key keeps its elements, so the next holder finds the previous one."""
    patch.setattr(Collections, "remove", lambda self, name: self.get(name))


@detected_by(
    "unit/node/requests/test_contended_fast_path.py", "test_deposed_leader_does_not_fast_reject"
)
def deposed_leader_rejects_script_from_stale_state(patch: Patch) -> None:
    """H1: a deposed leader rejects a script for a hash lock that was released under the new leader."""
    real = Pipeline.add_fast_rejected

    def refused_without_entry(pipeline: Pipeline, run: Batch, *arguments: Any) -> None:
        real(pipeline, run, *arguments)
        pipeline.on_read_confirmed(run.read_id)

    patch.setattr(Pipeline, "add_fast_rejected", refused_without_entry)
