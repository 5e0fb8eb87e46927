"""The job as a Celery task. The broker is the directory `broker`."""

import jobs
from celery import Celery

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {
    "data_folder_in": "broker",
    "data_folder_out": "broker",
    "polling_interval": 0.05,
}
app.conf.worker_enable_remote_control = False
app.task(name="run")(jobs.run)
