"""Writes through redis-py's cluster client, which knows one address, until its input ends. See README.md."""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable

from redis import RedisCluster
from redis.exceptions import RedisClusterException, RedisError

PATIENCE_SECONDS = 60


def main() -> None:
    ended = threading.Thread(target=sys.stdin.read, daemon=True)
    ended.start()
    client = RedisCluster.from_url(os.environ["REDIS_URL"])
    # The client finds the key of a subcommand in the reply to COMMAND.
    client.xgroup_create("events", "workers", mkstream=True)
    subscriber = client.pubsub()
    subscriber.ssubscribe("news")
    deadline = time.monotonic() + PATIENCE_SECONDS
    receive: Callable[..., dict[str, object] | None] = subscriber.get_sharded_message
    while (receive(timeout=0.1) or {}).get("type") != "smessage":
        assert time.monotonic() < deadline, "no sharded message has arrived"
        client.spublish("news", "hello")
    subscriber.close()

    acknowledged = []
    for number in itertools.takewhile(lambda _: ended.is_alive(), itertools.count()):
        try:
            client.set(f"python:{number}", number)
        except (RedisError, RedisClusterException) as error:
            print(error, file=sys.stderr)
        else:
            acknowledged.append(number)
            print("done", flush=True)
        time.sleep(0.02)
    lost = [number for number in acknowledged if client.get(f"python:{number}") != str(number).encode()]
    assert not lost, lost


if __name__ == "__main__":
    main()
