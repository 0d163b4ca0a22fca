#!/usr/bin/env python3
"""Keeps the quota full of Celery jobs while a worker takes them. Fails unless each accepted job has run once."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from kombu.exceptions import OperationalError
from redis.exceptions import OutOfMemoryError

from tasks import note

JOB_BYTES, JOBS, PATIENCE_SECONDS = 4_000, 150, 60


def is_accepted(notes: Path, number: int) -> bool:
    try:
        note.apply_async((str(notes), number, "j" * JOB_BYTES), retry=False)
    except (OperationalError, OutOfMemoryError):
        return False
    return True


def has_run(notes: Path, number: int) -> bool:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while str(number) not in notes.read_text().split() and time.monotonic() < deadline:
        time.sleep(0.05)
    return str(number) in notes.read_text().split()


def work(notes: Path, worker: "subprocess.Popen[bytes]") -> bool:
    if not (is_accepted(notes, 0) and has_run(notes, 0)):
        return False
    worker.send_signal(signal.SIGSTOP)
    accepted = next(number for number in range(1, JOBS) if not is_accepted(notes, number))
    worker.send_signal(signal.SIGCONT)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while accepted < JOBS and time.monotonic() < deadline:
        accepted += is_accepted(notes, accepted)
    has_run(notes, accepted - 1)
    numbers = sorted(int(number) for number in notes.read_text().split())
    print(f"{accepted} jobs, lost: {sorted(set(range(accepted)) - set(numbers))}", file=sys.stderr)
    return numbers == list(range(JOBS))


command = [sys.executable, "-m", "celery", "--app", "tasks", "worker", "--pool", "solo"]
with (
    tempfile.NamedTemporaryFile() as file,
    subprocess.Popen(command, cwd=os.path.dirname(__file__), stdout=sys.stderr) as process,
):
    try:
        sys.exit(not work(Path(file.name), process))
    finally:
        process.kill()
