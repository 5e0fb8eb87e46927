"""Golden scripts: commands to an in-memory cluster, each followed by its effects as text.

A script is a sequence of blocks. Each has a command, a `----` line, and the output up to an empty line. `#`
starts a comment. Time passes and messages arrive only on command. After each command, the affected servers
write their batches, send messages and apply entries.

    cluster 3 learners=1 pre_vote=false     create servers n1, n2, ..., with RaftConfig settings
    elect n1                                campaign after the election timeout, and settle
    campaign n1 | tick n1 5 | step_down n1
    propose n1 3 | commit n1 3              propose a batch of 3 commands; `commit` also settles
    begin n1 | finish n1                    process a Ready, and leave its sync pending; complete that sync
    deliver n1 n2 append | ... all          deliver the oldest such message from n1 to n2, or all
    snapshot n1 n3                          send n1's newest snapshot, even if unrequested
    drop n1 n2 append | copy n1 n2 append   drop the oldest such message; queue a duplicate of it
    lose append n2 | lose nothing           start dropping all such messages to n2; stop dropping
    hold n3 | release n3                    n3 receives messages, but works only on begin and finish
    settle                                  deliver and process until the cluster is idle
    cut n1 n2 | partition n1,n2 n3 | heal   block traffic between servers or groups; unblock it
    crash n1 | restart n1 | wipe n1 | compact n1 | join n4
    change n1 learner n4                    also: voter n4, remove n4, replace n4
    transfer n1 n2 | read n1 | clock n1 350
    link down n2 n1 | link up n2 n1 same    report n2's link to n1; `new` means a new incarnation
    stand n2                                trigger an early pre-vote
    show n1 | show | flying | log n1
"""

from collections.abc import Callable, Iterator

from resplock.raft import configurations
from resplock.raft.configurations import member_ids
from resplock.raft.entries import Configuration, Entry, EntryKind, Member
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from resplock.types import NodeId, TimestampMs
from tests.unit.raft.cluster import Cluster, Server, Snapshot

KINDS: dict[str, type[Message | Snapshot]] = {
    "append": AppendRequest,
    "append-reply": AppendReply,
    "heartbeat": Heartbeat,
    "heartbeat-reply": HeartbeatReply,
    "pre-vote": PreVoteRequest,
    "pre-vote-reply": PreVoteReply,
    "snapshot": Snapshot,
    "timeout-now": TimeoutNow,
    "vote": VoteRequest,
    "vote-reply": VoteReply,
}
NAMES = {kind: name for name, kind in KINDS.items()}


def rewrite(script: str) -> str:
    """Return the script with each command's current output."""
    runner = _Runner()
    return "\n".join(_blocks(script, runner))


def _blocks(script: str, runner: _Runner) -> Iterator[str]:
    skipping = False
    for line in script.splitlines():
        if skipping:
            skipping = bool(line.strip())
            continue
        if not line.strip() or line.startswith("#"):
            yield line
            continue
        yield line
        yield "----"
        yield from runner.run(line)
        yield ""
        skipping = True


class _Runner:
    """Runs the commands of one script."""

    def __init__(self) -> None:
        self.cluster = Cluster(1)
        self.seen = 0
        self.held: set[str] = set()
        self.bases: dict[NodeId, int] = {}
        self.applied: dict[NodeId, list[Entry]] = {}
        self.states: dict[NodeId, str] = {}

    def run(self, line: str) -> list[str]:
        """Run one command, and return its output lines."""
        name, *words = line.split()
        command: Callable[..., str | list[str] | None] | None = getattr(self, f"do_{name}", None)
        if command is None:
            raise ValueError(f"no such command: {line}")
        said = command(*words)
        if name not in ("begin", "deliver", "drop", "copy", "show", "flying", "log"):
            self._work()
        lines = [said] if isinstance(said, str) else said or []
        return [*lines, *self._changes()] or ["nothing"]

    # --- servers and time ------------------------------------------------------------------------

    def do_cluster(self, voters: str, *settings: str) -> None:
        pairs = dict(setting.split("=") for setting in settings)
        learners = int(pairs.pop("learners", 0))
        values = {name: {"true": True, "false": False}.get(v, v) for name, v in pairs.items()}
        numbers = {n: int(v) if isinstance(v, str) else v for n, v in values.items()}
        self.cluster = Cluster(int(voters), 1, learners, **numbers)
        self.seen, self.applied, self.states, self.bases = 0, {}, {}, {}

    def do_elect(self, id: str) -> None:
        self.cluster.elect(id)

    def do_campaign(self, id: str) -> None:
        self.cluster.core(id).campaign()

    def do_step_down(self, id: str) -> None:
        self.cluster.core(id).step_down()

    def do_tick(self, id: str, count: str = "1") -> None:
        for _ in range(int(count)):
            self.cluster.core(id).tick()
            self.cluster.core(id).sync_deferred()
            self.cluster.work(id)

    def do_clock(self, id: str, clock_ms: str) -> None:
        self.cluster.core(id).clock_ms = TimestampMs(int(clock_ms))

    def do_crash(self, id: str) -> None:
        self.cluster.crash(id)

    def do_restart(self, id: str) -> None:
        self.cluster.restart(id)
        self._set_baseline(self.cluster.servers[NodeId(id)])

    def do_wipe(self, id: str) -> None:
        self.cluster.wipe(id)
        self._set_baseline(self.cluster.servers[NodeId(id)])

    def do_join(self, id: str) -> None:
        self.cluster.add_server(id)

    def do_compact(self, id: str) -> None:
        self.cluster.compact(id)
        self._set_baseline(self.cluster.servers[NodeId(id)])

    def _set_baseline(self, server: Server) -> None:
        """Exclude the state in the server's snapshot from the reported changes."""
        self.applied[server.id] = list(server.applied)
        self.bases[server.id] = server.disk.snapshot.index

    # --- requests --------------------------------------------------------------------------------

    def do_propose(self, id: str, commands: str = "1") -> str:
        entry = self.cluster.propose(id, int(commands))
        return f"{id} appends {_entry(entry)}" if entry else f"{id} takes no proposals"

    def do_commit(self, id: str, commands: str = "1") -> str:
        entry = self.cluster.commit(id, int(commands))
        return f"{id} appends {_entry(entry)}"

    def do_change(self, id: str, change: str, target: str) -> str:
        core = self.cluster.core(id)
        try:
            changed = self._changed(core.configuration, change, NodeId(target))
        except KeyError:
            return f"{target} is not there"
        result = core.propose_configuration(changed)
        return f"{id} appends {_entry(result)}" if isinstance(result, Entry) else result.value

    def _changed(self, old: Configuration, change: str, id: NodeId) -> Configuration:
        match change:
            case "learner":
                member = Member(id, self.cluster.servers[id].uuid)
                return configurations.with_learner(old, member)
            case "voter":
                return configurations.with_voter(old, id)
            case "remove":
                return configurations.without_member(old, id)
            case "replace":
                member = Member(id, self.cluster.servers[id].uuid)
                return configurations.with_replacement(old, member)
        raise ValueError(f"no such change: {change}")

    def do_transfer(self, id: str, target: str = "") -> str | None:
        refusal = self.cluster.core(id).transfer(NodeId(target) if target else None)
        return refusal.value if refusal else None

    def do_read(self, id: str) -> str:
        read_id = self.cluster.read(id)
        return f"read {read_id}" if read_id else f"{id} takes no reads"

    def do_link(self, state: str, id: str, peer: str, incarnation: str = "") -> None:
        core = self.cluster.core(id)
        if state == "down":
            core.report_link_down(NodeId(peer))
        else:
            core.report_link_up(NodeId(peer), {"same": True, "new": False}[incarnation])

    def do_stand(self, id: str) -> None:
        self.cluster.core(id).campaign_early()

    # --- the network -----------------------------------------------------------------------------

    def do_begin(self, id: str) -> None:
        self.cluster.begin(id)

    def do_finish(self, id: str) -> None:
        self.cluster.finish(id)

    def do_deliver(self, from_id: str, to_id: str, kind: str) -> None:
        """Deliver messages, and let the recipient process them unless it is held."""
        positions = self._positions(from_id, to_id, kind)
        for _ in positions if kind == "all" else positions[:1]:
            self.cluster.deliver(self._positions(from_id, to_id, kind)[0])
            self._work()

    def do_drop(self, from_id: str, to_id: str, kind: str) -> None:
        positions = self._positions(from_id, to_id, kind)
        for position in reversed(positions if kind == "all" else positions[:1]):
            del self.cluster.in_flight[position]

    def do_copy(self, from_id: str, to_id: str, kind: str) -> None:
        position = self._positions(from_id, to_id, kind)[0]
        self.cluster.in_flight.append(self.cluster.in_flight[position])

    def _positions(self, from_id: str, to_id: str, kind: str) -> list[int]:
        """Return the positions of the matching messages in flight. There must be at least one."""
        kinds = tuple(KINDS.values()) if kind == "all" else (KINDS[kind],)
        found = [
            position
            for position, message in enumerate(self.cluster.in_flight)
            if (message.from_id, message.to_id) == (from_id, to_id) and isinstance(message, kinds)
        ]
        if not found:
            raise ValueError(f"no {kind} is in flight from {from_id} to {to_id}")
        return found

    def do_lose(self, kind: str, to_id: str = "") -> None:
        lost, earlier = KINDS.get(kind), self.cluster.should_drop
        if kind == "nothing":
            self.cluster.should_drop = lambda _: False
        elif lost is None:
            raise ValueError(f"no such kind of message: {kind}")
        else:
            self.cluster.should_drop = lambda message: (
                (isinstance(message, lost) and message.to_id == to_id) or earlier(message)
            )

    def do_snapshot(self, id: str, to_id: str) -> None:
        self.cluster.send_snapshot(id, NodeId(to_id))

    def do_hold(self, id: str) -> None:
        self.held.add(id)

    def do_release(self, id: str) -> None:
        self.held.remove(id)

    def do_settle(self) -> None:
        assert not self.held, "settling would let them work"
        self.cluster.settle()

    def do_cut(self, a: str, b: str) -> None:
        self.cluster.cut |= {(NodeId(a), NodeId(b)), (NodeId(b), NodeId(a))}

    def do_partition(self, *groups: str) -> None:
        self.cluster.partition(*(group.split(",") for group in groups))

    def do_heal(self) -> None:
        self.cluster.heal()

    # --- inspection ------------------------------------------------------------------------------

    def do_show(self, *shown: str) -> list[str]:
        servers = self.cluster.servers
        return [self._server(servers[NodeId(id)]) for id in shown or servers]

    def _server(self, server: Server) -> str:
        core = server.core
        if core is None:
            return f"{server.id} down"
        words = [
            f"{server.id} {core.role.value} t{core.term} vote {core.vote or '-'}",
            f"leader {core.leader_id or '-'} last {core.last_index}/t{core.last_term}",
            f"durable {core.log.stable_index}",
            f"commit {core.commit_index} applied {core.applied_index}",
            f"config {_configuration(core.configuration)}",
        ]
        words += [
            f"| {peer.id} {peer.state.value} match {peer.match_index} next {peer.next_index}"
            for peer in core.progress.values()
        ]
        return " ".join(words)

    def do_flying(self) -> list[str]:
        return [_message(message) for message in self.cluster.in_flight]

    def do_log(self, id: str) -> str:
        entries = map(_entry, self.cluster.log_of(id))
        return " ".join([f"{id} behind {self.cluster.core(id).log.base.index}:", *entries])

    # --- effects ---------------------------------------------------------------------------------

    def _work(self) -> None:
        """Process the pending work of all servers that are not held."""
        for server in self.cluster.servers.values():
            if server.core is not None and server.id not in self.held:
                self.cluster.work(server.id)

    def _changes(self) -> list[str]:
        """Describe the state changes, sent messages, applied entries and completed reads."""
        cluster, lines = self.cluster, []
        for message in cluster.sent[self.seen :]:
            is_cut = (message.from_id, message.to_id) in cluster.cut
            is_lost = is_cut or cluster.should_drop(message)
            lines.append(_message(message) + (" lost" if is_lost else ""))
        self.seen = len(cluster.sent)
        for server in cluster.servers.values():
            lines += self._changes_of(server)
        return lines

    def _changes_of(self, server: Server) -> list[str]:
        id, core, lines = server.id, server.core, []
        state = "down" if core is None else f"{core.role.value} t{core.term}"
        if core is not None and core.is_transferring:
            state += f", hands over to {core.transferee}"
        if core is not None and core.is_removed:
            state += ", removed"
        if self.states.get(id, state) != state:
            lines.append(f"{id} is {state}")
        self.states[id] = state
        base = server.disk.snapshot
        if base.index != self.bases.get(id, 0):
            lines.append(f"{id} has the snapshot at {base.index}/t{base.term}")
            self.bases[id], self.applied[id] = base.index, list(server.saved)
        if new := server.applied[len(self.applied.get(id, [])) :]:
            lines.append(" ".join([f"{id} applies", *map(_entry, new)]))
        self.applied[id] = list(server.applied)
        lines += [f"{id} answers read {c} at {index}" for c, index in server.answered.items()]
        lines += [f"{id} loses read {read_id}" for read_id in server.lost]
        server.answered.clear()
        server.lost.clear()
        if core is not None and (early_campaign_ms := core.take_early_campaign_ms()) is not None:
            lines.append(f"{id} stands in {early_campaign_ms} ms")
        return lines


# --- formatting ----------------------------------------------------------------------------------


def _entry(entry: Entry) -> str:
    """Format an entry as 4..6/t2 for a batch of commands, or as 7/t2:noop for other kinds."""
    span = f"{entry.first}..{entry.last}" if entry.last > entry.first else f"{entry.first}"
    kind = "" if entry.kind is EntryKind.BATCH else f":{entry.kind.name.lower()}"
    return f"{span}/t{entry.term}{kind}"


def _configuration(configuration: Configuration) -> str:
    text = ",".join(member_ids(configuration.voters)) or "-"
    if configuration.learners:
        text += "+" + ",".join(member_ids(configuration.learners))
    return text


def _message(message: Message | Snapshot) -> str:
    name = NAMES[type(message)]
    way = f"{message.from_id} > {message.to_id} {name}"
    if isinstance(message, Snapshot):
        return f"{way} at {message.meta.index}/t{message.meta.term}"
    return f"{way} t{message.term}{_content(message)}"


def _content(message: Message) -> str:
    match message:
        case AppendRequest():
            entries = " ".join(map(_entry, message.entries))
            return (
                f" prev {message.prev_index}/t{message.prev_term} commit {message.commit_index}"
                f" [{entries}]"
            )
        case AppendReply(accepted=True):
            return f" match {message.match_index}"
        case AppendReply():
            conflict = f"{message.conflict_index}/t{message.conflict_term}"
            return f" rejects {message.prev_index}, conflict {conflict}"
        case Heartbeat():
            return (
                f" commit {message.commit_index}/t{message.commit_term} clock {message.clock_ms}"
                f" round {message.round}"
            )
        case HeartbeatReply():
            return f" match {message.match_index} round {message.round}"
        case PreVoteRequest():
            return f" last {message.last_index}/t{message.last_term}"
        case VoteRequest():
            by_transfer = " by transfer" if message.transfer else ""
            return f" last {message.last_index}/t{message.last_term}{by_transfer}"
        case PreVoteReply(removed=True):
            return f" for t{message.request_term}: removed"
        case PreVoteReply():
            return f" for t{message.request_term}: {'yes' if message.granted else 'no'}"
        case VoteReply():
            return f" {'yes' if message.granted else 'no'}"
        case TimeoutNow():
            return ""
