"""resplock run: run a command while holding a lock. See `runner` for the guarantees."""

from __future__ import annotations

import math
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from resplock import limits
from resplock.cli import node_urls, parameters
from resplock.cli.messages import open_streams
from resplock.cli.runner import Runner, RunOptions

_RETRY_TIMEOUT_S = 5.0
"""How long to retry while there is no reachable server or no leader."""
_KILL_WAIT_S = 1.0
"""The time allowed for all processes to exit after SIGKILL."""
_CLOCK_DRIFT_MAX = 0.02
"""The fraction by which the server's clock may run faster than the local clock."""
_DELAY_MAX_S = 86_400.0
"""The longest DELAY that LOCK.ACQUIRE accepts."""
_WEEK_S = 7 * 86_400.0


_EXIT_STATUSES = """\b
Exit status:
  that of the command, or 128 + N if signal N ended it
  123  the lock was lost, and the command was ended
  124  the lock was not acquired within --wait; see --conflict-exit-code
  125  no server answered, or the server refused
  126  the command cannot be run
  127  the command was not found
"""


class Seconds(click.FloatRange):
    """A duration in seconds. Rejects NaN, which passes all of click's range checks."""

    def convert(
        self, value: Any, parameter: click.Parameter | None, context: click.Context | None
    ) -> float:
        """Return the number. Raises BadParameter."""
        seconds: float = super().convert(value, parameter, context)
        if math.isnan(seconds):
            self.fail(f"{value} is not a number; 30 and 0.5 are.", parameter, context)
        return seconds


@click.command(
    context_settings={**parameters.CONTEXT, "allow_interspersed_args": False},
    options_metavar="--lock NAME [OPTIONS]",
    epilog=_EXIT_STATUSES,
)
@node_urls.URLS
@parameters.PASSWORD_FILE
@click.option(
    "--lock",
    "name",
    required=True,
    metavar="NAME",
    callback=node_urls.check_text,
    help="Name of the lock.",
)
@click.option(
    "--ttl",
    default=30.0,
    show_default=True,
    type=Seconds(0, 86_400, min_open=True),
    metavar="SECONDS",
    help="How long the lock is kept after this process has died, plus --grace. While this process runs, it "
    "renews the lock.",
)
@click.option(
    "--wait",
    "wait_s",
    default=None,
    show_default="no limit",
    type=Seconds(0),
    metavar="SECONDS",
    help="How long to wait in the queue for the lock; 0 tries only once.",
)
@click.option(
    "--grace",
    "grace_s",
    default=5.0,
    show_default=True,
    type=Seconds(0, 86_400),
    metavar="SECONDS",
    help="Time between SIGTERM and SIGKILL when the lock is lost, and for processes that are left when the "
    "command was told to end. Nobody else gets a lost lock before this time is over.",
)
@click.option(
    "--at-least",
    "at_least_s",
    default=0.0,
    type=Seconds(0, 86_400),
    metavar="SECONDS",
    help="Keep the lock for so long after its grant, even if the command ends before. So a short job runs "
    "once, although the clocks of its hosts differ: take more than that, and less than the job's period.",
)
@click.option(
    "--slots",
    type=click.IntRange(1, limits.HOLDERS_PER_LOCK),
    metavar="N",
    help="Let up to N commands run at the same time, each with a number from 0 to N - 1 that no other one "
    "has, in RESPLOCK_SLOT.",
)
@click.option(
    "--once",
    metavar="ID",
    callback=node_urls.check_text,
    help="Skip the command, with status 0, if it has succeeded before with this ID and this lock: the date "
    "of a nightly job, the version of a migration. Others wait for the one that runs it.",
)
@click.option(
    "--once-for",
    "once_for_s",
    default=_WEEK_S,
    show_default="7 days",
    type=Seconds(0, 366 * 86_400, min_open=True),
    metavar="SECONDS",
    help="How long the servers remember that an ID has succeeded.",
)
@click.option(
    "-E",
    "--conflict-exit-code",
    "conflict_status",
    type=click.IntRange(0, 255),
    metavar="N",
    show_default="124, and a message",
    help="Exit status when the lock is not acquired within --wait, without a message.",
)
@click.option(
    "--signal-all",
    "signal_all",
    is_flag=True,
    help="Pass SIGTERM, SIGHUP, SIGINT and SIGQUIT on to all processes that the command has started, too. "
    "Scripts that wait for a program need that to end before it does.",
)
@click.option(
    "-o",
    "--close",
    "close",
    is_flag=True,
    help="Release the lock when the command ends, even if it has left processes in the background, "
    "as with flock --close.",
)
@click.argument(
    "command",
    nargs=-1,
    required=True,
    type=click.UNPROCESSED,
    metavar="-- COMMAND [ARGUMENT]...",
)
def run(
    urls: Sequence[str],
    name: str,
    ttl: float,
    wait_s: float | None,
    grace_s: float,
    at_least_s: float,
    slots: int | None,
    once: str | None,
    once_for_s: float,
    conflict_status: int | None,
    signal_all: bool,
    close: bool,
    command: Sequence[str],
    password: str = "",
) -> None:
    """Run a command while holding a lock.

    For example, a job that must run on only one machine at a time:

        resplock run --lock nightly --wait 0 -- /opt/jobs/nightly --all

    The environment of the command has RESPLOCK_VERSION, the fencing version of this hold. The command should
    send it along with its writes, and the receiver should refuse a version lower than one it has seen.
    RESPLOCK_LOCK and RESPLOCK_OWNER are set, too, and RESPLOCK_SLOT with --slots.

    The lock is renewed until the command and its background processes have ended, and then released. If the
    lock is lost (ended by LOCK.BREAK, or not renewed within its TTL because no server answers or this machine
    was suspended), the command gets SIGTERM at once, the processes that it has started after half of --grace,
    and all that are left SIGKILL after --grace. Signals are passed on to the command; what it leaves behind
    when it ends gets SIGTERM then.

    Without --slots, two commands never run at the same time under one lock: a lost lock becomes free when the
    command has ended, or --grace and a second later if no server can be reached. The exceptions are a machine
    that was suspended, for a fifth of a second after it wakes; a lock that is broken while no server can be
    reached; processes of another user (sudo); and a resplock run that is itself stopped or killed.
    RESPLOCK_VERSION protects in these cases, too.
    """
    open_streams()
    if slots and once:
        raise click.UsageError("--once is for one command at a time, and --slots for several.")
    import redis  # expensive import that other commands do not need
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    from resplock.cli.once_marker import OnceMarker
    from resplock.client import Lock, Semaphore

    retry = Retry(NoBackoff(), 0)
    with node_urls.reading():
        clients: list[Any] = [
            redis.Redis.from_url(url, password=password or None, retry=retry) for url in urls
        ]
        for client in clients:
            client.connection_pool.make_connection()  # validates the URL without connecting
    make = partial(Semaphore, limit=slots, slot=True) if slots else Lock
    lock = make(
        clients,
        name,
        ttl=ttl,
        blocking=wait_s != 0,
        blocking_timeout=wait_s,
        delay=min(grace_s * (1 + _CLOCK_DRIFT_MAX) + _KILL_WAIT_S, _DELAY_MAX_S),
        at_least=at_least_s,
        patience=_RETRY_TIMEOUT_S,
        thread_local=False,
        discover_nodes=True,
    )
    options = RunOptions(grace_s, close, signal_all, conflict_status)
    once_marker = OnceMarker(clients, name, once, once_for_s, _RETRY_TIMEOUT_S) if once else None
    sys.exit(Runner(lock, command, options, once_marker).run())
