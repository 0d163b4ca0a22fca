#!/usr/bin/env python3
"""Enqueues Celery jobs without a worker, and prints `enqueued`. At the end of its standard input, it works them off."""

import os
import subprocess
import sys

from tasks import shout

JOBS, PATIENCE_SECONDS = 20, 120

results = [shout.delay(f"job {number}") for number in range(JOBS)]
print("enqueued", flush=True)
sys.stdin.read()
command = [sys.executable, "-m", "celery", "--app", "tasks", "worker", "--pool", "solo"]
with subprocess.Popen(command, cwd=os.path.dirname(__file__), stdout=sys.stderr) as worker:
    try:
        found = [result.get(timeout=PATIENCE_SECONDS) for result in results]
    finally:
        worker.kill()
sys.exit(found != [f"JOB {number}" for number in range(JOBS)])
