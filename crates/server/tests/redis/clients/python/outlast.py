#!/usr/bin/env python3
"""Writes, subscribes and works off a queue with redis-py or Celery, until it is killed. See README.md."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from threading import Thread
from typing import Any

import redis

LIBRARY = sys.argv[1] if __name__ == "__main__" else "celery"
URL, PASSWORD = os.environ["REDIS_URL"], os.environ["REDIS_PASSWORD"]
SENTINELS = [address.split(":") for address in os.environ["REDIS_SENTINELS"].split(",") if address]
TIMEOUTS = {"socket_timeout": 2, "socket_connect_timeout": 2} if os.environ["REDIS_TIMEOUTS"] else {}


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


def redis_py() -> None:
    client: Any
    if URL:
        client = redis.Redis.from_url(URL)
    else:
        sentinel: Any = redis.Sentinel([(host, int(port)) for host, port in SENTINELS], **TIMEOUTS)  # type: ignore
        client = sentinel.master_for("mymaster", password=PASSWORD)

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


if LIBRARY == "redis-py":
    redis_py()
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
