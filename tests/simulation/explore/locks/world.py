"""The real state machine, with clients and stalled nodes around it.

Pure. Commands are bound by the real parser, and replies are encoded for RESP3, so the oracles see what a
client sees. The world stands in for the nodes, each of which has one connection:

- A closed connection leaves a *backlog*: its stalled command, if any, then its `Disconnect`, and then a
  `RevokeUndelivered` for each grant that a blocking command could not deliver. A backlog reaches the log in
  order, at any later time. A client's cancellation is a backlog of its own.
- A connection that the state machine wants closed (`must_disconnect`) is closed immediately.

Replies on open connections take no time. Between steps, the state exists only as a snapshot, so every
command runs on a restored state machine.
"""

from functools import cache, lru_cache
from string import Template
from typing import Any, NamedTuple

import hiredis
from msgspec.structs import replace

from resplock import levels
from resplock import operations as ops
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import find
from resplock.resp.replies import encode_result
from resplock.state import snapshots
from resplock.state.components.records import CachedReply, Lock, QueueEntry
from resplock.state.table import LockTable
from resplock.types import LockName, key_of
from tests.framework.belief_reader import ACQUIRES, BeliefReader, Call, parse
from tests.framework.beliefs import Hold
from tests.simulation.explore.locks.steps import Action, Fate, Script, Step

BACKLOGS_MAX = 2
"""With this many backlogs, clients cause no further faults."""
REENTRIES_MAX = 2
type Words = tuple[str, ...]


class Message(NamedTuple):
    """One copy of a client's command."""

    words: Words
    call: Call


class Backlog(NamedTuple):
    connection: int
    items: tuple[Message | ops.Disconnect | ops.RevokeUndelivered, ...]


class _Records(NamedTuple):
    """The immutable records of a state machine, which outlive it."""

    locks: dict[LockName, Lock]
    waiters: dict[int, QueueEntry]
    replies: list[CachedReply]
    attached: set[ops.ClientId]
    """The clients that have a waiter or an ONCLOSE RELEASE hold."""


def _records(table: LockTable) -> _Records:
    attached = {*table.queues.by_client.keys, *table.on_close_holds.keys}
    return _Records(
        dict(iter(table.locks)),
        dict(table.queues.entries),
        table.reply_cache.oldest_first(),
        attached,
    )


def client_id(connection: int) -> ops.ClientId:
    return ops.ClientId(f"n{connection}", 1, connection)


@cache
def sender(connection: int, level: int) -> bytes:
    """Return a connection's sender. Once senders have tags, all connections share one address and port."""
    if level >= levels.RELEASE_0_12:
        return ops.pack_sender(b"default", b"", "client:1", client_id(connection))
    return ops.pack_sender(b"default", b"", f"client:{connection}")


def snapshot(table: LockTable) -> tuple[bytes, ...]:
    return tuple(iter(snapshots.TableSnapshot(table).next_chunk, None))


@lru_cache(maxsize=10_000)
def _bind(words: Words, database: int, connection: int) -> ops.Operation:
    argv = [word.encode() for word in words]
    operation = find(argv).bind(argv, database)
    if is_connection_bound(operation):
        return replace(operation, options=replace(operation.options, client=client_id(connection)))
    return operation


def _as_reply(answer: ops.Answer) -> Any:
    reader = hiredis.Reader()
    reader.feed(encode_result(answer, 3))
    return reader.gets()


class World:
    """One state of the search. Only `after` may be used to change it."""

    def __init__(self, level: int, database: int) -> None:
        table = LockTable()
        table.raise_level(level)
        self.chunks, self.database = snapshot(table), database
        self.level = level
        self.now_ms = self.index = 1
        self.serial = 0  # the last number given to a connection or a request
        self.reader = BeliefReader()
        self.connections: dict[str, tuple[int, ...]] = {}
        """The open connections of each owner, the current one first. 0 is one that is not open yet."""
        self.unanswered: tuple[Message, ...] = ()
        """The requests that their clients have yet to repeat or cancel."""
        self.dropped: tuple[Message, ...] = ()
        """The waits without REQUEST whose connection has closed. They end with the last backlog."""
        self.blocked: dict[int, Message] = {}  # by ticket
        self.backlogs: tuple[Backlog, ...] = ()
        self.lagging_since_ms = 0
        self.is_full = self.is_restored = False
        self.backup: tuple[bytes, ...] = ()
        self.transcript: list[str] | None = None
        self.records = _records(table)
        self.table: LockTable | None = None
        """The state machine, if the last step needed it, until `discard_table`."""
        self.is_snapshot_checked = False

    def after(self, step: Step) -> World:
        """Return the world after a possible step. Raises AssertionError if the step breaks a rule."""
        new = World.__new__(World)
        new.__dict__ = self.__dict__ | {
            "reader": self.reader.copy(),
            "connections": self.connections.copy(),
            "blocked": self.blocked.copy(),
            "table": None,
        }
        new._take(step)
        if new.table is not None:
            self.is_snapshot_checked, new.is_snapshot_checked = True, False
            new._close_former_ties(new.table)
            new.chunks = snapshot(new.table)
        new._skip_idle_disconnects()
        new._check_beliefs()
        return new

    def discard_table(self) -> None:
        """Free the state machine, which is much larger than its snapshot."""
        if self.table is not None:
            self.table.break_cycles()
            self.table = None

    def _restored_table(self) -> LockTable:
        if self.table is None:
            self.table = snapshots.restore(iter(self.chunks))
            if not self.is_snapshot_checked:
                assert _records(self.table) == self.records, (
                    "the snapshot has lost part of the state"
                )
        return self.table

    # --- which steps are possible ----------------------------------------------------------------

    def is_possible(self, step: Step) -> bool:
        action, owner = step.action, step.owner
        if action in (Action.ARRIVE, Action.NODE_GONE):
            return step.number < len(self.backlogs)
        if action in (Action.BACKUP, Action.RESTORE):
            return not self.is_restored and bool(self.backup) == (action is Action.RESTORE)
        if not owner or action is Action.SWITCH:
            return True
        is_fault = step.fate is not Fate.ANSWERED or action in (Action.ABANDON, Action.CLOSE)
        if is_fault and len(self.backlogs) >= BACKLOGS_MAX:
            return False
        connection = self.connections.get(owner, (0,))[0]
        if action is Action.CLOSE:
            return client_id(connection) in self.records.attached
        if any(each.call.connection == connection for each in self.blocked.values()):
            return False
        # A client repeats or abandons a request before it sends another.
        if (pending := self._oldest_unanswered(owner)) is not None:
            if action is Action.REUSE:
                return self._may_send(owner, step.commands[0])
            return action is Action.RETRY or (
                action is Action.ABANDON and pending.words[0] in ACQUIRES
            )
        return action is Action.SEND and all(self._may_send(owner, each) for each in step.commands)

    def _may_send(self, owner: str, command: str) -> bool:
        if "REENTRANT" in command:
            held = self.reader.beliefs.held
            return all(
                held[each].count < REENTRIES_MAX for each in self.reader.known_holds(owner, "x")
            )
        return all(self.reader.known_holds(owner, key) for key in "xy" if f"${key}" in command)

    def _oldest_unanswered(self, owner: str) -> Message | None:
        return next((each for each in self.unanswered if each.call.command.owner == owner), None)

    # --- steps -----------------------------------------------------------------------------------

    def _take(self, step: Step) -> None:
        match step.action:
            case Action.SEND:
                self._send(step)
            case Action.RETRY | Action.ABANDON:
                self._resolve(step)
            case Action.REUSE:
                self._reuse(step)
            case Action.SWITCH:
                current, other = (*self.connections.get(step.owner, (0,)), 0)[:2]
                self.connections[step.owner] = (other, current)
                self._note(f"{step.owner} {step.action.value}")
            case Action.CLOSE:
                self._note(f"{step.owner} closes connection {self._connection(step.owner)}")
                self._close(self._connection(step.owner))
            case Action.ARRIVE:
                self._arrive(step.number)
            case Action.NODE_GONE:
                node = client_id(self.backlogs[step.number].connection).node
                self._note(f"the leader reports the stalled node {node} as gone")
                self._apply_internal(ops.NodeGone(node))
            case Action.TICK | Action.LAG:
                is_lag = step.action is Action.LAG
                self.lagging_since_ms = (self.lagging_since_ms or self.now_ms) if is_lag else 0
                self.now_ms += step.number
                self._note(
                    f"{step.number} ms pass{', with a backlog of expiries' if is_lag else ''}"
                )
                self._apply_internal(ops.RecordOrigins())  # an operation without effect
            case _:
                self._operate(step.action)

    def _send(self, step: Step) -> None:
        connection = self._connection(step.owner)
        if step.script is not None:
            self._run_script(step.owner, connection, step.script)
            return
        commands = [self._words(step.owner, each) for each in step.commands]
        if len(commands) > 1:
            self._run_transaction(connection, commands)
        else:
            call = self.reader.sent(self.now_ms, connection, commands[0])
            self._transmit(Message(commands[0], call), step.fate)

    def _resolve(self, step: Step) -> None:
        """Repeat or abandon an unanswered request."""
        pending = self._oldest_unanswered(step.owner)
        assert pending is not None
        self.unanswered = tuple([each for each in self.unanswered if each is not pending])
        if step.action is Action.RETRY:
            call = pending.call._replace(connection=self._connection(step.owner))
            self._transmit(Message(pending.words, call), step.fate)
            return
        command, connection = pending.call.command, self._next_serial()
        words = ("LOCK.CANCEL", command.keys[0], step.owner, "REQUEST", command.options["REQUEST"])
        self._note(f"{connection}> {' '.join(words)}  (delayed)")
        cancellation = Message(words, self.reader.sent(self.now_ms, connection, words))
        self.backlogs += (Backlog(connection, (cancellation,)),)

    def _reuse(self, step: Step) -> None:
        """Misuse the ID of a request that has arrived. The client believes any reply except `ERR`."""
        pending, connection = self._oldest_unanswered(step.owner), self._connection(step.owner)
        assert pending is not None
        original, plain = pending.call.command, self._words(step.owner, step.commands[0])
        words = (*plain, "REQUEST", original.options["REQUEST"])
        self._note(f"{connection}> {' '.join(words)}")
        answer = self._apply(_bind(words, self.database, connection), connection)
        self._note(f"{connection}<", answer)
        command = parse(words)
        is_copy = command.keys == original.keys and (
            command.name == original.name or {command.name, original.name} <= set(ACQUIRES)
        )
        if is_copy and isinstance(answer, ops.Granted):
            self.unanswered = tuple([each for each in self.unanswered if each is not pending])
            call = Call(connection, command, pending.call.request)
            self.reader.replied(self.now_ms, call, _as_reply(answer))
        elif not is_copy and not isinstance(answer, ops.Rejected):
            if self.level >= levels.RELEASE_0_12:
                # On other keys, this is a request of its own. The oracles know a request only by its ID.
                plain = (*plain, "REQUEST", f"{words[-1]}/{command.keys[0]}")
            self._tell(connection, plain, _as_reply(answer))
        self._end_waits()

    def _transmit(self, message: Message, fate: Fate) -> None:
        connection = message.call.connection
        self._note(
            f"{connection}> {' '.join(message.words)}{f'  ({fate.value})' if fate.value else ''}"
        )
        if fate is Fate.ANSWERED:
            self._execute(message)
            return
        self.unanswered += (message,)
        if fate is Fate.STALLED:
            self._close(connection, message)
        else:
            self._close(connection)
            self._execute(message, is_written=True)

    def _arrive(self, position: int) -> None:
        connection, (item, *rest) = self.backlogs[position]
        left = (Backlog(connection, tuple(rest)),) if rest else ()
        self.backlogs = (*self.backlogs[:position], *left, *self.backlogs[position + 1 :])
        if isinstance(item, Message):
            self._note(f"{connection}> {' '.join(item.words)}  (arrives late)")
            self._execute(item)
        else:
            event = "disconnect" if isinstance(item, ops.Disconnect) else "undelivered grant"
            self._note(f"the cluster learns of the {event} of connection {connection}")
            self._apply_internal(item)

    def _operate(self, action: Action) -> None:
        self._note(action.value)
        if action is Action.MEMORY:
            self.is_full = not self.is_full
            voters = (ops.NodeMemoryLimit("n0", 1),) if self.is_full else ()
            self._apply_internal(ops.SetMemoryLimits(voters))
        elif action is Action.BACKUP:
            self.backup = self.chunks
        else:
            token_floor = self._restored_table().last_version + 1
            self.discard_table()
            self.table = snapshots.restore(iter(self.backup))
            self.table.mark_restored(token_floor)
            self.records = _records(self.table)
            # A restore excuses every belief. Only the promise that tokens rise survives it.
            highest_token, self.reader = self.reader.beliefs.highest_token, BeliefReader()
            self.reader.beliefs.highest_token = highest_token
            self.backup, self.is_restored = (), True
            assert not self.blocked, "an alphabet with RESTORE must have no waits"

    # --- commands and replies --------------------------------------------------------------------

    def _execute(self, message: Message, *, is_written: bool = False) -> None:
        """Apply a command. is_written: the node writes an immediate reply even if the client has gone."""
        connection = message.call.connection
        operation = _bind(message.words, self.database, connection)
        is_lost_hold = self._releases_lost_hold(message)
        answer = self._apply(operation, connection)
        if is_lost_hold:
            assert not isinstance(answer, ops.Released), "the release of a lost hold succeeded"
        if isinstance(answer, ops.Blocked):
            self.blocked[answer.ticket] = message
        elif not is_written:
            self._deliver(message, answer)
        self._end_waits()

    def _run_transaction(self, connection: int, commands: list[Words]) -> None:
        self._note(f"{connection}> MULTI; {'; '.join(map(' '.join, commands))}; EXEC")
        steps = tuple([_bind(words, self.database, connection) for words in commands])
        answer = self._apply(ops.Exec(steps), connection)
        self._note(f"{connection}<", answer)
        # An error means that the transaction was rolled back.
        for words, result in zip(commands, getattr(answer, "results", ()), strict=False):
            self._check_promoted(words, result)
            self._tell(connection, words, _as_reply(result))
        self._end_waits()

    def _run_script(self, owner: str, connection: int, script: Script) -> None:
        words = ("EVAL", script.source, str(len(script.keys)), *script.keys, owner)
        self._note(f'{connection}> EVAL "{script.source}" {" ".join(words[2:])}')
        database = self.database if script.database is None else script.database
        answer = self._apply(_bind(words, database, connection), connection)
        self._note(f"{connection}<", answer)
        if _as_reply(answer) == 1:
            for command, reply in script.means:
                self._tell(connection, self._words(owner, command), reply)
        self._end_waits()

    def _tell(self, connection: int, words: Words, reply: Any) -> None:
        self.reader.replied(self.now_ms, self.reader.sent(self.now_ms, connection, words), reply)

    def _deliver(self, message: Message, answer: ops.Answer, granted_ms: int | None = None) -> None:
        connection = message.call.connection
        if not self._is_open(connection) and message.words[0] != "LOCK.CANCEL":
            self._return_grant(message, answer)
            return
        self._note(f"{connection}<", answer)
        self._check_promoted(message.words, answer)
        if isinstance(answer, ops.Rejected):
            assert "REQUEST" not in answer.text, "a request has lost its ID to a later command"
        self.reader.replied(self.now_ms, message.call, _as_reply(answer), granted_ms)
        # After `queued`, INDOUBT or OOM, the client has to ask again.
        if self.reader.requests[message.call.request].is_open and message.words[0] != "LOCK.CANCEL":
            self.unanswered += (message,)

    def _return_grant(self, message: Message, answer: ops.Answer) -> None:
        """Do what a node does with the result of a blocking command whose connection has closed."""
        command, connection = message.call.command, message.call.connection
        if (
            not isinstance(answer, ops.Granted)
            or "WAIT" not in command.options
            or command.name == "LOCK.ENQUEUE"
        ):
            return
        names, request = tuple(map(self._name, command.keys)), command.options.get("REQUEST", "")
        revocation = ops.RevokeUndelivered(
            names, command.owner.encode(), answer.version, request.encode()
        )
        earlier = [
            item for each in self.backlogs if each.connection == connection for item in each.items
        ]
        others = [each for each in self.backlogs if each.connection != connection]
        self.backlogs = (*others, Backlog(connection, (*earlier, revocation)))

    def _end_waits(self) -> None:
        for ended in self._restored_table().take_ended_waits():
            assert ended.ticket in self.blocked, "a wait ended twice"
            self._deliver(self.blocked.pop(ended.ticket), ended.outcome, granted_ms=self.now_ms)

    def _apply_internal(self, operation: ops.Operation) -> None:
        self._apply(operation, 0)
        self._end_waits()

    def _apply(self, operation: ops.Operation, connection: int) -> ops.Answer:
        table, packed = (
            self._restored_table(),
            sender(connection, self.level) if connection else b"",
        )
        if self.lagging_since_ms:
            # A real backlog needs thousands of locks. Instead, the entry starts when nothing was due yet.
            table.set_clock(self.lagging_since_ms)
            # This omits the cleanup after disconnects, which uses the same budget, and so has to wait too.
            table._start_entry(self.index, self.lagging_since_ms)
            table.rates.sample(self.lagging_since_ms)
            table.set_clock(self.now_ms)
            table.expiries_left, table.sender = 0, packed
            answer = table._apply_operation(operation, self.index)
        else:
            [answer] = table.apply(self.index, self.now_ms, [operation], ops.Senders((packed,)))
        self.index += 1
        self.records = _records(table)
        return answer

    # --- connections -----------------------------------------------------------------------------

    def _connection(self, owner: str) -> int:
        """Return the owner's current connection, and open it if necessary."""
        current, *other = self.connections.get(owner, (0,))
        self.connections[owner] = (current or self._next_serial(), *other)
        return self.connections[owner][0]

    def _is_open(self, connection: int) -> bool:
        return any(connection in each for each in self.connections.values())

    def _close(self, connection: int, *stalled: Message) -> None:
        for owner, open_ones in self.connections.items():
            self.connections[owner] = tuple(
                [0 if each == connection else each for each in open_ones]
            )
        for waiting in self.blocked.values():
            if waiting.call.connection != connection:
                continue
            if "REQUEST" in waiting.call.command.options:
                self.unanswered += (waiting,)
            else:
                self.dropped += (waiting,)
        self.reader.closed(self.now_ms, connection)
        self.backlogs += (
            Backlog(connection, (*stalled, ops.Disconnect((client_id(connection),)))),
        )

    def _close_former_ties(self, table: LockTable) -> None:
        for connection in [
            each for open_ones in self.connections.values() for each in open_ones if each
        ]:
            if table.must_disconnect(client_id(connection)):
                self._note(f"the server closes connection {connection}")
                self._close(connection)

    def _skip_idle_disconnects(self) -> None:
        """Drop each `Disconnect` that is next in its backlog, but has nothing to end, to save a step."""
        backlogs = []
        for connection, items in self.backlogs:
            is_idle = (
                isinstance(items[0], ops.Disconnect)
                and client_id(connection) not in self.records.attached
            )
            if rest := items[is_idle:]:
                backlogs.append(Backlog(connection, rest))
        self.backlogs = tuple(backlogs)

    # --- checks ----------------------------------------------------------------------------------

    def _check_beliefs(self) -> None:
        beliefs = self.reader.beliefs
        beliefs.check_holds_exist(self.now_ms, self._exists)
        beliefs.forget_ended(self.now_ms, self._exists)
        # During a backlog of expiries, the cleanup after a disconnect is not finished.
        if self.backlogs or self.lagging_since_ms:
            return
        for each in self.dropped:
            self.reader.replied(self.now_ms, each.call, hiredis.ReplyError("UNBLOCKED"))
        self.dropped = ()
        if self.reader.is_settled and not self.is_restored:  # a backup brings released holds back
            beliefs.check_no_orphans(
                (key, hold.version, hold.reentry_count)
                for name, lock in self.records.locks.items()
                for hold in lock.holds
                # A client that has used SET knows of its hold, but not of the token.
                if Hold(hold.owner.decode(), key := key_of(name).decode(), 0) not in beliefs.held
            )

    def _exists(self, believed: Hold) -> bool:
        lock = self.records.locks.get(self._name(believed.key))
        hold = lock.hold_of(believed.client.encode()) if lock else None
        # During a backlog, an expired hold is still stored. 0 means no token, and no expiry.
        return (
            hold is not None
            and believed.token in (0, hold.version)
            and not 0 < hold.ends_ms <= self.now_ms
        )

    def _releases_lost_hold(self, message: Message) -> bool:
        """Return whether a command is the first release since the owner's grant, and that hold has ended."""
        command = message.call.command
        if command.name != "LOCK.RELEASE" or self._exists(Hold(command.owner, command.keys[0], 0)):
            return False
        if "REQUEST" in command.options:  # a copy gets the original reply
            return False
        for request, earlier in reversed(self.reader.requests.items()):
            if earlier.command.owner == command.owner and command.keys[0] in earlier.command.keys:
                if earlier.added:
                    return (
                        "VERSION" not in command.options
                    )  # a token may name an earlier, released hold
                if earlier.command.name == "LOCK.RELEASE" and request != message.call.request:
                    break
        return False

    def _check_promoted(self, words: Words, answer: ops.Answer) -> None:
        if isinstance(answer, ops.Released) and answer.promoted is not None:
            promoted = Hold(answer.promoted.decode(), words[1], 0)
            assert self._exists(promoted), "`promoted` names an owner that does not hold the lock"

    # --- helpers ---------------------------------------------------------------------------------

    def _next_serial(self) -> int:
        self.serial += 1
        return self.serial

    def _name(self, key: str) -> LockName:
        return LockName(bytes([self.database]) + key.encode())

    def _words(self, owner: str, command: str) -> Words:
        values: dict[str, object] = {"owner": owner, "previous": f"r{self.serial}"}
        if "$sequence" in command:
            values["sequence"] = self._next_serial()
        if "$request" in command:
            values["request"] = f"r{self._next_serial()}"
        for key in "xy":
            if f"${key}" in command:
                values[key] = self.reader.known_holds(owner, key)[-1].token
        return tuple(Template(command).substitute(values).split())

    def _note(self, line: str, answer: ops.Answer | None = None) -> None:
        if self.transcript is not None:
            self.transcript.append(line if answer is None else f"{line} {_show(_as_reply(answer))}")


def _show(reply: Any) -> str:
    if isinstance(reply, dict):  # the other fields are advice
        return " ".join(f"{_show(name)} {_show(value)}" for name, value in list(reply.items())[:3])
    if isinstance(reply, list):
        return "; ".join(map(_show, reply))
    return reply.decode() if isinstance(reply, bytes) else "nil" if reply is None else str(reply)
