"""A node's own replies, such as redirects and errors, never overtake the leader's replies.

Unlike `test_reply_order`, these walks run three whole nodes, and include queries.
"""

import random
from itertools import count, product

import pytest

from resplock.node.forwarder import _slot_of
from resplock.operations import AclSetUser, GetLock, Granted, InDoubt, LockInfo, Moved, User
from tests.unit.node.servers import Caller, acquire, led_by_n1, name

REQUESTS = ("read", "write", "disconnect")
FAULTS = ("deliver", "break_link", "restore_link", "lag", "catch_up", "depose")
MOVES = [*product(REQUESTS, ("lose", "time_out")), *zip(REQUESTS), *zip(FAULTS)]
MOVES_PER_WALK = 20


class Cluster:
    """Three nodes. On n2, one client pipelines queries and another acquires, all for distinct keys."""

    def __init__(self, redirects):
        self.trio = led_by_n1(redirects=redirects)
        self.server = self.trio["n2"]
        self.reader, self.writer = Caller(), Caller()
        self.queries, self.commands = [], []
        self.numbers = count(1)
        held = [acquire(f"r{each}", ttl_ms=0) for each in range(MOVES_PER_WALK)]
        self.trio["n1"].node.submit(Caller(), held)
        self.deliver()

    def read(self):
        self.queries.append(GetLock(name(f"r{len(self.queries)}")))
        self.server.node.submit_query(self.reader, self.queries[-1])
        self.server.turn()

    def write(self):
        self.commands.append(acquire(f"w{len(self.commands)}", ttl_ms=0))
        self.server.node.submit(self.writer, [self.commands[-1]])
        self.server.turn()

    def disconnect(self):
        self.server.node.disconnect(self.server.node.client_id(next(self.numbers)))
        self.server.turn()

    def lose(self):
        self.server.node_outbox.clear()

    def deliver(self):
        self.trio.pass_time(200)

    def break_link(self):
        self.lose()
        self.server.node.link_down("n1")

    def restore_link(self):
        self.trio.unlink(self.server)
        self.trio.link(self.server)

    def lag(self):
        """Commit a user change that n2 does not receive."""
        self.trio.drops_entries_to = {"n2"}
        self.trio["n1"].node.submit(Caller(), [AclSetUser(User(b"u%d" % next(self.numbers)), 0)])
        self.deliver()

    def catch_up(self):
        self.trio.drops_entries_to = set()
        self.trio.pass_time(self.server.settings.election_timeout_ms)

    def time_out(self):
        self.trio.pass_time(2 * self.server.settings.election_timeout_ms + 200)

    def depose(self):
        for server in self.trio.servers.values():
            if server.node.core.is_leader:
                server.node.core.step_down()

    def await_replies(self):
        self.catch_up()
        self.restore_link()
        for _ in range(20):
            self.time_out()
            if len(self.reader.results + self.writer.results) >= len(self.queries + self.commands):
                break


def check_walk(steps, *, redirects):
    cluster = Cluster(redirects)
    for step in steps:
        getattr(cluster, step)()
    cluster.await_replies()
    for query, reply in zip(cluster.queries, cluster.reader.results, strict=True):
        assert not isinstance(reply, LockInfo) or reply.name == query.name, steps
        assert not isinstance(reply, Moved) or reply.slot == _slot_of(query), steps
    for command, reply in zip(cluster.commands, cluster.writer.results, strict=True):
        assert not isinstance(reply, Moved) or reply.slot == _slot_of(command), steps
        lock = cluster.trio["n3"].node.table.locks.get(command.name)
        if isinstance(reply, Granted):
            assert reply.version == lock.holds[0].version, steps
        else:
            assert lock is None or reply == InDoubt(), steps


def draw_walk(rng):
    moves = rng.sample(MOVES, 10)
    return [step for move in rng.choices(moves, k=MOVES_PER_WALK) for step in move]


def test_rejected_query_does_not_overtake_forwarded_one():
    check_walk(("read", "lose", "lag", "write", "deliver", "read", "time_out"), redirects=False)


def test_redirect_does_not_overtake_rejection_behind_lost_disconnect():
    steps = ("disconnect", "break_link", "write", "time_out", "restore_link", "write")
    check_walk(steps, redirects=True)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("redirects", [False, True])
def test_replies_match_commands_in_random_walks(redirects):
    for seed in range(300):
        check_walk(draw_walk(random.Random(seed)), redirects=redirects)
