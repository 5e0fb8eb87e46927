"""RESP matches replies to commands by position, so no resubmission or rejection may reorder them.

Random walks drive a follower's backlog and pipeline alone. They reach combinations of lost, returned and
rejected batches that the simulator needs thousands of seeds for.
"""

import random
from collections import deque
from itertools import count
from types import SimpleNamespace

import pytest

from resplock.node.batches import Batch
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.requests.backlog import Backlog, unchanged
from resplock.node.requests.pipeline import Pipeline
from resplock.node.requests.reads import Reads
from resplock.node.submissions import Submission
from resplock.operations import BatchOrigin, Bulk, Busy, Exists, InDoubt, NoLeader
from resplock.raft.entries import noop
from resplock.raft.ready import ReadState
from tests.simulation.sim.mutants.acl import rejected_batch_forgets_its_acl_index
from tests.simulation.sim.mutants.mutation import edit_source
from tests.unit.node.servers import Caller, acquire
from tests.unit.state.harness import new_table

FATES = (("accept",), ("accept",), ("lose",), ("send_back",), ())
TRAFFIC = [(sends, "forward", *fate) for sends in ("ann_sends", "bob_sends") for fate in FATES]
OTHER_STEPS = (
    *("ann_sends", "bob_sends", "forward", "accept", "lose", "send_back"),
    *("reject_queued", "change_ann", "rebuild", "time_out", "elect", "reveal_losses"),
)


class Follower:
    """A follower with two clients, and a model of its leader. A command's result is the command's key."""

    def __init__(self):
        self.core = SimpleNamespace(leader_id="n1", term=1, is_leader=False)
        self.replies = []
        self.pipeline = Pipeline(self.replies, None)
        self.backlog = Backlog(self.core, self.pipeline, b"", Disconnects())
        self.ann, self.bob = Caller(), Caller()
        self.sent = {self.ann: [], self.bob: []}
        self.numbers = count(1)
        self.in_transit, self.accepted = deque(), deque()
        self.log = []

    def ann_sends(self):
        self._submit(self.ann)

    def bob_sends(self):
        self._submit(self.bob)

    def _submit(self, client):
        command = acquire(str(next(self.numbers)))
        self.backlog.batch.add(Submission(client, b"", len(self.sent[client]), 1), [command])
        self.sent[client].append(command.name)

    def forward(self):
        self.backlog.requeue_returned()
        if self.backlog.batch.clients and self.backlog.can_dispatch():
            batch, serial = self.backlog.take_batch(), next(self.numbers)
            self.pipeline.add_forwarded(batch, "n1", self.core.term, serial, is_origin_logged=True)
            self.in_transit.append(batch)

    def reveal_losses(self):
        """Forward a command of no client past the backlog, as `Forwarder._reveal_losses` does."""
        if self.pipeline:
            batch, serial = Batch(), next(self.numbers)
            batch.add(None, [acquire("no-op")])
            self.pipeline.add_forwarded(batch, "n1", self.core.term, serial, is_origin_logged=True)
            self.in_transit.append(batch)

    def accept(self):
        if self.in_transit:
            batch = self.in_transit.popleft()
            self.accepted.append(batch)
            self.log += [command.name for command in batch.operations]

    def reply(self):
        if self.accepted:
            batch = self.accepted.popleft()
            results = [Bulk(command.name) for command in batch.operations]
            self.pipeline.on_leader_reply(batch.serial, results)
            self.pipeline.on_origin_applied(BatchOrigin("n2", 1, batch.serial, 0, ()), results)

    def lose(self):
        if self.in_transit:
            self.in_transit.popleft()

    def send_back(self):
        while self.in_transit:
            self.pipeline.on_not_proposed(self.in_transit.popleft().serial)

    def reject_queued(self):
        self.backlog.reject_all(NoLeader("there is no leader"))

    def change_ann(self):
        index = next(self.numbers)
        self.backlog.on_acl_change(
            lambda each: index if each.source is self.ann else 0, unchanged, index
        )

    def rebuild(self):
        """Return to a state from before all user changes, as after an apply error."""
        self.backlog.on_acl_change(lambda _: 0, unchanged, 0)

    def time_out(self):
        self.pipeline.mark_in_doubt()

    def elect(self):
        self.in_transit.clear()
        while self.accepted:
            self.reply()
        self.core.term += 1
        if self.pipeline:
            self.pipeline.take(noop(self.core.term, 1, 0))


def draw_walk(rng):
    """Omit some moves from each walk, because moves such as elections keep the pipeline short."""
    moves = [move for move in (*TRAFFIC, *zip(OTHER_STEPS)) if rng.random() < 0.5]
    return [step for move in rng.choices([*moves, ("reply",)], k=100) for step in move]


def check_walk(steps):
    follower = Follower()
    for step in (*steps, "elect", "forward", "accept", "reply"):
        getattr(follower, step)()
    for client, keys in follower.sent.items():
        logged = [key for key in follower.log if key in keys]
        assert logged == [key for key in keys if key in logged], steps
        numbers = [to.number for to, _ in follower.replies if to and to.source is client]
        assert numbers == list(range(len(keys))), steps
        replies = [
            each
            for to, results in follower.replies
            if to and to.source is client
            for each in results
        ]
        for key, reply in zip(keys, replies, strict=True):
            if key in logged:
                assert reply in (Bulk(key), InDoubt()), steps
            else:
                assert isinstance(reply, Busy | NoLeader | InDoubt), steps


def test_rejected_command_does_not_overtake_returned_one():
    check_walk(("change_ann", "ann_sends", "forward", "ann_sends", "reject_queued", "send_back"))


def test_acl_rejection_does_not_overtake_command_that_is_being_returned():
    check_walk(
        (
            *("bob_sends", "forward", "accept"),
            *("ann_sends", "forward", "send_back"),
            *("ann_sends", "change_ann"),
        )
    )


def test_no_op_does_not_separate_acl_rejection_from_returned_commands():
    check_walk(
        (
            *("bob_sends", "forward", "accept"),
            *("ann_sends", "forward", "send_back", "reveal_losses"),
            *("ann_sends", "change_ann", "reply", "forward"),
        )
    )


def test_acl_rejection_does_not_overtake_command_from_before_rebuild():
    follower = Follower()
    follower.change_ann()
    for step in ("ann_sends", "forward", "rebuild", "ann_sends", "forward"):
        getattr(follower, step)()
    follower.backlog.on_acl_change(lambda _: 1, unchanged, 1)  # the change is applied again
    for step in ("send_back", "forward", "accept", "reply"):
        getattr(follower, step)()
    assert [to.number for to, _ in follower.replies] == [0, 1]


def test_new_command_waits_for_returned_batch_after_lost_one_is_resubmitted():
    check_walk(
        (
            *("bob_sends", "forward", "lose"),
            *("ann_sends", "forward", "accept") * 2,
            *("ann_sends", "forward", "send_back"),
            *("reply", "ann_sends", "forward", "accept"),
        )
    )


def test_deferred_started_and_queued_queries_are_withdrawn_in_order():
    reads, table, client, replies = Reads(), new_table(), Caller(), []
    core = SimpleNamespace(is_degraded=False, read_index=lambda _: True)
    table.apply(1, 0, [acquire("overdue")])
    for number, key in enumerate(("overdue", "behind", "started", "queued")):
        reads.queued.append((Submission(client, b"", number, 1), Exists((acquire(key).name,))))
        if key != "queued":
            reads.start(core, table)
    for read_id in (1, 2):
        reads.finish(ReadState(read_id=read_id, index=1), table, 10**9, replies)
    assert replies == []
    assert [each.number for each in reads.withdraw(lambda _: True)] == [0, 1, 2, 3]


def check_random_walks():
    for seed in range(2_000):
        check_walk(draw_walk(random.Random(seed)))


@pytest.mark.standard
def test_replies_match_commands_in_random_walks():
    check_random_walks()


def lost_batch_ends_wait_for_returned_batches(patch):
    edit_source(patch, Pipeline._return_to_backlog, "later.is_returned", "False")


@pytest.mark.standard
@pytest.mark.parametrize(
    "mutant", [rejected_batch_forgets_its_acl_index, lost_batch_ends_wait_for_returned_batches]
)
def test_random_walks_detect_mutant(mutant, monkeypatch):
    mutant(monkeypatch)
    with pytest.raises(AssertionError, match="forward"):
        check_random_walks()
