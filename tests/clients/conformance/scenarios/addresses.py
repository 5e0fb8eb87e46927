"""One host name that lists several nodes in a fixed order. Each is a proxy on its own loopback address."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Driver
from tests.clients.conformance.harness import Trial
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHORT_TTL_S,
    expect_failure,
    finish,
    hold,
    keep_holding,
    scenario,
)
from tests.framework import certificates
from tests.framework.proxy import Proxy

NAME = "locks.test"
ADDRESSES = ("127.0.0.2", "127.0.0.3", "127.0.0.4")


@contextmanager
def named_nodes(trial: Trial, *certified: str) -> Iterator[list[Proxy]]:
    """Start the proxies. With TLS, their certificate is valid for the hosts in `certified`."""
    tls = None
    if trial.servers.is_secure:
        tls = certificates.make(trial.servers.directory / trial.lock, *certified).server_context()
    with ExitStack() as cleanup:
        yield [
            cleanup.enter_context(Proxy(trial.proxy.ports, tls, address=(each, trial.proxy.port)))
            for each in ADDRESSES
        ]


def named_driver(trial: Trial, **settings: object) -> Driver:
    address, hosts = f"{NAME}:{trial.proxy.port}", {NAME: ADDRESSES}
    if not trial.servers.is_secure:
        return trial.driver_with(urls=[f"redis://{address}"], hosts=hosts, **settings)
    url = f"rediss://:{trial.servers.password}@{address}"
    ca_file = trial.servers.directory / trial.lock / "ca.crt"
    return trial.driver_with(urls=[url], hosts=hosts, ca_file=str(ca_file), **settings)


@contextmanager
def dropping_packets(proxy: Proxy) -> Iterator[None]:
    """Ignore even new TCP connections, as Linux does while a listener's backlog is full."""
    proxy.shutdown()
    proxy.socket.listen(0)
    with socket.socket() as filler:
        filler.setblocking(False)
        filler.connect_ex(proxy.server_address)
        proxy.freeze()
        yield


@scenario(Feature.NAME_WITH_MANY_ADDRESSES)
def hung_address(trial: Trial) -> None:
    with named_nodes(trial, NAME) as proxies:
        holder = hold(trial, named_driver(trial), ttl_s=SHORT_TTL_S)
        waiter = trial.start(named_driver(trial), ttl_s=LONG_TTL_S)
        trial.wait_for_waiters(1)
        for proxy in proxies[:2]:
            proxy.freeze()
            keep_holding(trial, holder)
        finish(holder, waiter)
        finish(hold(trial, named_driver(trial), wait_ms=3000))


@scenario(Feature.NAME_WITH_MANY_ADDRESSES)
def silent_address(trial: Trial) -> None:
    with named_nodes(trial, NAME) as proxies:
        holder = hold(trial, named_driver(trial), ttl_s=SHORT_TTL_S)
        with dropping_packets(proxies[0]):
            keep_holding(trial, holder)
            finish(holder)
            finish(hold(trial, named_driver(trial), wait_ms=100))


@scenario(Feature.NAME_WITH_MANY_ADDRESSES, is_secure=True)
def certificate_for_address(trial: Trial) -> None:
    with named_nodes(trial, *ADDRESSES) as proxies:
        job = trial.start(named_driver(trial), ttl_s=LONG_TTL_S, wait_ms=1000)
        expect_failure(job, "unavailable")
        assert not any(proxy.commands() for proxy in proxies), "the client sent its password"
