"""Deliberately broken clients, which show that the scenarios can fail.

Each mutant patches the asyncio client, and then runs its driver:
`python -m tests.clients.conformance.mutants NAME`.
"""

import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import redis.asyncio

import resplock
from resplock.client.protocol import abandoned, hold, loss_listener, retries
from resplock.client.runtime import connections, leader
from tests.clients.conformance.clients import Client
from tests.clients.conformance.drivers.asyncio import driver
from tests.clients.conformance.drivers.python.client import LACKS
from tests.framework.mutation import Registry

MUTANTS = Registry()


def mutant(scenario: str, failure: str) -> Callable[..., Any]:
    """Register a mutant that must fail `scenario`, at an assertion that matches the regex `failure`."""
    return partial(MUTANTS.add, scenario=scenario, failure=failure)


def client(name: str) -> Client:
    return Client(name, [sys.executable, "-m", __name__, name], LACKS)


def expect_failure(name: str) -> None:
    """Check that the mutant fails its scenario for the expected reason."""
    # The driver process imports this module too, and does not need the suite.
    import pytest

    from tests.clients.conformance import harness
    from tests.clients.conformance.scenarios import SCENARIOS

    with pytest.raises(
        pytest.fail.Exception, match=f"{name}: AssertionError: .*{MUTANTS[name].failure}"
    ):
        harness.run(SCENARIOS[MUTANTS[name].scenario], [client(name)])


def _wrap(owner: object, name: str, wrapper: Callable[..., Any]) -> None:
    """Replace a function with `wrapper`, whose first argument is the original."""
    original = getattr(owner, name)
    setattr(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


@mutant("two_tasks_one_key", "two tasks hold the lock")
def tasks_share_owner() -> None:
    _wrap(resplock.AsyncLock, "acquire", lambda acquire, lock: acquire(lock, token="process"))


@mutant("delayed_acquire", "the delayed acquire got the lock")
def cancel_omits_request() -> None:
    abandoned.Cancellation.command = property(lambda it: ("LOCK.CANCEL", it.names[0], it.owner))
    # A retry releases instead, so that only an acquire that arrives later keeps its lock.
    abandoned.PendingCancellations._command = lambda _, it: abandoned.Send(
        ("LOCK.RELEASE", it.names[0], it.owner), abandoned.TIMEOUT_S
    )


@mutant("stopped_cluster", "exceeded their limits: .*a try-lock")
def failure_restarts_retry_timeout() -> None:
    _wrap(retries.RetryBackoff, "next_s", lambda next_s, it, now: (it.reset(), next_s(it, now))[1])


@mutant("move_to_leader", "repeat a command")
def move_closes_old_connection() -> None:
    def move_and_close(move: Any, it: Any, origin: Any, probe: Any) -> bool:
        has_moved = move(it, origin, probe)
        origin.close("the client has moved")
        return has_moved

    _wrap(connections.Connections, "move_commands", move_and_close)


@mutant("unusable_leader", "although the leader is distant")
def distance_is_ignored() -> None:
    _wrap(leader, "_is_clearly_farther", lambda *_: False)


@mutant("no_needless_probes", "probes without the option")
def leader_is_always_preferred() -> None:
    _wrap(
        resplock.AsyncLock,
        "__init__",
        lambda init, *args, **options: init(*args, **options | {"prefer_leader": True}),
    )


@mutant("prompt_loss", "no `stopping`")
def locks_are_not_watched() -> None:
    loss_listener.LossListener.add = lambda *_: False


@mutant("blocked_event_loop", "the check missed the loss")
def loss_check_ignores_clock() -> None:
    resplock.AsyncLock.lost = property(lambda _: False)


@mutant("max_clients", "max number of clients")
def max_clients_is_final() -> None:
    class Final(redis.ResponseError):
        pass

    retries._BY_CLASS = (((Final,), retries.ErrorKind.FINAL), *retries._BY_CLASS)
    redis._parsers.base.BaseParser.EXCEPTION_CLASSES["ERR"]["max number of clients reached"] = Final


@mutant("untrusted_certificate", "not .'unavailable'")
def certificate_is_not_verified() -> None:
    _wrap(
        redis.asyncio.Redis,
        "from_url",
        lambda from_url, url, **_: from_url(url, ssl_cert_reqs="none", ssl_check_hostname=False),
    )


@mutant("wrong_host_name", "not .'unavailable'")
def host_name_is_not_verified() -> None:
    _wrap(
        redis.asyncio.Redis,
        "from_url",
        lambda from_url, url, **files: from_url(url, ssl_check_hostname=False, **files),
    )


@mutant("large_tokens", "the client has the token")
def token_has_32_bits() -> None:
    version = resplock.AsyncLock.version
    resplock.AsyncLock.version = property(lambda lock: version.fget(lock) % 2**32)


@mutant("lock_delay", "another owner got the lock")
def lock_delay_is_ignored() -> None:
    _wrap(
        resplock.AsyncLock,
        "__init__",
        lambda init, *args, delay=0, **options: init(*args, **options),
    )


@mutant("no_leak", "leaked .'heap_bytes'")
def released_holds_are_kept() -> None:
    kept: list[hold.Hold] = []
    _wrap(hold.Hold, "end", lambda end, it: (kept.append(it), end(it))[1])


if __name__ == "__main__":
    MUTANTS[sys.argv[1]].patch()
    driver.main()
