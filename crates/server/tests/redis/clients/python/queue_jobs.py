"""The jobs of queues.py. RQ imports this module anew for each job, so it imports no library."""

import os


def say(event: str, job: object) -> None:
    """Uses one write, because producers and workers share the pipe to kill_queues.py."""
    os.write(1, f"{event} {job}\n".encode())


def shout(job: str) -> str:
    say("ran", job)
    return job.upper()
