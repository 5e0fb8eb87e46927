"""The cluster of docs/production.md with broken links, wrong host names and badly timed signals."""

import re
import time

import pytest

from tests.campaigns.drills.production import PAGE, ProductionSite, inline
from tests.campaigns.drills.site import DOMAIN
from tests.framework.pages import Example
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

STOP_TIMEOUT_S = 3


def wait_for_status(site: ProductionSite, id: str, text: str) -> str:
    """Wait until `resplock status` on a node's machine shows `text`, and return its output."""

    def shown() -> str:
        output = site.type(id, Example(f"resplock status --host {id}.{DOMAIN}", []), expected=any)
        return output if re.search(text, output) else ""

    return eventually(shown, text, deadline_s=60)


def test_leader_outlasts_systemds_timeout_while_followers_have_no_link(
    production: ProductionSite,
) -> None:
    site = production
    site.start(stop_wait="1h")
    leader = site.status("n1")["leader_id"]
    one, other = (id for id in site.nodes if id != leader)
    site[leader].do(
        f"sed -i '/^ExecStart/a TimeoutStopSec={STOP_TIMEOUT_S}' /lib/systemd/system/resplock.service; "
        "systemctl daemon-reload"
    )
    site.network.partition([one], [other])
    wait_for_status(site, leader, f"{one} has no link to {other}")

    site[leader].do("systemctl stop --no-block resplock")
    killed_s = time.monotonic() + 3 * STOP_TIMEOUT_S
    waiting = f"the quorum needs it without the link between {one} and {other}"
    eventually(
        lambda: wait_for_status(site, leader, waiting) and time.monotonic() > killed_s, waiting
    )
    assert "granted" in site.redis_cli(one, "LOCK.ACQUIRE job me")

    site.network.heal()
    eventually(
        lambda: site[leader].do("systemctl is-active resplock", any) == "inactive\n", "the exit"
    )
    wait_for_status(site, one, f"2 up; ({one}|{other}) leads")


def test_node_that_starts_isolated_knows_tls_ports_and_calls_no_node_down(
    production: ProductionSite,
) -> None:
    site = production
    for id in site.nodes:
        site.configure(id, tls_port=7380)
        site[id].do(inline(PAGE, "systemctl enable"))
    status = Example(f"resplock status --host n1.{DOMAIN} --port 7380", [])

    def shows(text: str) -> str:
        output = site.type("n1", status, expected=any)
        return output if text in output else ""

    eventually(lambda: shows("3 nodes, 3 up; n"), "the cluster", deadline_s=60)
    site.network.partition(["n1"], ["n2", "n3"])
    site["n1"].do("systemctl restart resplock")
    output = eventually(lambda: shows("3 nodes, 1 up; no leader is known\n"), "n1", deadline_s=60)
    assert re.findall(r"^(n[23]) +(\S+) +\S+:(\d+)", output, re.MULTILINE) == [
        ("n2", "?", "7380"),
        ("n3", "?", "7380"),
    ]


def test_node_warns_if_its_name_resolves_to_loopback(production: ProductionSite) -> None:
    site = production
    for id in site.nodes:
        site[id].do(f"sed -i 's/^{site[id].host} /127.0.1.1 /' /etc/hosts")
        site.configure(id, host="")
    warning = "listens only on 127.0.1.1.*set --host 0.0.0.0"
    assert re.search(f"warning .*{warning}", site["n1"].do(inline(PAGE, "--check")))
    site["n1"].do(inline(PAGE, "systemctl enable"))
    site.wait_for_log("n1", "listens only on 127.0.1.1")
    readyz = (
        "exec 3<>/dev/tcp/127.0.1.1/9379; printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3"
    )
    eventually(lambda: re.search(warning, site["n1"].do(readyz, any)), "the advice")
    site["n1"].do("systemctl stop resplock")
    site.start()  # the page's settings have the remedy
    assert "listens only" not in site.log("n2")


def test_reload_right_after_start_leaves_node_running(production: ProductionSite) -> None:
    site = production
    site.start()
    site["n1"].do("systemctl restart resplock; systemctl reload resplock", any)
    site.wait_until_healthy()
