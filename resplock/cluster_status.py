"""Aggregate the members' RAFT.STATUS replies into a view of the whole cluster.

Pure. Used by `resplock status` and the web console.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeAlias

import msgspec

from resplock.addresses import PEER_PORT_OFFSET, split_host

NodeStatus: TypeAlias = dict[str, Any]
"""The reply to RAFT.STATUS, by field."""


class NoAnswer(Exception):
    """A node did not return its status. The message gives the reason in one line."""

    def __init__(self, text: str, *, is_refusal: bool = False) -> None:
        """Set `is_refusal` if the node is up but denied access."""
        super().__init__(text)
        self.is_refusal = is_refusal


Answers: TypeAlias = dict[str, NodeStatus | NoAnswer]
"""Each member's status, or the reason why it is unavailable, by node ID."""

_FIRST_RELEASE = "0.1.0"
"""The version assumed for a node that reports none: only this release omits it."""
_KEYS_SHOWN = 10
_DIFFERENCES_ADVICE = (
    "`resplock compare` shows each node's data; for recovery steps, see docs/runbooks.md: "
    "ResplockTablesDiffer"
)
_NO_LEADER: NodeStatus = {"leader_id": None, "term": 0}


class Row(msgspec.Struct):
    """One node's row in the status table. Unknown numbers are None."""

    id: str
    role: str
    address: str
    term: int | None = None
    commit: int | None = None
    applied: int | None = None
    lag: int | None = None
    link: str = ""
    version: str = "-"


class ClusterStatus:
    """The cluster's state, derived from the members' RAFT.STATUS replies."""

    def __init__(self, entry: NodeStatus, answers: Answers) -> None:
        self._members: list[NodeStatus] = entry["members"]
        self._answers = answers
        self._up: list[NodeStatus] = [
            answer for answer in answers.values() if not isinstance(answer, NoAnswer)
        ]
        self._locked = {
            id
            for id, answer in answers.items()
            if isinstance(answer, NoAnswer) and answer.is_refusal
        }
        """The IDs of the nodes that are up but denied access."""
        followed = [answer for answer in self._up if answer["leader_id"] is not None]
        newest = max(followed, key=lambda answer: int(answer["term"]), default=_NO_LEADER)
        self.leader_id: str | None = newest["leader_id"]
        """The leader of the highest reported term. It may not have replied itself, for example because it has
        reached its client limit.
        """
        self._term: int = newest["term"]

    @property
    def can_decide(self) -> bool:
        """Whether the cluster has a leader and a quorum of voters is up."""
        voters = [member["id"] for member in self._members if member["is_voter"]]
        up = len(self._locked.intersection(voters))
        up += sum(answer["id"] in voters for answer in self._up)
        return self.leader_id is not None and up > len(voters) // 2

    @property
    def headline(self) -> str:
        count = len(self._members)
        nodes = f"{count} node{'s' if count != 1 else ''}, {len(self._up)} up"
        if locked := len(self._locked):
            nodes += f", {locked} denied access"
        if self.leader_id is not None:
            text = f"{nodes}; {self.leader_id} leads term {self._term}"
            return text if self.can_decide else f"{text}, without a quorum"
        text = f"{nodes}; no leader is known"
        with_log = [answer for answer in self._up if answer["last_log_index"]]
        if not with_log:
            return text
        newest = max(with_log, key=lambda each: (each["last_log_term"], each["last_log_index"]))
        return f"{text}; {newest['id']} has the newest log among the reachable nodes"

    @property
    def upgrade(self) -> str:
        """The leader's message about an unfinished rolling upgrade; empty if there is none."""
        leader = self._answers.get(self.leader_id or "")
        return (leader.get("upgrade") or "") if isinstance(leader, dict) else ""

    @property
    def differences(self) -> str:
        """A description of the diverged nodes that the leader has found; empty if there are none."""
        leader = self._answers.get(self.leader_id or "")
        found = leader.get("tables") if isinstance(leader, dict) else None
        if not found or not found["differing"]:
            return ""
        wrong, right = " and ".join(found["differing"]), " and ".join(found["groups"][0])
        if found["is_decided"]:
            verb = "has" if len(found["differing"]) == 1 else "have"
            what = f"{wrong} {verb} diverged from {right}"
        else:
            what = f"{wrong} have diverged, and no majority agrees"
        names = [_name(*each) for each in found["keys"][:_KEYS_SHOWN]]
        if found["has_more"] or len(found["keys"]) > len(names):
            names.append("other keys")
        return f"{what}: {', '.join([*names, *found['others']])}\n    {_DIFFERENCES_ADVICE}"

    def builds(self) -> Iterator[str]:
        """Yield one line if all nodes run the same build, and otherwise one line per node."""
        builds = {answer["id"]: answer["build"] for answer in self._up if "build" in answer}
        if len(set(builds.values())) == 1 and len(builds) == len(self._up):
            yield f"build: {next(iter(builds.values()))}"
        else:
            yield from (f"build of {id}: {build}" for id, build in builds.items())

    def advice(self) -> Iterator[str]:
        """Yield, for each unhealthy node, the problem, its duration and the suggested action."""
        for answer in self._up:
            if answer.get("advice"):
                lasted = f"for {round(answer['state_ms'] / 1000)} s"
                yield f"{answer['id']} ({lasted}): {answer['message']}\n    {answer['advice']}"

    def rows(self) -> list[Row]:
        """Return one row per member, in order of node ID."""
        leader = self._answers.get(self.leader_id or "")
        peers = {peer["id"]: peer for peer in leader["peers"]} if isinstance(leader, dict) else {}
        return [
            _row(member, self._answers[member["id"]], peers.get(member["id"]))
            for member in self._members
        ]


def _name(database: int, key: str | bytes) -> str:
    """Format a key for display, with its database number unless that is 0."""
    text = key if isinstance(key, str) else key.decode(errors="backslashreplace")
    return f"{text} (database {database})" if database else text


def _address(member: NodeStatus) -> str:
    """Format a node's address for `--join`, including the peer port if it is not the default."""
    address: str = member["address"]
    _, port = split_host(address)
    peer_port = member.get("peer_port")  # missing in releases up to 0.3
    return (
        f"{address}@{peer_port}" if peer_port not in (None, 0, port + PEER_PORT_OFFSET) else address
    )


def _row(member: NodeStatus, answer: NodeStatus | NoAnswer, peer: NodeStatus | None) -> Row:
    is_locked = isinstance(answer, NoAnswer) and answer.is_refusal
    row = Row(member["id"], "?" if is_locked else "down", _address(member))
    if peer is not None:
        row.lag = peer["replication_lag"]
        row.link = (
            "up" if peer["connected"] else f"down: {peer['last_error'] or 'not connected yet'}"
        )
        if peer["connected"] and peer.get("tls"):
            row.link += ", TLS"
        if peer["snapshot_in_progress"]:
            row.link += ", receiving a snapshot"
    if isinstance(answer, NoAnswer):
        row.link = row.link if row.link not in ("", "up", "up, TLS") else str(answer)
        return row
    row.role = "removed" if answer["removed"] else answer["role"]
    row.term, row.commit = answer["term"], answer["commit_index"]
    row.applied = answer["last_applied"]
    row.version = answer.get("version", _FIRST_RELEASE)
    return row
