"""Passwords, users, TLS, and commands that the server rejects."""

import json
from pathlib import Path

from redis.exceptions import OutOfMemoryError

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Driver
from tests.clients.conformance.harness import Steps, Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    LONG_TTL_S,
    PASSWORD,
    SHORT_TTL_S,
    add_user,
    block,
    expect_failure,
    expect_loss,
    finish,
    hold,
    keep_holding,
    scenario,
    unblock,
    wait_for_renewal,
)
from tests.clients.conformance.servers import write_users
from tests.framework import certificates


def use_every_connection(trial: Trial, driver: Driver) -> None:
    """Wait for the lock, renew it and release it. A client may open a connection for each of these."""
    block(trial)
    job = trial.start(driver, ttl_s=SHORT_TTL_S)
    wait_until(lambda: job.is_done or trial.waiters(), "the client joins the queue")
    unblock(trial)
    job.wait_until_started()
    wait_for_renewal(trial, job)
    finish(job)
    trial.expect_free()


def expect_rejection(trial: Trial, driver: Driver, code: str, **options: object) -> None:
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, **options), "rejected", code=code)


def client_files() -> dict[str, Path]:
    names = ("ca_file", "cert_file", "key_file")
    return dict(zip(names, certificates.shared().client_files, strict=True))


@scenario(password=PASSWORD)
def password(trial: Trial) -> None:
    driver = trial.driver(password=PASSWORD)
    use_every_connection(trial, driver)
    holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
    trial.proxy.disconnect()
    wait_for_renewal(trial, holder)
    finish(holder)


@scenario(password=PASSWORD)
def wrong_password(trial: Trial) -> None:
    expect_rejection(trial, trial.driver(password="incorrect-secret"), "WRONGPASS")
    expect_rejection(trial, trial.driver(password=""), "NOAUTH")
    output = [line for driver in trial.drivers for line in driver.transcript]
    assert not any("incorrect-secret" in line for line in output), "an error shows the password"


@scenario(password="S3cret")
def password_without_colon(trial: Trial) -> None:
    # redis-cli reads `redis://S3cret@host` as a password, but in a URL it is the user's name.
    job = trial.start(trial.driver(user="S3cret", password=""), ttl_s=LONG_TTL_S)
    expect_failure(job, "rejected")
    job.driver.expect_clean_exit()
    job.driver.close()  # this reads the rest of stderr
    output = "".join([job.events["done"]["message"], *job.driver.diagnostics])
    assert ":PASSWORD@" in output, f"the error does not mention the colon: {output}"
    assert "S3cret" not in output, f"the error or the log shows the password: {output}"


@scenario(Feature.CREDENTIALS_CALLBACK, password="another password", has_users_file=True)
def password_rotation(trial: Trial) -> Steps:
    file = trial.servers.directory / f"{trial.client.name}.json"

    def accept(revision: int, *passwords: str) -> None:
        write_users(trial.servers.directory, revision, trial.servers.password, *passwords)
        wait_until(
            lambda: trial.observer.info("server")["users_file_committed_revision"] == revision,
            "the users file takes effect",
        )

    def use(password: str) -> None:
        file.write_text(json.dumps({"username": "shipping", "password": password}))

    yield lambda: accept(2, "old-secret")
    use("old-secret")
    driver = trial.driver(password="", settings={"credentials_file": str(file)})
    holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
    waiter = trial.start(driver, ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    yield lambda: accept(3, "old-secret", "new-secret")
    use("new-secret")
    yield lambda: accept(4, "new-secret")
    trial.proxy.disconnect()  # open connections outlive their password
    keep_holding(trial, holder)
    finish(holder, waiter)

    # Neither a callback that fails nor a late update ends the renewals.
    holder = hold(trial, driver, ttl_s=1.5 * FAILOVER_TTL_S)
    log = [*driver.diagnostics]
    driver.diagnostics.clear()
    file.write_text("new-secret")  # not JSON
    trial.proxy.disconnect()
    wait_until(lambda: any("renew" in line for line in [*driver.diagnostics]), "a failed renewal")
    use("old-secret")
    wait_until(lambda: b"WRONGPASS" in b"".join(trial.proxy.error_replies), "a rejected login")
    use("new-secret")
    wait_for_renewal(trial, holder)
    finish(holder)
    assert "-secret" not in "".join([*log, *driver.diagnostics]), "the log shows a password"


@scenario(password="another password")
def acl_user(trial: Trial) -> None:
    use_every_connection(trial, add_user(trial))


@scenario(password="another password")
def no_permission(trial: Trial) -> None:
    driver = add_user(trial, "-lock.watch", "-lock.unwatch")
    holder = hold(trial, driver, ttl_s=SHORT_TTL_S)
    expect_rejection(trial, driver, "NOPERM", name="forbidden")
    wait_for_renewal(trial, holder)
    trial.call("LOCK.BREAK")
    expect_loss(holder)


@scenario(tls=True, options=("--tls-auth-clients=no",), password=PASSWORD)
def tls(trial: Trial) -> None:
    ca_file = client_files()["ca_file"]
    driver = trial.driver([trial.servers.tls_port], password=PASSWORD, ca_file=ca_file)
    use_every_connection(trial, driver)


@scenario(tls=True, options=("--tls-auth-clients=yes",))
def mutual_tls(trial: Trial) -> None:
    use_every_connection(trial, trial.driver([trial.servers.tls_port], **client_files()))


@scenario(tls=True, options=("--tls-auth-clients=no",))
def untrusted_certificate(trial: Trial) -> None:
    other = certificates.CertificateAuthority(trial.servers.directory / trial.client.name)
    driver = trial.driver([trial.servers.tls_port], ca_file=other.file)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=15_000), "unavailable")


@scenario(tls=True, certificate_host="elsewhere.example", options=("--tls-auth-clients=no",))
def wrong_host_name(trial: Trial) -> None:
    driver = trial.driver([trial.servers.tls_port], ca_file=trial.servers.ca_file)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=15_000), "unavailable")


@scenario()
def out_of_memory(trial: Trial) -> Steps:
    def is_full() -> bool:
        try:
            trial.send("SET", "filler", "x")
        except OutOfMemoryError:
            return True
        return False

    def exhaust_memory() -> None:
        trial.send("CONFIG", "SET", "maxmemory", 1)
        wait_until(is_full, "the server reaches its memory limit")

    driver = trial.driver()
    holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
    yield exhaust_memory
    expect_rejection(trial, driver, "OOM", name=f"{trial.lock}/other")
    wait_for_renewal(trial, holder)
    finish(holder)
    assert trial.holder_token() is None, "the lock was not released"
