"""What a client tells its operator."""

import re
import time

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    LONG_TTL_S,
    expect_failure,
    finish,
    hold,
    scenario,
    wait_for_renewal,
)
from tests.framework.proxy import Fault

LOG_INTERVAL_S = 10


@scenario(Feature.DIAGNOSTICS, password="a-secret")
def failures_are_logged(trial: Trial) -> None:
    driver = trial.driver([trial.proxy.port, trial.proxy.port])
    holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
    started_at = time.monotonic()
    for _ in range(4):
        rule = trial.proxy.inject("LOCK.RENEW", Fault.CLOSE_BEFORE_COMMAND, once=True)
    wait_until(rule.fired.is_set, "four renewals fail")
    wait_for_renewal(trial, holder)
    finish(holder)
    driver.expect_clean_exit()
    driver.close()  # this reads the rest of stderr
    count_max = 1 + (time.monotonic() - started_at) // LOG_INTERVAL_S
    log = "".join(driver.diagnostics)
    for kind in ("failing over", f"renew.*{trial.lock}"):
        assert 1 <= len(re.findall(kind, log)) <= count_max, f"{kind!r} in this log:\n{log}"
    assert trial.servers.password not in log


@scenario(Feature.DIAGNOSTICS, tls=True)
def plaintext_on_tls_port(trial: Trial) -> None:
    job = trial.start(trial.driver([trial.servers.tls_port]), ttl_s=LONG_TTL_S, wait_ms=1000)
    expect_failure(job, "unavailable")
    job.driver.expect_clean_exit()
    job.driver.close()
    assert "TLS" in "".join([job.events["done"]["message"], *job.driver.diagnostics])
