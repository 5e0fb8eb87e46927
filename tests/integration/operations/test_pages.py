"""The documentation: its commands do what it shows when they are run as written."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework import network, pages
from tests.framework.pages import Example
from tests.framework.terminal_session import Terminal

WHY_NOT = network.skip_reason()

PAGES = {
    str(path.relative_to(ROOT)): pages.read(path.read_text())
    for path in [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]
    # The reference has only syntax. `make recipes`, `make kubernetes` and `make drills` run the others.
    if path.name
    not in (
        "reference.md",
        "lock-commands.md",
        "recipes.md",
        "kubernetes.md",
        "migrating.md",
        "cutover.md",
    )
}

COMMENTS = re.findall(
    rf"^# (?:.*: )?((?:{pages.PROGRAMS}) .*)$",
    "\n".join(path.read_text() for path in ROOT.glob("deploy/**/*") if path.is_file()),
    re.MULTILINE,
)
"""The commands in the comments of deploy/."""

ELSEWHERE = {
    r"^git clone|^make (test|compile|safety)\b": "`.ci/run` does this in a new clone",
    r"^apt |^systemctl |^pipx? |^uv ": "`make installs` does this, with a package index",
    r"^podman |^docker |^kubectl ": "`make kubernetes` builds and runs the image",
    r"^helm ": "`make kubernetes` does this",
    r"^resplock certs certs": "test_deploy.py starts a server with these certificates",
    r"^redis-benchmark ": "test_redis_benchmark.py runs it for a shorter time",
    r"^resplock serve --check": "test_self_check.py does this with nodes of its own",
    r"^resplock status$|RAFT.UPGRADE": "test_upgrade.py does this during an update",
    r"from (fastapi|flask|django\.http|celery) import": "test_frameworks.py covers this",
    r"from opentelemetry import": "tests/clients/deployments/test_tracing.py runs it",
    r"\n# (conftest|test_app)\.py\n": "tests/clients/python/applications/test_frameworks.py runs these",
    r"^// \S+\.mts\n|sdk/typescript": "tests/clients/sdk/test_typescript.py runs these",
    r"^package (main|app)\n": "tests/clients/sdk/test_go.py compiles and runs these",
    r"^Config config ": "Java libraries of tests/clients/compat",
    r"^import (static )?(resplock|org|java)\.\S+;|^// [A-Z].*\.\n[A-Z]": "tests/clients/sdk runs these",
    r"^mvn |^<dependency>": "tests/clients/sdk/test_java_package.py builds a project with these",
    r"^RESPLOCK_(USER=ops|TLS=1|CACERT=\S+)$|^install -D |-keyout |fixed-ca": "the drills do this",
    r"^export RESPLOCK_(TLS|CERT)=|new-ca.crt|RAFT.REMOVE n3|RAFT.ADD n4|^node-id = ": "as above",
    r"^SELECT version, ": "test_history_command.py runs it on a stopped node's file",
    r"^\[project]\n": "tests/release/installs/test_client_project.py installs this project",
    r"^auto-join = |n1=n1\.\$": "test_auto_join.py does this",
    r"^scrape_configs:": "test_deploy.py runs Prometheus with it",
    r"^max by \(job, pattern\)": "test_deploy.py evaluates it with promtool",
    r"^LOCK.* 7c9e6679|^deadline = ": "what programs do: `make recipes` runs those of examples/",
    r"^revision 1\n": "a users file, which tests/unit/server/clients/test_users_file.py loads",
    r"^defaults\n": "test_load_balancer.py runs HAProxy with it",
    r"RAFT\.(COMPARE TRUST|SKIP) ": "test_compare.py and test_stuck.py do this",
    r"-n 0 --(scan|memkeys)": "test_memory_limit.py runs these commands against a full server",
    r" audit ": "a line of the log, which tests/unit/server/clients/access_control/test_users.py reads",
}
"""What is shown on the pages and not run here, and why."""

SETTINGS = {
    "docs/console.md": "--host 0.0.0.0 --no-protected-mode",
}
"""Settings of the server on port 7379 that the examples of a page need."""

INCIDENT = """
# A time zone in which it is 14:02:00 now.
export TZ=UTC-$(date -u +%T -d @$(( (50520 + 86400 - $(date +%s) % 86400) % 86400 )))
python - <<'END'
import contextlib, threading, time, redis
importer, exporter = (
    redis.Redis("127.0.0.1", 7379, client_name=name, protocol=3, socket_timeout=60).execute_command
    for name in ("importer", "exporter")
)
importer("LOCK.ACQUIRE", "orders/42", "job-7", "TTL", 600000)
waiter = threading.Thread(target=exporter, args="LOCK.ACQUIRE orders/42 job-8 WAIT 60000".split())
waiter.start()
while time.sleep(0.02) or not importer("LOCK.GET", "orders/42")[b"waiter_count"]:
    pass
importer("LOCK.RENEW", "orders/42", "job-7", "TTL", 1100)
waiter.join()
time.sleep(1.1)
with contextlib.suppress(redis.ResponseError):
    importer("LOCK.RENEW", "orders/42", "job-7")
exporter("LOCK.RELEASE", "orders/42", "job-8")
END"""
"""The incident in docs/lock-history.md. Every duration exceeds a second, so that its unit is fixed."""

BEFORE = {
    "history orders/42 --at 14:02": INCIDENT,
    "history --open 1s": """
        printf 'CLIENT SETNAME cron\\nLOCK.ACQUIRE reports/daily job-9 TTL 3600000\\n' | redis-cli -p 7379
        sleep 1.1""",
    "redis://10.0.0.1": "ip address add 10.0.0.1 dev lo",
    "ACQUIRE x B": """
        lock ACQUIRE x A; lock ACQUIRE y B; lock ACQUIRE y A WAIT 60000 &
        until lock GET y | grep 'waiter_count 1'; do sleep 0.02; done""",
    "--node-id n1 --data-dir /var/lib/resplock ": """
        for n in 1 2 3; do ip address add 10.0.0.$n dev lo; done
        openssl rand -hex 32 > cluster-secret
        for id in n2 n3; do
            resplock serve --node-id $id --data-dir $id --auto-join 2>>errors \\
                --cluster-secret-file cluster-secret \\
                --requirepass a-long-password --cluster n1=10.0.0.1:7379,n2=10.0.0.2:7379,n3=10.0.0.3:7379 &
        done""",
    "resplock status --host 10.0.0.1": """
        for n in 1 2 3; do
            until REDISCLI_AUTH=a-long-password redis-cli -h 10.0.0.$n -p 7379 RAFT.HEALTH | grep -x SERVING
            do sleep 0.02; done
        done""",
    "resplock status --host n1": """
        echo 127.0.0.1 n1.example.com > hosts; mount --bind hosts /etc/hosts""",
    "RESPLOCK_REQUIREPASS_FILE=": "set -a; echo secret > var/lib/resplock-password",
    "resplock backup ": """
        echo 127.0.0.1 n1.example.com > hosts; mount --bind hosts /etc/hosts
        date() { echo Mon; }
        until redis-cli -p 7379 RAFT.HEALTH | grep -x SERVING; do sleep 0.02; done
        redis-cli -p 7379 ACL SETUSER default '>secret'""",
    "mv /var/lib/resplock ": """
        pid=$(redis-cli -p 7379 -a secret INFO server | grep -o 'process_id:[0-9]*' | cut -d: -f2)
        kill -9 $pid; tail --pid=$pid -f /dev/null
        mv data var/lib/resplock""",
    "resplock restore /var/backups/": "rm -r var/lib/resplock",
    "LOCK.GET orders/42": "redis-cli -p 7379 HSET orders/42 285475da-9152-4c83-822a-67ee2f116a79:52 1",
    "observe()": "redis-cli -p 7379 LOCK.ACQUIRE scheduler me META 1 candidate web-1",
}
"""What readers have done before an example, by a part of its command."""

MEANWHILE = {
    "PSUBSCRIBE": """
        until redis-cli -p 7379 PUBSUB NUMPAT | grep 2; do sleep 0.02; done
        lock ACQUIRE jobs/1 me TTL 50
        lock ACQUIRE jobs/1 you WAIT 5000
        lock BREAK jobs/1 REASON 'the host is gone'""",
    "observe()": "true",
}
"""What happens during an example that goes on until it is interrupted."""


def is_run_here(shown: str) -> bool:
    return not any(re.search(each, shown) for each in ELSEWHERE)


def run_here(page: str) -> list[Example]:
    """Return the examples of a page that are run here."""
    return [each for each in PAGES[page].examples if is_run_here(each.command)]


def of(steps: dict[str, str], example: Example) -> str:
    """Return the steps for an example."""
    return next((steps[each] for each in steps if each in example.command), "")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    opened = Terminal(tmp_path)
    yield opened
    opened.close()


@pytest.mark.skipif(bool(WHY_NOT), reason=f"no command of a page is run: {WHY_NOT}")
@pytest.mark.timeout(150)  # a page may start ten processes, one after another
@pytest.mark.parametrize("page", [page for page in PAGES if run_here(page)])
def test_documented_commands_print_documented_output(page: str, terminal: Terminal) -> None:
    found = run_here(page)
    if not re.match(r"make run|\S+resplock cluster", found[0].command):
        terminal.serve(f'make run ARGS="{SETTINGS.get(page, "")}"')
    for example in found:
        if before := of(BEFORE, example):
            terminal.do(before)
        terminal.run(example, meanwhile=of(MEANWHILE, example))


def test_every_example_is_run_or_exempted_with_reason() -> None:
    assert any(run_here(page) for page in PAGES if page != "README.md"), "no examples in docs/"
    assert COMMENTS, "no commands in deploy/"
    others = [*COMMENTS, *(each for page in PAGES.values() for each in page.others)]
    assert [each for each in others if is_run_here(each)] == []
    shown = [*others, *(each.command for page in PAGES.values() for each in page.examples)]
    assert [each for each in ELSEWHERE if not any(re.search(each, it) for it in shown)] == []


def test_parser_reads_multiline_examples() -> None:
    page = """
Text.

    $ one \\
        --two
    out

    $ three "a
    b"

Text.

    other text
"""
    assert pages.read(page) == (
        [Example("one \\\n--two", ["out"]), Example('three "a\nb"', [])],
        ["other text"],
    )
