#!/usr/bin/env python3
"""Writes, subscribes and works off a queue with redis-py or Celery, until it is killed. See README.md."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.retry import Retry

LIBRARY = sys.argv[1] if __name__ == "__main__" else "celery"
URL, PASSWORD = os.environ["REDIS_URL"], os.environ["REDIS_PASSWORD"]
SENTINELS = [address.split(":") for address in os.environ["REDIS_SENTINELS"].split(",") if address]
TIMEOUTS = {"socket_timeout": 2, "socket_connect_timeout": 2} if os.environ["REDIS_TIMEOUTS"] else {}
# An invalidation that has not come by then is lost, and gives the exit code of a lost write.
STALE_SECONDS_MAX, LOST = 20, 3


def say(event: str, text: object) -> None:
    os.write(1, f"{event} {text}\n".encode())


def took(number: int) -> None:
    say("took", number)


def repeat(step: Callable[[], None], event: str = "disturbed") -> None:
    while True:
        try:
            step()
        except Exception as error:  # Each library has errors of its own for a failover.
            say(event, repr(error))
        time.sleep(0.05)


def write(client: Callable[[], Any], send: Callable[[int], object]) -> None:
    def step() -> None:
        number = time.time_ns() // 1_000_000
        client().set(f"{LIBRARY}:{number}", 1)
        say("wrote", number)
        send(number)

    repeat(step, "error")


def connect(**options: Any) -> Any:
    if URL:
        return redis.Redis.from_url(URL, **options)
    sentinel: Any = redis.Sentinel([(host, int(port)) for host, port in SENTINELS], **TIMEOUTS)  # type: ignore
    return sentinel.master_for("mymaster", password=PASSWORD, **options)


def redis_py() -> None:
    client = connect()

    def listen() -> None:
        with client.pubsub() as subscriber:
            subscriber.subscribe(LIBRARY)
            # The socket's timeout does not apply to a subscriber.
            while message := subscriber.get_message(timeout=TIMEOUTS.get("socket_timeout")):
                if message["type"] == "message":
                    say("heard", int(message["data"]))

    def work() -> None:
        while job := client.blpop(LIBRARY, 1):
            took(int(job[1]))

    for step in (listen, work):
        Thread(target=repeat, args=[step]).start()
    write(lambda: client, lambda number: (client.publish(LIBRARY, number), client.rpush(LIBRARY, number)))


def is_cached(reader: Any, count: int) -> bool:
    """Waits until the reader sees the count, and returns whether its next read is a hit."""
    deadline = time.monotonic() + STALE_SECONDS_MAX
    while int(reader.get(LIBRARY) or 0) < count:
        if time.monotonic() > deadline:
            say("stale", f"a cache has missed increment {count}")
            sys.exit(LOST)
        # A hit sends nothing, so only this finds a silent node.
        reader.ping()
        time.sleep(0.01)
    entries = reader.get_cache().collection.values()
    before = next(iter(entries), None)
    reader.get(LIBRARY)
    # A miss replaces the entry.
    return any(entry is before for entry in entries)


def redis_py_cache() -> None:
    """The counter changes only after the caches have seen it, so no later invalidation makes up for a lost one."""
    options: dict[str, Any] = {"protocol": 3, "cache_config": CacheConfig(), "socket_timeout": 2}
    writer, reader = connect(), connect(**options)
    # A cache is flushed when its connection ends. Two of these keep theirs through each failover.
    options |= {"password": PASSWORD, "retry": Retry(NoBackoff(), 0)}
    pinned = [redis.Redis("127.0.0.1", int(port), **options) for port in os.environ["REDIS_PORTS"].split(",")]

    def send(number: int) -> None:
        count, hits = writer.incr(LIBRARY), 0
        for each in pinned:
            with suppress(redis.RedisError):
                hits += is_cached(each, count)
        # With a cache, the pool of `master_for` discards its connection after each command, so it has no hits.
        if (is_cached(reader, count) or not URL) and hits >= len(pinned) - 1:
            say("heard", number)

    write(lambda: writer, send)


if LIBRARY == "redis-py":
    redis_py()
elif LIBRARY == "redis-py-cache":
    redis_py_cache()
else:
    from celery import Celery

    address = URL or ";".join(f"sentinel://:{PASSWORD}@{host}:{port}/0" for host, port in SENTINELS)
    app = Celery(broker=address, backend=address)
    options: dict[str, Any] = {} if URL else {"master_name": "mymaster"}
    if TIMEOUTS:
        options |= {"sentinel_kwargs": TIMEOUTS, "health_check_interval": 1, **TIMEOUTS}
    app.conf.update(broker_transport_options=options, result_backend_transport_options=options)
    app.conf.update({f"redis_{name}": seconds for name, seconds in TIMEOUTS.items()})
    task = app.task(took, name="took", ignore_result=True)
    if __name__ == "__main__":
        worker = [sys.executable, "-m", "celery", "--quiet", "--app", "outlast", "worker", "--concurrency", "1"]
        Thread(target=write, args=[lambda: app.backend.client, task.delay], daemon=True).start()
        sys.exit(subprocess.call(worker, cwd=os.path.dirname(__file__)))
