"""The Celery application of test_frameworks.py. Its broker is the directory `broker`."""

import os
import time

import redis
from celery import Celery

import resplock

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {
    "data_folder_in": "broker",
    "data_folder_out": "broker",
    "polling_interval": 0.05,
}
app.conf.worker_enable_remote_control = False
client = redis.Redis(port=int(os.environ["TEST_PORT"]))

with resplock.Lock(client, "celery/startup"):
    pass  # the parent process has connections and a timer thread when it forks


@app.task(name="increment")
@resplock.locked(client, "celery/{counter}")
def increment(counter):
    value = int(client.get(counter) or 0)
    time.sleep(0.05)
    client.set(counter, value + 1)
    client.rpush("celery/tokens", resplock.current_lock().version)


@app.task(name="overrun", soft_time_limit=5)
@resplock.locked(client, "celery/overrun")
def overrun():
    client.set("celery/overrun-started", 1)
    time.sleep(600)
