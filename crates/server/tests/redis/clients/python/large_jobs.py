#!/usr/bin/env python3
"""Keeps a Celery worker busy with jobs of 300 KB, and prints `working` whenever one has run.

At the end of its standard input it enqueues a last job. It fails unless each job before that one has run once.
"""

import os
import select
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tasks import note

JOB_BYTES, BACKLOG, PATIENCE_SECONDS = 300_000, 10, 120


def work(notes: Path) -> bool:
    enqueued, seen = 0, 0
    while not select.select([sys.stdin], [], [], 0.01)[0]:
        ran = len(notes.read_text().split())
        if ran > seen:
            print("working", flush=True)
            seen = ran
        if enqueued - ran < BACKLOG:
            note.delay(str(notes), enqueued, "j" * JOB_BYTES)
            enqueued += 1
    note.delay(str(notes), enqueued, "")
    deadline = time.monotonic() + PATIENCE_SECONDS
    while str(enqueued) not in notes.read_text().split() and time.monotonic() < deadline:
        time.sleep(0.05)
    numbers = [int(number) for number in notes.read_text().split()]
    lost = set(range(enqueued + 1)) - set(numbers)
    print(f"{enqueued + 1} jobs, {len(numbers)} runs, lost: {sorted(lost)}", file=sys.stderr)
    return sorted(numbers) == list(range(enqueued + 1))


command = [sys.executable, "-m", "celery", "--app", "tasks", "worker", "--pool", "solo"]
with (
    tempfile.NamedTemporaryFile() as file,
    subprocess.Popen(command, cwd=os.path.dirname(__file__), stdout=sys.stderr) as worker,
):
    try:
        sys.exit(not work(Path(file.name)))
    finally:
        worker.kill()
