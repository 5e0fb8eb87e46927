"""Producers and consumers of lists and sorted sets. Consumers block with BLPOP and related commands.

Every item is unique, so `ItemChecker` can check I13 and I14. One exception is allowed: an item in transit to
a client may be lost if the client's node dies or is presumed dead, because it is unknown whether the client
received it.
"""

import random
from collections.abc import Sequence
from typing import TYPE_CHECKING

from resplock.operations import (
    Blocked,
    BlockingPop,
    BlockingPopResult,
    ClientId,
    Eval,
    ItemOffered,
    ListPush,
    NodeGone,
    Number,
    PoppedItems,
    Result,
    Unblock,
    WaitEnded,
    ZAdd,
)
from resplock.state.locks.disconnects import clients_of_gone_node
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.history import Call
from tests.simulation.sim.environment.world import MS, Violation, exponential_delay
from tests.simulation.sim.workloads.clients import Connection

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

LISTS = tuple(lock_name(0, b"list/%d" % number) for number in range(3))
SORTED_SETS = tuple(lock_name(0, b"zset/%d" % number) for number in range(2))
KEYS = (*LISTS, *SORTED_SETS)
_WAITS_MS = (0, 50, 400, 3_000)
_OVERRUN = b"""
    local item = redis.call('rpop', KEYS[1])
    local member = redis.call('zpopmin', KEYS[3])[1]
    redis.call('rpush', KEYS[2], 'nobody has pushed this')
    string.rep('too long', 10000)
    redis.call('rpush', KEYS[2], item or member)
"""
"""A script that moves an item but hits a limit halfway, so it must have no effect."""


class ItemChecker:
    """Tracks every item from push to delivery."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._waiting: dict[int, BlockingPop] = {}
        """The blocked pops by ticket, in log order."""
        self._pushed: set[bytes] = set()
        self._delivered: dict[bytes, ClientId] = {}
        self._claimed: dict[bytes, ClientId] = {}
        """The client to which each item was last handed. Only that client's node can return the item."""
        self._gone: set[ClientId] = set()
        """Clients whose node was presumed dead."""

    def record_delivery(self, id: ClientId, taken: BlockingPopResult) -> None:
        """Record that a node sent items to its client, and check that none was sent before."""
        for item in _items_in(taken):
            if item in self._delivered:
                before = self._delivered[item]
                raise Violation(
                    f"I14: {item!r} is delivered to {id}, but was already delivered to {before}"
                )
            self._delivered[item] = id

    def check_entry(
        self, entry: AppliedEntry, ended: Sequence[WaitEnded | ItemOffered], table: LockTable
    ) -> None:
        """Check an entry that was applied for the first time, with the waits that it served or ended."""
        for number, (operation, outcome) in enumerate(
            zip(entry.operations, entry.outcomes, strict=True)
        ):
            if isinstance(operation, ListPush) and isinstance(outcome, Number):
                self._pushed.update(operation.items)
            elif isinstance(operation, ZAdd) and isinstance(outcome, Number):
                self._pushed.update([item for _, item in operation.pairs])
            elif isinstance(operation, BlockingPop) and isinstance(outcome, Blocked):
                self._waiting[entry.first + number] = operation
            elif isinstance(operation, Eval) and operation.script == _OVERRUN:
                has_popped = table.locks.get(operation.names[0]) is not None
                self._simulation.coverage["scripts that hit a limit after a pop"] += has_popped
        served = [self._end(each) for each in ended]
        # After the waits, because a `NodeGone` also discards the items that its own entry has handed out.
        for operation in entry.operations:
            if isinstance(operation, NodeGone):
                self._gone.update(clients_of_gone_node(self._claimed.values(), operation))
        self._check_order([each for each in served if each], table)

    def _end(self, each: WaitEnded | ItemOffered) -> int:
        """Record an offer or the end of a wait. Return the ticket if it was offered an item, else 0."""
        self._waiting.pop(each.ticket, None)
        if isinstance(each, WaitEnded) and isinstance(each.outcome, BlockingPopResult):
            assert each.client is not None
            self._claimed.update(dict.fromkeys(_items_in(each.outcome), each.client))
            self._gone.discard(each.client)
        return each.ticket if isinstance(each, ItemOffered) else 0

    def _check_order(self, served: Sequence[int], table: LockTable) -> None:
        for ticket in served:
            delivery = table.blocked_pops.deliveries.get(ticket)
            for earlier, wanted in self._waiting.items():
                if delivery and earlier < ticket and delivery.name in wanted.names:
                    raise Violation(
                        f"I13: {ticket} got {delivery} while {earlier} is still blocked"
                    )
        for ticket, wanted in self._waiting.items():
            if any(table.locks.get(name) for name in wanted.names):
                raise Violation(
                    f"I13: {ticket} is blocked on {wanted.names}, although one has items"
                )
        if self._waiting.keys() != table.blocked_pops.waits.keys():
            raise Violation(
                f"I13: expected the blocked tickets {[*self._waiting]}, found {[*table.blocked_pops.waits]}"
            )

    def check_final_state(self, table: LockTable) -> None:
        """Check that no client is still blocked, and that no item was lost or duplicated."""
        if self._waiting or table.blocked_pops.deliveries:
            left = table.blocked_pops.deliveries
            raise Violation(
                f"H6: after convergence, {self._waiting} are blocked and {left} are in transit"
            )
        kept = {item for name in KEYS for item in items_of(table, name)}
        for item in sorted(self._pushed - kept - self._delivered.keys()):
            id = self._claimed.get(item)
            if id is None or not (id in self._gone or self._process_of(id).is_dead):
                raise Violation(f"I14: {item!r} is lost: it was last in transit to {id}")
        for item in sorted(kept & self._delivered.keys()):
            raise Violation(
                f"I14: {item!r} was delivered to {self._delivered[item]}, but is still in its list"
            )

    def _process_of(self, id: ClientId) -> Process:
        return self._simulation.connections[id].process


def items_of(table: LockTable, name: LockName) -> list[bytes]:
    """Return the items of a list or sorted set, or an empty list if the key does not exist."""
    found = table.collections.get(name)
    return [*found.items, *found.elements] if found is not None else []


def _items_in(taken: BlockingPopResult) -> tuple[bytes, ...]:
    """Return the items in the reply to a blocking pop."""
    if taken.popped is None:
        return (taken.item,)
    if isinstance(taken.popped, PoppedItems):
        return taken.popped.items
    return tuple([member for member, _ in taken.popped.pairs])


class Worker:
    """A producer or consumer, which occasionally disconnects or is unblocked."""

    def __init__(self, simulation: Simulation, number: int) -> None:
        self._simulation = simulation
        self._number = number
        self._waits = number % 3 > 0
        self._world = simulation.world
        self._rng: random.Random = self._world.rng(f"jobs/{number}")
        self._connection: Connection | None = None
        self._turn = 0
        self._created = 0
        self._is_stopped = False

    def start(self) -> None:
        self._schedule_next()

    def stop(self) -> None:
        """Stop sending commands, and disconnect."""
        self._is_stopped = True
        self._disconnect()

    def _schedule_next(self) -> None:
        self._turn += 1
        think = 300 * MS if self._waits else 600 * MS
        self._world.after(exponential_delay(self._rng, think), self._act, self._turn)

    def _act(self, turn: int) -> None:
        processes = self._simulation.processes()
        if turn != self._turn or self._is_stopped:
            return
        if not processes:
            self._schedule_next()
            return
        if self._connection is None or self._connection.process.is_dead:
            self._disconnect()
            self._connection = Connection(self, self._rng.choice(processes))
        self._send(self._connection)

    def _send(self, connection: Connection) -> None:
        command: BlockingPop | ListPush | ZAdd | Eval
        command = self._blocking_pop(connection.id) if self._waits else self._add()
        overruns = self._simulation.knobs.overruns
        if overruns and self._rng.random() < overruns:
            command = Eval(_OVERRUN, (*self._rng.sample(LISTS, 2), self._rng.choice(SORTED_SETS)))
        connection.send([Call(0, self._number, command, self._world.now)])
        self._turn += 1
        self._world.after(
            exponential_delay(self._rng, 1_500 * MS), self._interrupt_wait, self._turn
        )

    def _blocking_pop(self, client: ClientId) -> BlockingPop:
        rng = self._rng
        is_list = rng.random() < 0.6
        names = tuple(rng.sample(LISTS if is_list else SORTED_SETS, rng.choice((1, 1, 2))))
        return BlockingPop(
            names,
            rng.random() < 0.7,
            rng.choice(_WAITS_MS),
            client=client,
            kind="list" if is_list else "zset",
            count=rng.choice((None, None, 2)),
        )

    def _add(self) -> ListPush | ZAdd:
        rng = self._rng
        items = [self._item() for _ in range(rng.choice((1, 1, 2, 4)))]
        if rng.random() < 0.6:
            return ListPush(rng.choice(LISTS), tuple(items), rng.random() < 0.3)
        return ZAdd(rng.choice(SORTED_SETS), tuple([(rng.random(), each) for each in items]))

    def _item(self) -> bytes:
        self._created += 1
        return b"%d/%d" % (self._number, self._created)

    def _interrupt_wait(self, turn: int) -> None:
        """Interrupt a long wait by disconnecting, or with CLIENT UNBLOCK."""
        connection = self._connection
        if turn != self._turn or connection is None:
            return
        if self._rng.random() < 0.3 and self._waits:
            process = connection.process
            unblock = Unblock(connection.id, self._rng.random() < 0.5)
            self._world.after(1, process.call, process.node.submit, None, [unblock])
            self._world.after(1_000 * MS, self._interrupt_wait, turn)
            return
        self._disconnect()
        self._schedule_next()

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def answered(self, answers: list[tuple[Call, Result]]) -> None:
        """Schedule the next command, on a new connection if this one was rejected."""
        if self._rng.random() < 0.1 or not isinstance(answers[0][1], Number | BlockingPopResult):
            self._disconnect()
        self._schedule_next()

    def disconnected(self) -> None:
        """Schedule the next command on a new connection."""
        self._connection = None
        self._schedule_next()
