"""The control: Redis with asynchronous replication, on the same three hosts, with the exclusive workload.

This is the three-host deployment of the Sentinel manual, configured as follows:

- Every write is synced before the reply (`appendfsync always`).
- A primary rejects writes when no replica has acknowledged for a second (`min-replicas-to-write`).
- Replicas serve no commands, not even reads, and a client asks Sentinel again after any rejection.
- Kills and pauses affect only the Redis server of a host, never its Sentinel.

Clients send WAIT only with `--control-wait`. Redis has no LOCK commands, so a script implements them, with
the same replies.
"""

import os
import random
import re
import shutil
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.campaigns.safety.rounds import NODE_IDS, RECOVERY_DEADLINE_S
from tests.framework.cluster import ELECTION_TIMEOUT_MS, STATUS_TIMEOUT_S
from tests.framework.histories.cluster_load import KEYS, ClusterLoad, Session, reply_of
from tests.framework.histories.history import Command, Hold, State
from tests.framework.network import Network
from tests.framework.ports import Ports
from tests.framework.redis_process import RedisServer
from tests.framework.tools import TOOLS
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field

SERVICE = "locks"
SERVER_SETTINGS = (
    "appendonly yes",
    "appendfsync always",
    "min-replicas-to-write 1",
    "min-replicas-max-lag 1",
    "repl-diskless-sync-delay 0",
)
WAIT_TIMEOUT_MS = 1000
SENTINEL_SETTINGS = (
    f"sentinel down-after-milliseconds {SERVICE} {ELECTION_TIMEOUT_MS}",
    f"sentinel failover-timeout {SERVICE} 2000",
)

# The shebang declares a write, so a server that cannot accept writes rejects the script before it runs.
LOCK_SCRIPT = """#!lua
local key, kind, owner, given, ttl = KEYS[1], ARGV[1], ARGV[2], tonumber(ARGV[3]), tonumber(ARGV[4])
local hold = redis.call('HMGET', key, 'owner', 'version')
local holder, version = hold[1], tonumber(hold[2])
if kind == 'GET' then
  return holder and {'owner', holder, 'version', version}
elseif kind == 'ACQUIRE' then
  if not holder then
    version = redis.call('INCR', KEYS[2])
    redis.call('HSET', key, 'owner', owner, 'version', version)
  elseif holder ~= owner then
    return {'status', 'held', 'owner', holder, 'version', version}
  end
elseif not holder then
  return redis.error_reply('NOTHELD the lock is not held')
elseif kind == 'BREAK' then
  return redis.call('DEL', key)
elseif holder ~= owner then
  return redis.error_reply("NOTOWNER held by '" .. holder .. "' with version " .. version)
elseif given ~= 0 and given ~= version then
  return redis.error_reply('STALE the lock is held with version ' .. version .. ', not ' .. given)
elseif kind == 'RELEASE' then
  return {'released', redis.call('DEL', key)}
end
if ttl > 0 then redis.call('PEXPIRE', key, ttl) end
return {'status', 'granted', 'version', version}
"""


def script_call(command: Command, ttl_ms: int) -> tuple[object, ...]:
    """Return the EVAL that is equivalent to a LOCK command."""
    arguments = command.kind, command.owner, command.version, ttl_ms
    return "EVAL", LOCK_SCRIPT, 2, command.key, "last-token", *arguments


def _program() -> str | None:
    return shutil.which("redis-server", path=f"{os.environ.get('PATH', '')}{os.pathsep}{TOOLS}")


def _version() -> str:
    output = subprocess.run([_program(), "--version"], capture_output=True, text=True).stdout
    found = re.search(r"v=([\d.]+)", output)
    return found[1] if found else "0"


def skip_reason() -> str:
    """Return why the control cannot run on this machine, or an empty string."""
    if _program() is None:
        return "redis-server is not installed"
    if int(_version().partition(".")[0]) < 7:
        return f"it needs redis-server 7.0 or newer, not {_version()}"
    return ""


class RedisNode(RedisServer):
    """The Redis server or the Sentinel of a host."""

    def __init__(self, directory: Path, id: str, *settings: str, **options: Any) -> None:
        super().__init__(directory, "protected-mode no", *settings, **options)
        self.id = id

    def try_call(self, *words: object) -> Any:
        """Return a command's reply, or None after an error or a timeout."""
        try:
            with Wire(self.port, host=self.host, patience_s=STATUS_TIMEOUT_S) as wire:
                reply = wire.call(*words)
        except OSError, ConnectionClosed:
            return None
        return None if isinstance(reply, ErrorReply) else reply


class SentinelSession(Session):
    """A client that connects to the primary that redis-py's Sentinel client finds."""

    rejection_codes = frozenset({"READONLY", "NOREPLICAS", "MASTERDOWN", "LOADING"})

    def _connect(self, _: RedisNode) -> bool:
        # A partitioned Sentinel may name the old primary.
        sentinel = self._rng.choice(self._nodes())
        options = {"socket_timeout": STATUS_TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
        client = Sentinel([(sentinel.host, sentinel.port)], sentinel_kwargs=options)
        try:
            host, port = client.discover_master(SERVICE)
        except redis.RedisError:
            return False
        finally:
            client.sentinels[0].close()
        return super()._connect(SimpleNamespace(host=host, port=port, password=""))

    def _argv(self, command: Command, ttl_ms: int) -> tuple[object, ...]:
        return script_call(command, ttl_ms)

    def _batch(self) -> None:
        super()._batch()
        if self.commands[-1].is_rejected:
            self._disconnect()


class WaitingSentinelSession(SentinelSession):
    """Ends each pipeline with `WAIT 1`, and treats its replies as unknown unless a replica acknowledged."""

    def _exchange(self, batch: list[Command], words: list[tuple[object, ...]]) -> None:
        connection = self._connection
        with self._recording(batch):
            packed = connection.pack_commands([*words, ("WAIT", 1, WAIT_TIMEOUT_MS)])
            connection.send_packed_command(packed)
            *replies, replicas = [reply_of(connection.read_response) for _ in range(len(batch) + 1)]
            if isinstance(replicas, ErrorReply) or replicas < 1:
                raise redis.TimeoutError("no replica acknowledged")
            for each, reply in zip(batch, replies, strict=True):
                self._record_reply(each.number, reply)


class RedisNodes:
    """Implements `rounds.System`, for plans from `Plan.for_control`."""

    def __init__(
        self, directory: Path, network: Network | None, _: Collection[str], waits: bool = False
    ) -> None:
        self._directory = directory
        self._session_type = WaitingSentinelSession if waits else SentinelSession
        self._ports = Ports()

        def make(id: str, name: str, *settings: str, flags: Sequence[str] = ()) -> RedisNode:
            place = {"host": network.hosts[id], "through": network.through[id]} if network else {}
            port = self._ports.take()
            return RedisNode(directory / name, id, *settings, port=port, flags=flags, **place)

        first, *others = NODE_IDS
        primary = make(first, first, *SERVER_SETTINGS)
        address = f"{primary.host} {primary.port}"
        replica = (*SERVER_SETTINGS, f"replicaof {address}")
        self.nodes = [primary, *(make(id, id, *replica) for id in others)]
        sentinel = (f"sentinel monitor {SERVICE} {address} 2", *SENTINEL_SETTINGS)
        self._sentinels = [
            make(id, f"{id}-sentinel", *sentinel, flags=["--sentinel"]) for id in NODE_IDS
        ]

    def start(self) -> str:
        primary = self.nodes[0]
        self.restart(self.nodes)
        # Sentinel looks for replicas at startup, and then only every ten seconds.
        eventually(lambda: _has_all_replicas(primary), "replicas", deadline_s=RECOVERY_DEADLINE_S)
        self.restart(self._sentinels)
        self.wait_until_healthy()
        return _version()

    def restart(self, nodes: list[RedisNode]) -> None:
        for node in nodes:
            node.spawn()

    def compact_log(self) -> None:
        """Do nothing, because Redis has no log."""

    def wait_until_healthy(self) -> None:
        self.leader()

    def leader(self) -> RedisNode:
        what = "all Sentinels name one primary, which has both replicas"
        return eventually(self._healthy_primary, what, deadline_s=RECOVERY_DEADLINE_S)

    def _healthy_primary(self) -> RedisNode | None:
        ports = set()
        for sentinel in self._sentinels:
            view = by_field(sentinel.try_call("SENTINEL", "MASTER", SERVICE) or [])
            names = "flags", "num-slaves", "num-other-sentinels"
            if [view.get(name) for name in names] != [b"master", b"2", b"2"]:
                return None
            ports.add(int(view["port"]))
        primary = next((node for node in self.nodes if {node.port} == ports), None)
        return primary if primary and _has_all_replicas(primary) else None

    def start_clients(self, rng: random.Random) -> ClusterLoad:
        return ClusterLoad(lambda: self._sentinels, rng, self._session_type)

    def final_state(self) -> State:
        primary, state = self.leader(), {}
        with Wire(primary.port, host=primary.host) as wire:
            for key in KEYS:
                owner, version = wire.call("HMGET", key.name, "owner", "version")
                if owner is not None:
                    state[key.name] = Hold(owner.decode(), int(version))
        return state

    def count_snapshots_received(self) -> int:
        logs = (self._directory / id / "log" for id in NODE_IDS)
        return sum(each.read_text().count("Loading DB in memory") for each in logs)

    def check_logs(self) -> None:
        """Do nothing, because only the replies of the control matter."""

    def discard(self) -> None:
        for server in [*self._sentinels, *self.nodes]:
            server.discard()
        self._ports.release()


def _has_all_replicas(primary: RedisNode) -> bool:
    info = primary.try_call("INFO", "replication") or b""
    return b"role:master" in info and b"min_slaves_good_slaves:2" in info
