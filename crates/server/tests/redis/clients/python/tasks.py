"""The Celery application of the programs in this folder."""

import os

from celery import Celery

import queue_jobs

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ.get("RESULTS_URL", os.environ["REDIS_URL"]))


def upper(text: str) -> str:
    return text.upper()


def note_number(path: str, number: int, _ballast: str) -> None:
    with open(path, "a") as notes:
        print(number, file=notes)


shout, report = app.task(upper), app.task(queue_jobs.shout)
note = app.task(note_number, ignore_result=True)
