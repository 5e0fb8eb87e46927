"""Recipes for `resplock run`: jobs never overlap, even while hosts crash."""

import signal

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block, cron_command, quick
from tests.clients.recipes.referee import BEGUN, ENDED

pytestmark = pytest.mark.nightly

WORK = """#!/bin/sh
exec python -m referee ${SECONDS_OF_WORK:-0.05}
"""


def test_cron_job_runs_once_despite_clock_skew(site: Site) -> None:
    """The job finishes before the next host's clock reaches the scheduled time."""
    command = quick(cron_command("nightly"))
    site.program("nightly-job", WORK)
    for _ in range(3):
        assert site.host(command).ends() == 0
    assert site.noted == [BEGUN, ENDED]


@pytest.mark.standard
def test_cron_job_is_taken_over_when_host_dies(site: Site) -> None:
    command = quick(cron_command("nightly"))
    site.program("nightly-job", WORK)
    hosts = [site.host(command, SECONDS_OF_WORK="1") for _ in range(3)]
    dead = site.host_of(site.worker())
    dead.die()
    assert [host.ends() for host in hosts if host is not dead] == [0, 0]
    assert site.noted == [BEGUN, BEGUN, ENDED]


def test_hung_cron_job_is_terminated_and_runs_again(site: Site) -> None:
    command = quick(cron_command("nightly")).replace("--max-hold 2h", "--max-hold 10s")
    site.program("nightly-job", WORK)
    hung = site.host(command, SECONDS_OF_WORK="1000")
    site.worker()
    waiting = site.host(command)
    assert (hung.ends(), waiting.ends()) == (123, 0)
    assert site.noted == [BEGUN, BEGUN, ENDED]


MIGRATION = """
import sqlalchemy, time
from alembic import op
from referee import working

revision, down_revision = "{number}", {before}

def upgrade():
    with working("{number}"):
        time.sleep(0.3)
        op.create_table("table{number}", sqlalchemy.Column("id", sqlalchemy.Integer))
"""
ENV = """
from alembic import context
from sqlalchemy import create_engine

with create_engine("sqlite:///shop.db").connect() as connection:
    context.configure(connection=connection, transaction_per_migration=True)
    with context.begin_transaction():
        context.run_migrations()
"""


def test_migrations_run_once_across_containers_despite_crash(site: Site) -> None:
    site.install("alembic==1.21.0")
    site.write("alembic.ini", "[alembic]\nscript_location = migrations\n")
    (site.directory / "migrations" / "versions").mkdir(parents=True)
    site.write("migrations/env.py", ENV)
    for number in (1, 2, 3):
        before = repr(str(number - 1)) if number > 1 else None
        text = MIGRATION.format(number=number, before=before)
        site.write(f"migrations/versions/{number}.py", text)
    site.program("gunicorn", "#!/bin/sh\necho serving\n")
    command = quick(block("alembic upgrade"))
    hosts = [site.host(command) for _ in range(5)]
    dead = site.host_of(site.worker())
    dead.die()
    alive = [host for host in hosts if host is not dead]
    assert [host.ends() for host in alive] == [0] * 4
    assert all(host.printed().endswith("serving\n") for host in alive)
    assert site.noted == [BEGUN, *[BEGUN, ENDED] * 3]


SCHEDULE = """
from celery import Celery, signals
from referee import begin

app = Celery(broker="memory://")
app.conf.beat_schedule = {"often": {"task": "tick", "schedule": 0.1}}

@signals.beat_init.connect
def note(**_):
    begin()
"""
JOBS = """
from apscheduler.schedulers.blocking import BlockingScheduler
from referee import begin

scheduler = BlockingScheduler()
scheduler.add_job(begin)
scheduler.start()
"""


def assert_single_scheduler(site: Site, command: str) -> None:
    """Run the command on two hosts. Only one schedules, and the other takes over when it dies."""
    hosts = [site.host(quick(command)) for _ in range(2)]
    first = site.worker()
    dead = site.host_of(first)
    dead.die()
    (other,) = (host for host in hosts if host is not dead)
    assert site.host_of(site.worker(after=first)) is other
    other.tell(signal.SIGTERM)
    other.ends()
    assert site.noted == [BEGUN, BEGUN]


def test_celery_beat_runs_on_one_host_and_fails_over(site: Site) -> None:
    site.install("celery==5.7.0")
    site.write("tasks.py", SCHEDULE)
    assert_single_scheduler(site, block("celery -A tasks"))


def test_apscheduler_runs_on_one_host_and_fails_over(site: Site) -> None:
    site.install("apscheduler==3.11.4")
    site.write("jobs.py", JOBS)
    assert_single_scheduler(site, block("python jobs.py"))


MAKEFILE = """
deploy-now: one two
\t@python -m referee 0.5
# Each waits for the other, so they are done only if they run at the same time.
one:
\t@touch $$HOST.one; until test -e $$HOST.two; do sleep 0.05; done
two:
\t@touch $$HOST.two; until test -e $$HOST.one; do sleep 0.05; done
"""


def test_make_runs_are_serialized_but_keep_parallel_jobs(site: Site) -> None:
    site.write("Makefile", quick(block("$(MAKE) deploy-now")) + "\n" + MAKEFILE)
    hosts = [site.host("make -j4 deploy", HOST=name) for name in "ab"]
    assert [host.ends() for host in hosts] == [0, 0]
    assert site.noted == [BEGUN, ENDED] * 2


def test_12_workers_share_3_slots_despite_crash(site: Site) -> None:
    site.program("worker", "#!/bin/sh\nREFEREE_FILE=$PWD/$2.log exec python -m referee 0.2\n")
    command = quick(block("--slots 10")).replace("--slots 10", "--slots 3")
    hosts = [site.host(command) for _ in range(12)]
    accounts = [site.directory / f"test-{number}.log" for number in range(3)]
    site.file = accounts[1]
    dead = site.host_of(site.worker())
    dead.die()
    assert [host.ends() for host in hosts if host is not dead] == [0] * 11
    events = []
    for site.file in accounts:
        events += site.noted
    assert events.count(BEGUN) == 12
    assert events.count(ENDED) == 11


def test_each_file_is_imported_once_despite_crash(site: Site) -> None:
    """The file whose host died is started again, but finishes only once."""
    names = [f"{number}.csv" for number in range(6)]
    for name in names:
        site.write(name, "")
    site.program(
        "import-file",
        "#!/bin/sh\nREFEREE_FILE=$PWD/$1.log exec python -m referee 0.3\n",
    )
    loop = quick(block("import-file"))
    hosts = [site.host(loop) for _ in range(3)]
    site.file = site.directory / "0.csv.log"
    dead = site.host_of(site.worker())
    dead.die()
    assert [host.ends() for host in hosts if host is not dead] == [0, 0]
    lost = site.host(f"until test $(grep -l ended *.log | wc -l) = 6; do {loop}\ndone")
    assert lost.ends() == 0
    assert site.noted == [BEGUN, BEGUN, ENDED]
    for name in names[1:]:
        site.file = site.directory / f"{name}.log"
        assert site.noted[-2:] == [BEGUN, ENDED]
        assert site.noted.count(ENDED) == 1
