"""Recipes for `resplock run`: jobs never overlap, even while hosts crash."""

from __future__ import annotations

import signal

from tests.recipes.hosts import Site
from tests.recipes.recipes import block, cron_command, quick
from tests.recipes.referee import BEGUN, ENDED

WORK = """#!/bin/sh
exec python -m referee ${SECONDS_OF_WORK:-0.05}
"""


def test_cron_on_hosts_whose_clocks_differ(site: Site) -> None:
    """The job is over before the next host's clock says that it is time."""
    command = quick(cron_command("nightly"))
    site.program("nightly-job", WORK)
    for _ in range(3):
        assert site.host(command).ends() == 0
    assert site.noted == [BEGUN, ENDED]


def test_cron_while_a_host_dies(site: Site) -> None:
    command = quick(cron_command("nightly"))
    site.program("nightly-job", WORK)
    hosts = [site.host(command, SECONDS_OF_WORK="1") for _ in range(3)]
    dead = site.host_of(site.worker())
    dead.die()
    assert [host.ends() for host in hosts if host is not dead] == [0, 0]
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


def test_migrations_of_containers_that_start_together(site: Site) -> None:
    """Each migration is done by one of them, also by the next one after a host has died."""
    site.install("alembic==1.20.1")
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


def one_schedules(site: Site, command: str) -> None:
    """Two hosts run the command for ever: one of them schedules, and the other one after its death."""
    hosts = [site.host(quick(command)) for _ in range(2)]
    first = site.worker()
    dead = site.host_of(first)
    dead.die()
    (other,) = (host for host in hosts if host is not dead)
    assert site.host_of(site.worker(after=first)) is other
    other.tell(signal.SIGTERM)
    other.ends()
    assert site.noted == [BEGUN, BEGUN]


def test_celery_beat(site: Site) -> None:
    site.install("celery==5.7.0")
    site.write("tasks.py", SCHEDULE)
    one_schedules(site, block("celery -A tasks"))


def test_apscheduler(site: Site) -> None:
    site.install("apscheduler==3.11.3")
    site.write("jobs.py", JOBS)
    one_schedules(site, block("python jobs.py"))


MAKEFILE = """
deploy-now: one two
\t@python -m referee 0.5
# Each waits for the other, so they are done only if they run at the same time.
one:
\t@touch $$HOST.one; until test -e $$HOST.two; do sleep 0.05; done
two:
\t@touch $$HOST.two; until test -e $$HOST.one; do sleep 0.05; done
"""


def test_a_makefile(site: Site) -> None:
    """Two people type it, and the parallel jobs of make are parallel."""
    site.write("Makefile", quick(block("$(MAKE) deploy-now")) + "\n" + MAKEFILE)
    hosts = [site.host("make -j4 deploy", HOST=name) for name in "ab"]
    assert [host.ends() for host in hosts] == [0, 0]
    assert site.noted == [BEGUN, ENDED] * 2


def test_numbers_for_workers(site: Site) -> None:
    """Twelve workers have three accounts, and a machine dies."""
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


def test_files_that_machines_share_out(site: Site) -> None:
    """Each file is imported once, but for the one whose host has died."""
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
