"""`resplock serve --check`: find problems that would keep a node from starting or from joining its peers.

I/O layer. The check leaves the node's data unchanged, and can run while the node is running. The settings
themselves were already validated when they were read.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Iterator

import msgspec

from resplock import limits
from resplock.addresses import split_host
from resplock.config import Settings
from resplock.errors import ConfigError, DirectoryInUse, ResplockError
from resplock.node.messages import decode, encode
from resplock.raft.entries import Member
from resplock.server import bootstrap
from resplock.server.client_ports import bind_ports
from resplock.server.disk.datadir import DataDirectory
from resplock.server.peers import Hello, Identity, Peers, Unreachable
from resplock.server.peers.greeting import ConnectionKind, clock_difference_ms, hello
from resplock.server.tls import TlsKeeper
from resplock.types import NodeId


class Finding(msgspec.Struct, frozen=True):
    """The result of one check."""

    subject: str
    text: str
    is_problem: bool = False
    """Whether the operator must act."""


async def check(settings: Settings) -> list[Finding]:
    """Run all checks for a node with these settings."""
    found = [Finding("settings", "valid")]
    try:
        tls = TlsKeeper(settings)
    except ConfigError as error:
        return [*found, Finding("certificate", str(error), is_problem=True)]
    if settings.uses_tls:
        found.append(_certificate(tls))
    directory, is_running = _data_directory(settings)
    found.append(directory)
    if not is_running:
        found.append(await _ports(settings, tls))
    return [*found, *await _other_nodes(settings, tls)]


def _certificate(tls: TlsKeeper) -> Finding:
    if warning := tls.warning:
        return Finding("certificate", warning, is_problem=True)
    names = ", ".join(tls.current.names)
    return Finding("certificate", f"names {names}; {tls.days_left} days left")


def _data_directory(settings: Settings) -> tuple[Finding, bool]:
    """Check the data directory. Also return whether a running node is using it."""
    subject, path = "data directory", settings.data_dir.absolute()
    try:
        if not (path / "identity").exists():
            place = next(each for each in (path, *path.parents) if each.exists())
            if not os.access(place, os.W_OK | os.X_OK):
                return Finding(subject, f"{place}: not writable by this user", True), False
            return Finding(subject, f"{path}: new"), False
        DataDirectory.open(path, NodeId(settings.node_id)).close()
        cluster = bootstrap.read_cluster(path)
    except DirectoryInUse:
        return Finding(subject, f"{path}: used by a running node"), True
    except (ResplockError, OSError) as error:
        return Finding(subject, str(error), is_problem=True), False
    member = f" of cluster {cluster.cluster_id}" if cluster else ""
    return Finding(subject, f"{path}: has the data of {settings.node_id}{member}"), False


async def _ports(settings: Settings, tls: TlsKeeper) -> Finding:
    """Check that the ports are free by binding them briefly."""
    peers = _peers(settings, tls)
    try:
        ports = await bind_ports(settings, tls)
        ports.close()
        await peers.listen(settings.host, settings.peer_port_beside(settings.port))
    except ConfigError as error:
        return Finding("ports", str(error), is_problem=True)
    finally:
        peers.close()
    return Finding("ports", "free")


async def _other_nodes(settings: Settings, tls: TlsKeeper) -> list[Finding]:
    """Probe the nodes named in the settings and the data directory, and the members that they report."""
    peers = _peers(settings, tls)
    found: list[Finding] = []
    asked = {settings.node_id}
    waiting = dict(_known_nodes(settings))
    try:
        while waiting:
            answers = await asyncio.gather(
                *[_greet(peers, id, address) for id, address in waiting.items()]
            )
            asked |= waiting.keys()
            found += [finding for finding, _ in answers]
            members = [member for _, answer in answers if answer for member in answer.members]
            waiting = {each.id: each.peer_address for each in members if each.id not in asked}
    finally:
        peers.close()
    return found


def _known_nodes(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the ID and peer address of each locally known peer. The --join seed has its address as ID."""
    if settings.join is not None:
        yield settings.join.for_peers, settings.join.for_peers
    for node in settings.cluster:
        if node.id != settings.node_id:
            yield node.id, node.address.for_peers
    try:
        cluster = bootstrap.read_cluster(settings.data_dir)
    except ResplockError:
        return  # already reported by `_data_directory`
    for member in cluster.initial if cluster else ():
        if member.id != settings.node_id:
            yield member.id, member.peer_address


async def _greet(peers: Peers, id: str, address: str) -> tuple[Finding, Hello | None]:
    """Probe a node, and compare its clock with this machine's."""
    subject = id if id == address else f"{id} at {address}"
    host, port = split_host(address)
    mine = hello(peers.identity, ConnectionKind.PROBE)
    try:
        answer = await peers.probe(host, port, None if id == address else id)
    except Unreachable as error:
        return Finding(subject, f"unreachable: {error}"), None
    ahead_ms = clock_difference_ms(mine, answer)
    if abs(ahead_ms) < limits.CLOCKS_APART_MS:
        return Finding(subject, "reachable"), answer
    place = "ahead of" if ahead_ms > 0 else "behind"
    text = f"reachable, but its clock is {abs(ahead_ms) / 1000:.1f} s {place} this machine's"
    return Finding(subject, text, is_problem=True), answer


def _peers(settings: Settings, tls: TlsKeeper) -> Peers:
    me = Member(NodeId(settings.node_id), "check", "", "")
    return Peers(Identity(me, 1), encode, decode, random.Random(), (settings.tls_cluster, tls))
