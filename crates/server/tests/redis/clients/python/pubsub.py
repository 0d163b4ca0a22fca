#!/usr/bin/env python3
"""Subscribes with redis-py on every node, in RESP2 and RESP3, and checks what each subscriber hears."""

import argparse
from typing import Any

from redis import Redis

from jobs import expect

PATIENCE_SECONDS = 60
MESSAGES = 100


def hear(subscriber: Any) -> tuple[str, str, str | int]:
    """The type, channel and data of the next message."""
    message = subscriber.get_message(timeout=PATIENCE_SECONDS)
    if message is None:
        raise AssertionError(f"no message within {PATIENCE_SECONDS} s")
    return message["type"], message["channel"], message["data"]


def check(urls: list[str], protocol: int) -> None:
    clients: list[Any] = [Redis.from_url(url, protocol=protocol, decode_responses=True) for url in urls]
    publisher, subscribers = clients[0], [client.pubsub() for client in clients]
    channel, key = f"redis-py:{protocol}:news", f"redis-py:{protocol}:key"
    pattern = f"__keyspace@*__:{key}"
    publisher.config_set("notify-keyspace-events", "KEA")
    for subscriber in subscribers:
        subscriber.subscribe(channel)
        expect.equal("SUBSCRIBE", hear(subscriber), ("subscribe", channel, 1))
        subscriber.psubscribe(pattern)
        expect.equal("PSUBSCRIBE", hear(subscriber), ("psubscribe", pattern, 2))
    expect.equal("NUMSUB", publisher.pubsub_numsub(channel), [(channel, len(urls))])

    pipeline = publisher.pipeline(transaction=False)
    for number in range(MESSAGES):
        pipeline.publish(channel, number)
    pipeline.execute()
    for subscriber in subscribers:
        for number in range(MESSAGES):
            expect.equal("a message", hear(subscriber), ("message", channel, str(number)))

    publisher.set(key, "value", px=1)
    for subscriber in subscribers:
        expect.equal("the events", [hear(subscriber)[2] for _ in range(3)], ["set", "expire", "expired"])
        subscriber.unsubscribe()
        expect.equal("UNSUBSCRIBE", hear(subscriber), ("unsubscribe", channel, 1))
        subscriber.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--url", action="append", required=True, help="one for each node")
    urls = parser.parse_args().url
    for protocol in (2, 3):
        check(urls, protocol)
        print(f"ok   redis-py in RESP{protocol}")


if __name__ == "__main__":
    main()
