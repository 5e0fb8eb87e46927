"""Run the nodes of a cluster as child processes: start them, relay their output, and stop them.

Each child has its own session, so Ctrl-C reaches only this process, which then stops the followers first and
the leader last. On Linux, the children also get SIGTERM if this process is killed.
"""

import asyncio
import os
import shlex
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from resplock.cli.certs import DevCertificates
from resplock.cli.common.messages import flush_streams, open_streams, print_line
from resplock.cli.common.prctl import set_parent_death_signal
from resplock.cli.common.sources import ENVIRONMENT_PREFIX
from resplock.cli.common.target import Target
from resplock.cli.node_query import query_status
from resplock.cluster.addresses import ClusterNode
from resplock.cluster.status import StatusUnavailable

_LEADER_POLL_INTERVAL_S = 0.05
_STOP_TIMEOUT_S = 15.0
"""How long a node may take to stop before it is killed."""
_LINE_BYTES_MAX = 1 << 20


class Supervisor:
    """Runs the nodes of one cluster on this machine."""

    def __init__(
        self,
        members: Sequence[ClusterNode],
        data_dir: Path,
        common: Mapping[str, Any],
        common_flags: Sequence[str],
        node_flags: Sequence[str],
        certificates: DevCertificates | None = None,
    ) -> None:
        """Create a supervisor.

        common: the settings that all nodes share, by name.
        common_flags: the same settings as flags, for messages.
        node_flags: more flags for all nodes, which contain no secret.
        certificates: the certificates for nodes and clients, or None for no TLS.
        """
        self._certificates = certificates
        self._members = members
        self._data_dir = data_dir
        self._common = common
        self._common_flags = common_flags
        self._node_flags = node_flags
        self._children: dict[str, NodeProcess] = {}
        self._stopping = asyncio.Event()

    async def run(self) -> int:
        """Run until a signal arrives or all nodes have exited. Return the exit status."""
        open_streams()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self._stop_or_kill)
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # ignored under nohup(1)
            loop.add_signal_handler(signal.SIGHUP, self._stop_or_kill)
        try:
            await self._start()
            if not await self._unless_stopped(self._wait_until_ready()):
                return 1 if not self._stopping.is_set() else 0
            exits = [child.exited for child in self._children.values()]
            all_nodes = asyncio.gather(*exits)
            # Shielded, so that a stop signal does not cancel the `exited` futures, which `_stop` awaits.
            await self._unless_stopped(asyncio.shield(all_nodes))
            return 0 if self._stopping.is_set() else 1
        finally:
            await self._stop()
            flush_streams()

    # --- starting ---------------------------------------------------------------------------------

    async def _start(self) -> None:
        environment = _environment(self._common)
        all_nodes = ",".join(map(str, self._members))
        for member in self._members:
            directory = self._data_dir / member.id
            args = ["--node-id", member.id, "--cluster", all_nodes, "--data-dir", str(directory)]
            args += self._node_flags
            if self._certificates is not None:
                # Port 0 disables the plaintext listener, so that TLS can use the member's client port.
                args += ["--port", "0", "--tls-port", str(member.address.port)]
            child = NodeProcess(member, directory, args, self._common_flags)
            await child.start(environment)
            self._children[member.id] = child

    async def _wait_until_ready(self) -> bool:
        """Wait until every node is listening and there is a leader. Return False if a node exits first."""
        exits = [child.exited for child in self._children.values()]
        for child in self._children.values():
            await asyncio.wait([child.listening, *exits], return_when="FIRST_COMPLETED")
            if any(end.done() for end in exits):
                return False
            print_line(child.description)
        leader = await self._find_leader()
        if leader is None:
            return False
        first = self._members[0].address
        where = "" if first.host == "127.0.0.1" else f"-h {first.host} "
        password = " --askpass" if self._common.get("requirepass") else ""
        tls = f" {self._certificates.client_flags}" if self._certificates else ""
        print_line(
            f"ready: {leader} is the leader; try: redis-cli {where}-p {first.port}{password}{tls} "
            "LOCK.ACQUIRE orders/42 me TTL 30000"
        )
        return True

    async def _find_leader(self) -> str | None:
        """Wait for a leader and return its ID, or None if too few nodes are left for a quorum."""
        while self._running_count > len(self._members) // 2:
            for child in self._children.values():
                if not child.exited.done() and (leader := await self._leader_known_to(child)):
                    return leader
            await asyncio.sleep(_LEADER_POLL_INTERVAL_S)
        return None

    async def _leader_known_to(self, child: NodeProcess) -> str | None:
        address = child.member.address
        target = Target(
            address.host,
            address.port,
            arguments={"password": self._common.get("requirepass") or None},
        )
        if self._certificates:
            target = self._certificates.apply_to(target)
        try:
            status = await asyncio.to_thread(query_status, target)
        except StatusUnavailable:
            return None
        leader: str | None = status["leader_id"]
        return leader

    @property
    def _running_count(self) -> int:
        return sum(not child.exited.done() for child in self._children.values())

    # --- stopping ---------------------------------------------------------------------------------

    def _stop_or_kill(self) -> None:
        """Stop the nodes on the first signal, and kill them on the second."""
        if self._stopping.is_set():
            for child in self._children.values():
                child.signal(signal.SIGKILL)
        self._stopping.set()

    async def _unless_stopped(self, work: Any) -> Any:
        """Await `work` and return its result, or cancel it and return None if a stop signal comes first."""
        task = asyncio.ensure_future(work)
        stopping = asyncio.ensure_future(self._stopping.wait())
        await asyncio.wait({task, stopping}, return_when="FIRST_COMPLETED")
        stopping.cancel()
        if task.done():
            return task.result()
        task.cancel()
        return None

    async def _stop(self) -> None:
        """Stop all nodes. The leader stops last, so that it keeps serving clients until then."""
        running = [child for child in self._children.values() if not child.exited.done()]
        leader = None
        # Ask one running node, if there is any. If it knows no leader, all nodes stop together.
        for child in running[:1]:
            leader = await self._leader_known_to(child)
        for child in self._children.values():
            child.is_exit_expected = True
        followers = [child for child in running if child.member.id != leader]
        await asyncio.gather(*(child.stop() for child in followers))
        await asyncio.gather(*(child.stop() for child in running if child not in followers))


class NodeProcess:
    """The process of one node."""

    def __init__(
        self, member: ClusterNode, directory: Path, args: Sequence[str], common: Sequence[str]
    ) -> None:
        """Describe a node without starting it.

        args: the node's own settings, as `resplock serve` flags.
        common: the shared settings as flags, for messages; the node reads them from its environment.
        """
        self.member = member
        self.is_exit_expected = False
        """Whether the supervisor is stopping the node, so that its exit is not reported."""
        self._directory = directory
        self._args = args
        self._common = common
        loop = asyncio.get_running_loop()
        self.listening: asyncio.Future[Any] = loop.create_future()
        """Done when the node has reported that it is ready."""
        self.exited: asyncio.Future[Any]
        """Done when the process has exited and all its output has been relayed."""
        self._process: asyncio.subprocess.Process

    async def start(self, environment: dict[str, str]) -> None:
        """Start the process and begin relaying its output."""
        self._process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "resplock", "serve", *self._args),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=environment,
            start_new_session=True,
            preexec_fn=set_parent_death_signal,
            limit=_LINE_BYTES_MAX,
        )
        self.exited = asyncio.ensure_future(self._watch())

    @property
    def description(self) -> str:
        """A human-readable line with the node's ID, address, directory and PID."""
        return f"{self.member.id}  {self.member.address}  data {self._directory}  pid {self.pid}"

    @property
    def pid(self) -> int:
        return self._process.pid

    def signal(self, number: int) -> None:
        """Send a signal to the process, unless it has exited."""
        if self._process.returncode is None:
            self._process.send_signal(number)

    async def stop(self) -> None:
        """Stop the node gracefully, or kill it after `_STOP_TIMEOUT_S`."""
        self.signal(signal.SIGTERM)
        done, _ = await asyncio.wait({self.exited}, timeout=_STOP_TIMEOUT_S)
        if not done:
            print_line(f"{self.member.id} did not stop in time and was killed", is_error=True)
            self.signal(signal.SIGKILL)
            await self.exited

    async def _watch(self) -> int:
        process = self._process
        assert process.stdout is not None
        assert process.stderr is not None
        await asyncio.gather(
            self._relay(process.stdout, to_stderr=False),
            self._relay(process.stderr, to_stderr=True),
        )
        status = await process.wait()
        if not self.is_exit_expected:
            how = (
                f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
            )
            restart_command = shlex.join(["resplock", "serve", *self._args, *self._common])
            print_line(f"{self.member.id} {how}; to restart it: {restart_command}", is_error=True)
        return status

    async def _relay(self, stream: asyncio.StreamReader, *, to_stderr: bool) -> None:
        """Relay each line prefixed with the node's ID. The ready line completes `listening` instead."""
        async for line in stream:
            text = line.decode(errors="replace").rstrip("\n")
            if not to_stderr and " ready on " in text and not self.listening.done():
                self.listening.set_result(None)
            else:
                print_line(f"{self.member.id} | {text}", is_error=to_stderr)


def _environment(common: Mapping[str, Any]) -> dict[str, str]:
    """Return this process's environment, with all RESPLOCK_* variables replaced by the common settings."""
    prefix = ENVIRONMENT_PREFIX + "_"
    kept = {name: value for name, value in os.environ.items() if not name.startswith(prefix)}
    settings = {
        prefix + name.upper(): str(value) for name, value in common.items() if value is not None
    }
    return kept | settings
