"""RESP clients that pipeline commands after HELLO 3 ASYNCWAIT, and check that they take effect in order.

Each pipeline has locks that no other client uses, so the order of its commands determines every reply. The
checks use only what the client sent and was told.
"""

import asyncio
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import hiredis

from tests.framework.wire import command
from tests.simulation.sim.environment.world import MS, Violation
from tests.simulation.sim.pipelines.tcp import Endpoint

if TYPE_CHECKING:
    from tests.simulation.sim.pipelines.scenario import PipelineSimulation

_WAIT_MS = 2_000
_WAIT = f"WAIT {_WAIT_MS} REQUEST {{id}}"
_COMMANDS = {
    "wait": f"LOCK.ACQUIRE {{key}} me REENTRANT {_WAIT}",
    "try": "LOCK.ACQUIRE {key} me REENTRANT",
    "release": "LOCK.RELEASE {key} me",
    "get": "LOCK.GET {key}",
    "script": "EVAL_RO return(redis.call('exists',KEYS[1])) 1 {key}",
    "wait for another": f"LOCK.ACQUIRE {{id}} me TTL 100 {_WAIT}",
    "ping": "PING",
    "block": "LOCK.ACQUIRE {key}/held rival",
    "queue": f"LOCK.ACQUIRE {{key}}/held me {_WAIT}",
    "cancel": "LOCK.CANCEL {key}/held me",
}
_MIX = ("wait", "wait", "try", "release", "get", "script", "ping", *["wait for another"] * 3)
_REJECTIONS = ("BUSY", "CLUSTERDOWN", "LOADING", "NOPERM")
_PENDING: Any = "PENDING"


@dataclass
class _Call:
    kind: str
    result: Any = _PENDING
    """The reply, or for a wait its pushed result. An error is its code, as a `str`."""
    finished_at: int = 0


class PipelineClient(asyncio.Protocol):
    """One connection. When it closes, the simulation starts another."""

    def __init__(self, simulation: PipelineSimulation, name: str) -> None:
        self.name = name
        self.calls: dict[bytes, _Call] = {}
        """The unfinished pipeline, by REQUEST ID."""
        self._simulation, self._world = simulation, simulation.world
        self._rng = simulation.world.rng(name)
        self._reader = hiredis.Reader(notEnoughData=_PENDING)
        self._unanswered: deque[_Call] = deque()
        self._started_at = 0

    def connection_made(self, transport: Any) -> None:
        self.transport: Endpoint = transport
        self._send(_Call("hello"), "HELLO 3 ASYNCWAIT")
        self._start_pipeline()

    def connection_lost(self, error: Exception | None) -> None:
        self.calls = {}
        self._world.after(20 * MS, self._simulation.start_client)

    def _send(self, call: _Call, line: str) -> None:
        self._unanswered.append(call)
        self.transport.write(command(*line.split()))

    def _start_pipeline(self) -> None:
        rng, key = self._rng, f"{self.name}/{self._world.now}"
        if self._simulation.faults.is_stopped or self.transport.is_closing():
            self.transport.close()
        elif rng.random() < 0.15:
            self._acquire_and_leave(key)
        else:
            kinds = rng.choices(_MIX, k=rng.choice((1, 3, 6)))
            if rng.random() < 0.2:
                kinds = ["block", "queue", *kinds[: rng.randrange(2)], "cancel"]
            self._started_at, gap = self._world.now, rng.choice((0, 0, 5 * MS, 40 * MS))
            for number, kind in enumerate(kinds):
                id = f"{key}/{number}"
                call = self.calls[id.encode()] = _Call(kind)
                self._world.after(
                    number * gap, self._send, call, _COMMANDS[kind].format(key=key, id=id)
                )

    def _acquire_and_leave(self, key: str) -> None:
        """Ask for a lock that only a disconnect can end, and disconnect without waiting for the reply."""
        acquire = f"LOCK.ACQUIRE {key} me TTL 0 ONCLOSE RELEASE"
        for line in self._rng.choice(
            ([acquire], [f"{acquire} WAIT 100"], ["MULTI", acquire, "EXEC"])
        ):
            self._send(_Call("abandoned"), line)
        self._world.after(self._rng.randrange(30 * MS), self.transport.close)

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not _PENDING:
            if isinstance(reply, list) and reply[0] == b"wait":
                if reply[2]:
                    self._record(self.calls.get(reply[2]), reply[3])
            elif reply == b"WAITING":
                self._unanswered.popleft()
            else:
                self._record(self._unanswered.popleft(), reply)
        calls = list(self.calls.values())
        if calls and all(call.finished_at for call in calls):
            self._check(calls)
            self.calls = {}
            self._world.after(1 + self._rng.randrange(60 * MS), self._start_pipeline)

    def _record(self, call: _Call | None, reply: Any) -> None:
        if call is None or call.finished_at:
            raise Violation(f"H11: {self.name} gets a second result, {reply}")
        is_error = isinstance(reply, Exception)
        call.result, call.finished_at = (
            str(reply).split()[0] if is_error else reply,
            self._world.now,
        )
        self._simulation.coverage[call.result if is_error else call.kind] += 1
        if call.result == "NOPERM" and not self._simulation.may_end_login(self):
            raise Violation(f"{self.name} has all permissions, but gets {reply}")

    def _check(self, calls: list[_Call]) -> None:
        executed = [call for call in calls if call.result not in _REJECTIONS]
        # A cancellation that finishes this early has not met the wait's timeout.
        early = self._started_at + _WAIT_MS * MS // 2
        if not (
            _holds_add_up(executed)
            and _tokens_rise(executed)
            and _cancel_ends_wait(executed, early)
        ):
            shown = [(call.kind, call.result) for call in calls]
            raise Violation(f"H12: the pipeline of {self.name} took effect out of order: {shown}")


def _holds_add_up(calls: list[_Call]) -> bool:
    """Return whether each reply fits the reentrancy count that the earlier commands have left."""
    counts, is_in_doubt = {0}, False
    for call in calls:
        kind, result = call.kind, call.result
        if kind in ("get", "script"):
            # A write whose outcome is unknown precedes later writes, but may follow later reads.
            if is_in_doubt or result == "INDOUBT":
                continue
            if kind == "get":
                counts &= {0 if result is None else result.get(b"holds", 1)}
            else:
                counts = {count for count in counts if min(count, 1) == result}
        elif kind in ("wait", "try", "release"):
            change = -1 if kind == "release" else 1
            if result == "INDOUBT":
                counts, is_in_doubt = counts | {max(count + change, 0) for count in counts}, True
            elif result == "NOTHELD":
                counts &= {0}
            elif kind == "release":
                counts = {count - 1 for count in counts} & {result[b"holds"]}
            else:
                counts = {count + 1 for count in counts if result[b"status"] == b"granted"}
    return bool(counts)


def _tokens_rise(calls: list[_Call]) -> bool:
    """Return whether the waits for free locks got their fencing tokens in the order of the pipeline."""
    results = [call.result for call in calls if call.kind == "wait for another"]
    tokens = [result[b"version"] for result in results if result != "INDOUBT"]
    return tokens == sorted(tokens)


def _cancel_ends_wait(calls: list[_Call], early: int) -> bool:
    """Return False if a wait timed out although it was canceled in time."""
    by_kind = {call.kind: call for call in calls}
    wait, cancel = by_kind.get("queue"), by_kind.get("cancel")
    if wait is None or cancel is None or cancel.result == "INDOUBT" or cancel.finished_at > early:
        return True
    return isinstance(wait.result, str) or wait.result[b"status"] != b"timeout"
