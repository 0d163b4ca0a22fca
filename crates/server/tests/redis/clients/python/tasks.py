"""The Celery application of rounds.py and queues.py."""

import os

from celery import Celery

import queue_jobs

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ.get("RESULTS_URL", os.environ["REDIS_URL"]))


def upper(text: str) -> str:
    return text.upper()


shout, report = app.task(upper), app.task(queue_jobs.shout)
