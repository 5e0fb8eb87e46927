"""The short scenarios of the fault matrix.

A fault may change a scenario's course, so its steps wait for alternatives and expect no particular outcome:
the oracles judge it. `Story.end` follows each one. Some have a fault of their own, on top of which the
matrix adds another, to reach the commands that a client sends only to recover.
"""

from collections.abc import Callable
from typing import NamedTuple

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.faults.mishaps import Moment
from tests.clients.conformance.faults.story import Story, Task
from tests.clients.conformance.scenarios.steps import LONG_TTL_S, TRY
from tests.framework.proxy import Fault, Rule

HEARTBEAT_S = 2.5
"""Long enough for the heartbeat of an idle wait connection."""

type Play = Callable[[Story], None]


class Scenario(NamedTuple):
    play: Play
    needs: frozenset[Feature]
    ttl_s: float
    is_secure: bool

    @property
    def has_short_ttl(self) -> bool:
        return self.ttl_s < LONG_TTL_S


SCENARIOS: dict[str, Scenario] = {}


def scenario(
    *needs: Feature, ttl_s: float = LONG_TTL_S, is_secure: bool = False
) -> Callable[[Play], Play]:
    def register(play: Play) -> Play:
        SCENARIOS[play.__name__] = Scenario(play, frozenset(needs), ttl_s, is_secure)
        return play

    return register


def wait_for_command(story: Story, task: Task, *names: str) -> None:
    job = task.job
    story.wait_until(
        lambda: (
            any(name in story.proxy.answered for name in names) or job.is_stopping or job.is_done
        ),
        " or ".join(names),
    )


def queue(story: Story, **options: object) -> Task:
    task = story.start(**options)
    story.wait_until(
        lambda: task.job.events or story.trial.waiters(), "the job waits", asks_server=True
    )
    story.reach(Moment.QUEUED)
    return task


def lose_grant(story: Story, command: str, **options: object) -> tuple[Task, Rule]:
    """Start a job, and wait until the server has made a grant that the client does not know of."""
    rule = story.proxy.inject(command, Fault.DELAY_REPLY, once=True)
    task = story.start(**options)
    story.wait_until(lambda: rule.fired.is_set() or task.job.events, "the lock is granted")
    return task, rule


def work_and_finish(story: Story, task: Task) -> None:
    story.wait_for_work(task)
    story.finish(task)


# The first two scenarios wait for the commands that clients send on a timer. Others have those only if the
# machine is slow, so the matrix must not find them there first.


@scenario(Feature.PROMPT_LOSS)
def broken_lock(story: Story) -> None:
    task = story.hold()
    wait_for_command(story, task, "LOCK.CHECK", "LOCK.RENEW")  # either can verify a new watch
    story.break_lock()
    story.rival_acquires()  # too early, if the client has promised a lock-delay
    # Without the notification, only the next renewal would reveal the loss.
    story.wait_until(
        lambda: task.job.is_stopping or story.is_delaying, "the client reports the loss"
    )
    story.finish(task)


@scenario(Feature.WAIT_LIMIT, is_secure=True)
def wait(story: Story) -> None:
    story.rival_acquires()
    task = queue(story)
    story.let_pass(HEARTBEAT_S)
    story.rival_releases()
    work_and_finish(story, task)


@scenario()
def cycle(story: Story) -> None:
    story.finish(story.hold())


@scenario(Feature.TRY_LOCK)
def try_held_lock(story: Story) -> None:
    story.rival_acquires()
    work_and_finish(story, story.start(**TRY))


@scenario(Feature.WAIT_LIMIT)
def cancel_wait(story: Story) -> None:
    story.rival_acquires()
    story.cancel(queue(story))


@scenario(Feature.WAIT_LIMIT)
def cancel_acquire(story: Story) -> None:
    """If the matrix delays the acquire, the cancellation overtakes it."""
    rule = story.proxy.inject("LOCK.ACQUIRE", Fault.DELAY_REPLY, once=True)
    task = story.start()
    story.wait_until(
        lambda: rule.fired.is_set() or story.is_delaying or task.job.events, "the acquire is sent"
    )
    story.cancel(task)


def break_unknown_grant(story: Story, command: str, **options: object) -> None:
    task, _ = lose_grant(story, command, **options)
    story.break_lock()
    story.proxy.disconnect()
    work_and_finish(story, task)


@scenario(Feature.WAIT_LIMIT)
def lost_grant(story: Story) -> None:
    break_unknown_grant(story, "LOCK.ACQUIRE")


@scenario(Feature.MULTI_LOCK)
def lost_multi_lock_grant(story: Story) -> None:
    break_unknown_grant(story, "LOCK.MACQUIRE", also=[f"{story.trial.lock}/other"])


@scenario(Feature.SEMAPHORE)
def semaphore_slots(story: Story) -> None:
    first, second = (story.hold(limit=2, slot=True) for _ in range(2))
    story.finish(first)
    third = story.hold(limit=2, slot=True)
    story.finish(second)
    story.finish(third)


@scenario(Feature.MINIMUM_HOLD_TIME)
def minimum_hold_time(story: Story) -> None:
    task = story.hold(at_least_ms=round(1000 * LONG_TTL_S))
    story.finish(task)
    story.reach(Moment.IDLE)
    story.rival_acquires()
    story.end_minimum_hold_time()


@scenario(Feature.STOP_AT_RELEASE)
def leftover_work(story: Story) -> None:
    story.finish(story.hold(leftover=True))


@scenario(Feature.WAIT_LIMIT, ttl_s=3)
def renewal(story: Story) -> None:
    task = story.hold()
    wait_for_command(story, task, "LOCK.RENEW")
    story.finish(task)


# The TTL is shorter than the 2 s for which all clients accept a late reply.
@scenario(Feature.TRY_LOCK, ttl_s=1.5)
def slow_grant(story: Story) -> None:
    """The grant is so old that the client confirms it with a renewal."""
    task, rule = lose_grant(story, "LOCK.ACQUIRE", **TRY)
    story.let_pass(story.ttl_s / 8)
    rule.resumed.set()
    work_and_finish(story, task)
