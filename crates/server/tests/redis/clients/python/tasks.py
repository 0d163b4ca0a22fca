"""The Celery application of rounds.py."""

import os

from celery import Celery

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


def upper(text: str) -> str:
    return text.upper()


shout = app.task(upper)
