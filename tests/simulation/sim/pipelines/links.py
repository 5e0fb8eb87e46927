"""The server's own `Peers` on each simulated process, and the faults of single peer connections."""

import asyncio
import itertools
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

from resplock import limits
from resplock.node import messages as node_messages
from resplock.node.messages import NodeMessage
from resplock.raft.entries import Member
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Message
from resplock.server.peers import Identity, Peers
from resplock.server.peers.handshake import ConnectionKind
from resplock.server.process.tasks import raise_task_error
from resplock.types import NodeId
from tests.simulation.sim.client.loop import VirtualLoop
from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.network import Network, Session
from tests.simulation.sim.environment.world import MS, S, Violation, World
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.pipelines.tcp import Endpoint

_STALLS = (20 * MS, 100 * MS, 400 * MS, 1500 * MS)
_TIMEOUT = limits.PEER_UNACKED_MS_MAX * MS
_NUMBER_BYTES = 4


class _PeerLoop(VirtualLoop):
    """An event loop whose iterations are events of a process, so that each is followed by a turn."""

    def __init__(self, network: TcpNetwork, process: Process) -> None:
        super().__init__(process.world, process.id, 1.0, None)
        self.accept: Callable[[], Any] | None = None
        self._network, self._process = network, process

    def _iterate(self) -> None:
        self._process.call(super()._iterate)

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        """Leave errors to the dialer, which awaits its attempts and raises what it does not expect."""
        del self.tasks[task]

    async def create_server(self, factory: Any, host: str, port: int, **_: Any) -> Any:
        self.accept = factory
        socket = SimpleNamespace(getsockname=lambda: (host, port))
        return SimpleNamespace(sockets=[socket], close=lambda: None)

    async def create_connection(self, factory: Any, host: str, *_: Any, **__: Any) -> Any:
        return await self._network.dial(self._process, NodeId(host), factory)


class _NodeIds:
    """A `Resolver` for a network in which a node's ID is its address."""

    async def resolve(self, host: str) -> tuple[str, ...]:
        return (host,)


class _Transport:
    """The links of one process. Like `Engine`, it passes their `PeerEvents` to the node."""

    def __init__(self, network: TcpNetwork, process: Process) -> None:
        self.process = process
        self.loop = _PeerLoop(network, process)
        self.peers: Peers | None = None
        self._network = network
        self._last_received: dict[NodeId, int] = {}
        self.loop.create_task(self._start()).add_done_callback(raise_task_error)

    async def _start(self) -> None:
        process = self.process
        identity = Identity(process.host.member, process.incarnation, "cluster")
        rng = process.world.rng(f"peers/{process.incarnation}")
        self.peers = Peers(identity, self._encode, bytes, rng)
        self.peers.resolver = _NodeIds()
        await self.peers.listen(process.id, 17379)
        self.peers.open(identity, self)
        self.peers.set_members(process.core.configuration.voters)

    def stop(self) -> None:
        if self.peers is not None:
            self.peers.close()
        self.loop.shut_down()

    def _encode(self, message: NodeMessage) -> bytes:
        """Number the message, for the check of its order."""
        data = next(self._network.numbers).to_bytes(_NUMBER_BYTES) + node_messages.encode(message)
        self.process.world.trace.update(data)
        return data

    # --- PeerEvents -------------------------------------------------------------------------------

    def link_up(self, peer_id: NodeId, incarnation: int, level: int) -> None:
        process, peer = self.process, self._network.transports[incarnation].process
        process.world.note(process.id, f"has a link to {peer_id} #{incarnation}")
        process.sessions[peer_id] = Session(process, peer, _TIMEOUT)  # for snapshot transfers
        process.resends.allow_resend(peer_id)
        process.node.link_up(peer_id, incarnation, level)
        self._check_exited(peer_id)

    def link_down(self, peer_id: NodeId) -> None:
        process, reason = self.process, self.peers.status(peer_id).last_error
        process.world.note(process.id, f"loses its link to {peer_id}: {reason}")
        process.simulation.coverage[reason] += 1
        process.sessions.pop(peer_id).is_closed = True
        process.resends.allow_resend(peer_id)
        process.node.link_down(peer_id)
        if self._network.rng.random() < 0.5:  # old bytes are hardest to recognize between two links
            self._network.end_stalls(process.id)

    def raft_message(self, message: Message) -> None:
        self.process.step(message)
        self.process.simulation.safety.committed(self.process)
        self._check_exited(message.from_id)

    def node_message(self, peer_id: NodeId, data: bytes) -> None:
        number, message = (
            int.from_bytes(data[:_NUMBER_BYTES]),
            node_messages.decode(data[_NUMBER_BYTES:]),
        )
        if number <= self._last_received.get(peer_id, 0):
            raise Violation(f"pitfall 35: {self.process.id} gets {message} after a later message")
        self._last_received[peer_id] = number
        self.process.node.receive(peer_id, message)

    def member_seen(self, member: Member) -> None:
        self.process.node.member_seen(member)

    def log_report(self) -> LogReport:
        return self.process.core.log_report()

    def log_reported(self, uuid: str, report: LogReport) -> None:
        self.process.core.on_log_report(uuid, report)
        if self.process.core.was_rolled_back:
            raise Violation(f"{self.process.id} wrongly concludes that its own state is stale")

    def _check_exited(self, peer_id: NodeId) -> None:
        exited = self.process.node._leader.failure_detector._exited.get(peer_id)
        if exited and not self._network.transports[exited].process.is_dead:
            raise Violation(
                f"pitfall 36: {self.process.id} concludes that {peer_id} #{exited} has exited"
            )


class TcpNetwork(Network):
    """A `Network` whose links are the server's own. The membership must not change."""

    def __init__(self, world: World, knobs: Knobs) -> None:
        super().__init__(world, knobs)
        self.transports: dict[int, _Transport] = {}
        """By incarnation."""
        self.numbers = itertools.count(1)
        self.slow_handshakes = 0.0
        """The share of sessions that start with one direction stalled."""
        self.disturbed_messages = 0.0
        """The share of node messages that meet a fault. At random times, few would be in transit."""
        self.times_out = True
        """Whether a cut breaks connections. It does not behind a proxy that acknowledges their data."""
        self._paths: dict[tuple[NodeId, NodeId, NodeId, int], list[Endpoint]] = {}
        """The ends of a session's connections on one host, by that host, dialer, acceptor and dial time."""

    def connect(self) -> None:
        """Start the links of new processes, and time out the connections that are cut."""
        for host in self.hosts.values():
            if host.process is not None and host.incarnation not in self.transports:
                self.transports[host.incarnation] = _Transport(self, host.process)
        for end in self._ends():
            if self.times_out and self.cut_for_us(end.host, end.remote.host) >= _TIMEOUT:
                end.reset(loses_writes=True)

    async def dial(self, dialer: Process, id: NodeId, factory: Callable[[], Any]) -> Any:
        """Open a connection to a node's peer port, and return its transport and protocol."""
        dial = dialer.id, id, self.world.now
        await asyncio.sleep(2 * self.delay_us() / S)
        if not self.can_exchange(dialer.id, id):
            await asyncio.Event().wait()  # until the dialer times out
        acceptor = self.transports.get(self.hosts[id].incarnation)
        if acceptor is None or acceptor.process.is_dead or acceptor.loop.accept is None:
            raise ConnectionRefusedError
        own_loop, protocol = asyncio.get_running_loop(), factory()
        asyncio._set_running_loop(acceptor.loop)  # a `Stream` keeps the loop that creates it
        far = Endpoint(self, id, acceptor.loop.accept(), acceptor.loop.call_soon)
        asyncio._set_running_loop(own_loop)
        near = Endpoint(self, dialer.id, protocol, own_loop.call_soon)
        near.connect(far)
        for end in (near, far):
            self._paths.setdefault((end.host, *dial), []).append(end)
        rng = self.world.rng(f"dial/{dial}")  # the same for both connections of the session
        if rng.random() < self.slow_handshakes:
            rng.choice((near, far)).stalled_until = self.world.now + rng.choice(_STALLS)
            if dialer.simulation.knobs.faults and rng.random() < 0.05:
                self._restart_during_handshake(dialer, far)
            elif dialer.simulation.knobs.faults and dialer.core.is_leader and rng.random() < 0.2:
                self._restart_acceptor(dialer, acceptor.process, near)
        return near, protocol

    def _ends(self, host: NodeId | None = None) -> list[Endpoint]:
        """Return the open ends on a host, or on all hosts."""
        self._paths = {
            key: ends
            for key, ends in self._paths.items()
            if not all(each.is_closing() for each in ends)
        }
        return [end for key, ends in self._paths.items() for end in ends if host in (None, key[0])]

    def send(self, sender: Process, message: Message) -> None:
        self._send(sender, lambda peers: peers.send(message))

    def send_node(self, sender: Process, peer: NodeId, message: NodeMessage) -> None:
        self._send(sender, lambda peers: peers.send_node(peer, message))
        if peer in sender.sessions and self.rng.random() < self.disturbed_messages:
            session = self.transports[sender.incarnation].peers.link(peer).sending
            ends = [
                session.streams[kind].transport
                for kind in (ConnectionKind.COMMANDS, ConnectionKind.RAFT)
            ]
            self._disturb([end.remote for end in ends])

    def _send(self, sender: Process, queue: Callable[[Peers], bool]) -> None:
        transport = self.transports.get(sender.incarnation)
        if transport is not None and transport.peers is not None:
            queue(transport.peers)
            transport.peers.flush()

    # --- faults -----------------------------------------------------------------------------------

    def disturb_connection(self) -> None:
        """Disturb a random connection, which may be idle or in its handshake."""
        if self._ends():
            ends = self.rng.choice(list(self._paths.values()))
            self._disturb(self.rng.sample(ends, len(ends)))

    def _disturb(self, ends: list[Endpoint]) -> None:
        """Stall the first of a session's receiving ends or all of them, reset its sender, or do both."""
        rng, end = self.rng, ends[0]
        kind = rng.choice(("stalls", "is reset", "is abandoned", "is abandoned"))
        self.world.note("net", f"a connection {end.remote.host}>{end.host} {kind}")
        stall = 0 if kind == "is reset" else rng.choice(_STALLS)
        for each in rng.choice((ends, ends, [end])):
            each.stalled_until = max(each.stalled_until, self.world.now + stall)
        if kind != "stalls":
            reset = partial(end.remote.reset, loses_writes=kind == "is reset")
            self.world.after(min(stall // 3, 50 * MS), reset)

    def slow_down_raft(self, receiver: Process, factor: int) -> None:
        """Slow down the Raft connections to a process. The replies to its reads use other connections."""
        self.world.note("net", f"Raft messages to {receiver.id} are {factor} times slower")
        for sender in receiver.simulation.processes():
            if receiver.id in sender.sessions:
                session = self.transports[sender.incarnation].peers.link(receiver.id).sending
                session.streams[ConnectionKind.RAFT].transport.remote.slow_down(factor)

    def _restart_during_handshake(self, dialer: Process, far: Endpoint) -> None:
        """Restart a process, and deliver its handshake once its successor has had time to connect."""
        far.pause_reading()
        self.world.after(50 * MS, dialer.host.kill)
        self.world.after(100 * MS, dialer.host.start)
        self.world.after(600 * MS, far.resume_reading)

    def _restart_acceptor(self, dialer: Process, acceptor: Process, near: Endpoint) -> None:
        """Restart a process, and deliver its handshake reply just as its successor connects."""

        def deliver(deadline_us: int) -> None:
            session = dialer.sessions.get(acceptor.id)
            if self.world.now < deadline_us and (session is None or acceptor in session.ends):
                self.world.after(MS // 4, deliver, deadline_us)
            else:
                near.resume_reading()

        near.pause_reading()
        self.world.after(150 * MS, acceptor.host.kill)
        self.world.after(200 * MS, acceptor.host.start)
        self.world.after(200 * MS, deliver, self.world.now + S)

    def end_stalls(self, host: NodeId | None = None) -> None:
        """Deliver the bytes that are held up on the way to a host, or to all hosts."""
        for end in self._ends(host):
            end.stalled_until = 0

    def close_sessions_of(self, process: Process) -> None:
        for end in self._ends(process.id):
            end.reset()
            end.remote.reset()

    def process_ended(self, process: Process, is_seen: bool) -> None:
        for end in self._ends(process.id):
            if is_seen:
                end.reset()
            else:
                end.vanish()
                self.world.after(_TIMEOUT, end.remote.reset)
        if process.incarnation in self.transports:
            self.transports[process.incarnation].stop()

    def heal(self) -> None:
        super().heal()
        self.slow_handshakes = self.disturbed_messages = 0.0
        self.end_stalls()
        for end in self._ends():
            end.restore_speed()
