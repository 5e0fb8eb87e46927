"""Celery beat when the lock moves between hosts that each have their own schedule file."""

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import python_blocks

pytestmark = pytest.mark.nightly

PROGRAM = """
from datetime import datetime, timedelta, timezone
from celery import Celery
from celery.beat import PersistentScheduler
from celery.schedules import crontab

class App(Celery):
    def now(self):
        return clock

app = App(broker="memory://")
app.conf.result_expires = None  # disables Celery's own nightly cleanup task
app.conf.beat_schedule = {"nightly": {"task": "nightly", "schedule": crontab(hour=3, minute=0)}}
exec(open("settings.py").read())

class Scheduler(PersistentScheduler):
    def apply_entry(self, entry, producer=None):
        print(self.schedule_filename, f"{clock:%d %H:%M:%S}")

def lead(host, start, end):
    '''Run the host's scheduler from `start` to `end` on a fake clock.'''
    global clock
    clock, end = (
        datetime.strptime(f"2030-01-{each}", "%Y-%m-%d %H:%M:%S").replace(tzinfo=timezone.utc)
        for each in (start, end)
    )
    scheduler = Scheduler(app, schedule_filename=host)
    while clock < end:
        delay_s = scheduler.tick()
        clock += timedelta(seconds=max(round(delay_s or 0), 1))
    scheduler.close()

lead("a", "01 00:00:00", "01 12:00:00")
lead("b", "01 12:00:16", "03 12:00:00")
lead("a", "03 12:00:16", "04 02:59:55")  # its file says that it last sent the task on the 1st
lead("b", "04 03:00:11", "05 03:00:05")  # the task was due during the takeover
lead("a", "05 03:00:21", "05 12:00:00")  # takes over just after the task was sent
"""


def test_returning_host_does_not_send_old_tasks_again(site: Site) -> None:
    site.install("celery==5.7.0")
    site.write("settings.py", python_blocks("Singleton scheduler"))
    site.write("program.py", PROGRAM)
    host = site.host("python program.py")
    assert host.ends() == 0, host.printed()
    assert host.printed().splitlines() == [
        "a 01 03:00:00",
        "b 02 03:00:00",
        "b 03 03:00:00",
        "b 04 03:00:11",
        "b 05 03:00:00",
        "a 05 03:00:21",  # the documented duplicate: a takeover within the deadline
    ]
