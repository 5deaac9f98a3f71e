"""Celery, with `sentinel://` for its broker and its results."""

import modes
from celery import Celery

URL = ";".join(f"sentinel://:secret@127.0.0.1:{port}/2" for port in modes.PORTS)
OPTIONS = {"master_name": "mymaster", "sentinel_kwargs": modes.SENTINEL_OPTIONS}

app = Celery("celery_tasks", broker=URL, backend=URL)
app.conf.update(broker_transport_options=OPTIONS, result_backend_transport_options=OPTIONS)
note = app.task(modes.note, name="note")


def add(queue, number):
    result = note.apply_async([number], queue=queue)
    if queue == "live":
        result.get(timeout=30)


def work(queue):
    # Without child processes, which a kill of this one would leave behind.
    app.worker_main(["--quiet", "worker", "--pool=solo", f"--queues={queue}", f"--hostname={queue}"])


modes.run(add, work)
