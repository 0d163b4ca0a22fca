#!/usr/bin/env python3
"""Uses one library with its default settings, round after round, until its standard input ends. See README.md."""

import asyncio
import os
import secrets
import subprocess
import sys
import threading
import time
from collections.abc import Callable

URL = os.environ["REDIS_URL"]
PATIENCE_SECONDS = 10


def require(condition: bool, what: str) -> None:
    """Ends the program at a result that no failover explains."""
    if not condition:
        sys.exit(f"wrong: {what}")


def moving_window() -> Callable[[str], None]:
    from limits import parse, storage, strategies

    limiter, limit = strategies.MovingWindowRateLimiter(storage.RedisStorage(URL)), parse("3/hour")

    def work(name: str) -> None:
        hits = [limiter.hit(limit, name) for _ in range(5)]
        require(hits == [True] * 3 + [False] * 2, f"the hits are {hits}")
        require(limiter.get_window_stats(limit, name).remaining == 0, "hits remain")

    return work


def channels() -> Callable[[str], None]:
    from channels_redis.core import RedisChannelLayer

    async def work(name: str) -> None:
        layer = RedisChannelLayer(hosts=[URL])
        members = [await layer.new_channel() for _ in range(2)]
        for channel in members:
            await layer.group_add(name, channel)
        await layer.group_send(name, {"type": "chat", "text": name})
        for channel in members:
            message = await asyncio.wait_for(layer.receive(channel), PATIENCE_SECONDS)
            require(message["text"] == name, f"a channel got {message}")
        await layer.close_pools()

    return lambda name: asyncio.run(work(name))


def celery() -> Callable[[str], None]:
    from tasks import shout

    command = [sys.executable, "-m", "celery", "--app", "tasks", "worker", "--pool", "solo"]
    worker = subprocess.Popen(command, cwd=os.path.dirname(__file__), stdin=subprocess.DEVNULL, stdout=sys.stderr)
    CHILDREN.append(worker)

    def work(name: str) -> None:
        require(worker.poll() is None, "the worker has ended")
        require(shout.delay(name).get(timeout=PATIENCE_SECONDS) == name.upper(), "a task has another result")

    return work


CHILDREN: list[subprocess.Popen[bytes]] = []
LIBRARIES = {"limits": moving_window, "channels": channels, "celery": celery}


def main() -> None:
    work = LIBRARIES[sys.argv[1]]()
    reader = threading.Thread(target=sys.stdin.read, daemon=True)
    reader.start()
    try:
        while reader.is_alive():
            try:
                work(secrets.token_hex(8))
                print("done", flush=True)
            except Exception as error:  # Each library has errors of its own for a failover.
                print(f"disturbed: {error!r}", file=sys.stderr, flush=True)
            time.sleep(0.05)
    finally:
        for child in CHILDREN:
            child.kill()


if __name__ == "__main__":
    main()
