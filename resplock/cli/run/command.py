"""The options of `resplock run`. See `runner` for the guarantees."""

import math
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import click

from resplock import limits
from resplock.cli.common import parameters
from resplock.cli.common.connection import lock_connection_options
from resplock.cli.common.imports import fast_imports
from resplock.cli.common.messages import open_streams
from resplock.cli.common.target import Target
from resplock.cli.common.units import Seconds
from resplock.cli.common.usage import SectionedCommand
from resplock.cli.run.signals import BlockedSignals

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
  the command's own status, or 128 + N if signal N killed it
  123  the lock was lost or reached --max-hold, and the command was terminated
  124  the lock was not acquired within --wait (see --conflict-exit-code)
  125  no server replied, or the server rejected the request
  126  the command could not be executed
  127  the command was not found
"""


def _check_job_id(
    context: click.Context, parameter: click.Parameter, job_id: str | None
) -> str | None:
    """Reject a blank ID, which usually comes from an unset shell variable."""
    if job_id is not None and not job_id.strip():
        raise click.BadParameter("the ID is empty. Is a shell variable unset?")
    parameters.check_utf8(context, parameter, job_id)
    return job_id


@click.command(
    cls=SectionedCommand,
    context_settings={**parameters.CONTEXT, "allow_interspersed_args": False},
    options_metavar="--lock NAME [OPTIONS]",
    epilog=_EXIT_STATUSES,
)
@lock_connection_options
@click.option(
    "--lock",
    "name",
    required=True,
    metavar="NAME",
    callback=parameters.check_utf8,
    help="Name of the lock.",
)
@click.option(
    "--ttl",
    default=30.0,
    show_default=True,
    type=Seconds(0, 86_400, min_open=True),
    metavar="SECONDS",
    help="TTL of the lock, which is renewed automatically. If this process dies, the lock becomes available "
    "after the TTL plus --grace.",
)
@click.option(
    "--wait",
    "wait_s",
    default=None,
    show_default="no limit, or 0 with --at-least",
    type=Seconds(0),
    metavar="SECONDS",
    help="Maximum time to wait for the lock. 0 means try once.",
)
@click.option(
    "--grace",
    "grace_s",
    default=5.0,
    show_default=True,
    type=Seconds(0, 86_400),
    metavar="SECONDS",
    help="Time between SIGTERM and SIGKILL, for the command if the lock is lost or reaches --max-hold, and "
    "for processes that a terminated command leaves behind. No other client can acquire the lock in the "
    "meantime.",
)
@click.option(
    "--at-least",
    "at_least_s",
    default=0.0,
    type=Seconds(0, 86_400),
    metavar="SECONDS",
    help="Hold the lock for at least SECONDS, even if the command exits sooner. Prevents a short cron job "
    "from running twice on hosts with clock skew. Choose a value greater than the maximum skew and less "
    "than the job's interval. Implies --wait 0, except with --once.",
)
@click.option(
    "--max-hold",
    "max_hold_s",
    show_default="no limit",
    type=Seconds(0, min_open=True),
    metavar="SECONDS",
    help="Terminate the command SECONDS after the lock was granted, and exit with status 123. Prevents a "
    "hung job from holding the lock forever. The lock is held until the command has exited.",
)
@click.option(
    "--slots",
    type=click.IntRange(1, limits.HOLDERS_PER_LOCK),
    metavar="N",
    help="Allow up to N commands to run concurrently. Each gets a unique number from 0 to N - 1 in "
    "RESPLOCK_SLOT.",
)
@click.option(
    "--once",
    metavar="ID",
    callback=_check_job_id,
    help="Skip the command and exit with status 0 if it has already succeeded with this ID and lock. Use the "
    "date of a nightly job, for example, or the version of a migration.",
)
@click.option(
    "--once-for",
    "once_for_s",
    default=_WEEK_S,
    show_default="7 days",
    type=Seconds(0, 366 * 86_400, min_open=True),
    metavar="SECONDS",
    help="How long the cluster remembers a success for --once.",
)
@click.option(
    "-E",
    "--conflict-exit-code",
    "conflict_status",
    type=click.IntRange(0, 255),
    metavar="N",
    show_default="124, with a message",
    help="Exit silently with status N if the lock is not acquired within --wait.",
)
@click.option(
    "--signal-all",
    "signal_all",
    is_flag=True,
    help="Also forward SIGTERM, SIGHUP, SIGINT and SIGQUIT to the command's descendants. Use this for a "
    "shell script that waits for a child process.",
)
@click.option(
    "-o",
    "--close",
    "close",
    is_flag=True,
    help="Release the lock when the command exits, even if it leaves background processes, like "
    "flock --close.",
)
@click.argument(
    "command",
    nargs=-1,
    required=True,
    type=click.UNPROCESSED,
    metavar="-- COMMAND [ARGUMENT]...",
)
def run(
    get_targets: Callable[[], list[Target]],
    name: str,
    ttl: float,
    wait_s: float | None,
    grace_s: float,
    at_least_s: float,
    max_hold_s: float | None,
    slots: int | None,
    once: str | None,
    once_for_s: float,
    conflict_status: int | None,
    signal_all: bool,
    close: bool,
    command: Sequence[str],
) -> None:
    """Run a command while holding a lock.

    For example, to run a job on only one host at a time:

        resplock run --lock nightly --wait 0 -- /opt/jobs/nightly --all

    Durations are in seconds, or have a unit, such as 500ms, 30s or 1h30m.

    The command's environment contains RESPLOCK_FENCING_TOKEN, RESPLOCK_LOCK and RESPLOCK_OWNER. The command
    should send the fencing token with its writes, and the receiver should reject a token lower than the
    highest it has seen. RESPLOCK_VERSION is an older name for the token.

    The lock is renewed until the command and its background processes have exited, and is then released.
    Signals are forwarded to the command. If a signal terminates the command, any processes that it leaves
    behind get SIGTERM, and then SIGKILL after --grace.

    If the lock is lost (broken with LOCK.BREAK, or not renewed within its TTL), the command gets SIGTERM
    immediately, and its descendants get SIGTERM halfway through --grace. Any remaining processes get SIGKILL
    at the end of --grace. The same happens at --max-hold, and if resplock run is killed.

    Without --slots, two commands never run concurrently under one lock, except: briefly after a suspended
    host resumes; if the lock is broken while no server is reachable; or if the command runs as another user
    (sudo). The fencing token protects writes in these cases too.
    """
    signals = BlockedSignals()  # first, because threads inherit the signal mask
    open_streams()
    if slots and once:
        raise click.UsageError("--once and --slots cannot be used together.")
    if max_hold_s is not None and max_hold_s < at_least_s:
        raise click.UsageError(
            f"--max-hold ({max_hold_s:g} s) cannot be less than --at-least ({at_least_s:g} s)."
        )
    if wait_s is None:  # a second host would wait out --at-least, and then run the job too
        wait_s = 0 if at_least_s and not once else math.inf
    with fast_imports():
        import redis  # expensive import that other commands do not need
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        from resplock.cli.run.once_marker import OnceMarker
        from resplock.cli.run.runner import Runner, RunOptions
        from resplock.client import Lock, Semaphore
        from resplock.client.protocol.abandoned import PendingCancellations
        from resplock.client.runtime import naming
        from resplock.client.runtime.sync_runtime import SyncRuntime

    # Name the connections after the command, so that operators can see which job holds the lock.
    naming.name_after(command[0])
    # The lock has its own retries and failover, so redis-py must report an error immediately.
    # A URL that is shared with an application may ask for decoded replies.
    settings: dict[str, Any] = {"retry": Retry(NoBackoff(), 0), "decode_responses": False}
    clients: list[Any] = [
        redis.Redis.from_pool(redis.ConnectionPool(**target.pool_arguments(redis) | settings))
        for target in get_targets()
    ]
    make = partial(Semaphore, limit=slots, slot=True) if slots else Lock
    lock = make(
        clients,
        name,
        ttl=ttl,
        blocking=wait_s != 0,
        blocking_timeout=wait_s,
        # After a loss, the lock-delay keeps other owners out until the command has been killed.
        delay=min(grace_s * (1 + _CLOCK_DRIFT_MAX) + _KILL_WAIT_S, _DELAY_MAX_S),
        at_least=at_least_s,
        retry_timeout=_RETRY_TIMEOUT_S,
        thread_local=False,
        discover_nodes=True,
    )
    options = RunOptions(grace_s, close, signal_all, conflict_status, max_hold_s or math.inf)
    once_marker = OnceMarker(clients, name, once, once_for_s, _RETRY_TIMEOUT_S) if once else None
    cancellations = SyncRuntime(clients).shared(PendingCancellations)
    sys.exit(Runner(lock, command, options, signals, cancellations, once_marker).run())
