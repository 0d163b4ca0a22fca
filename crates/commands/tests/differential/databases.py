#!/usr/bin/env python3
"""Sends the same generated commands to four databases of InsiDB and of a Valkey 9, over several connections at once.

The API key needs sixteen databases. The replies, the contents, the blocked clients, the notifications and the options of CLIENT
TRACKING must be equal. Exits with 1 at the first difference.
"""

import socket
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from random import Random

import servers
from servers import Reply, Server

DATABASES = ["0", "1", "2", "15"]
# MOVE works within one store, and database 2 may be in the Cache.
DURABLE = ["0", "1", "15"]
MOVE = "redis.call('SELECT', ARGV[1]) return redis.pcall('MOVE', KEYS[1], ARGV[2])"
STRINGS, LISTS = ["a", "b", "\xff\xfd"], ["l", "m"]
# Both servers give these events the same names, and no other command causes them.
EVENTS = {b"rpush", b"lpop"}


class Pair:
    """A connection to each server."""

    def __init__(self, sides: list[Server]) -> None:
        self.sides = sides

    def ask(self, *words: str) -> Reply:
        return equal(words, *(side.ask(*words) for side in self.sides))


def equal(case: object, ours: Reply, theirs: Reply) -> Reply:
    if ours != theirs:
        sys.exit(f"{case!r}\n  InsiDB: {ours!r}\n  Valkey: {theirs!r}")
    return ours


def command(random: Random) -> list[str]:
    string, queue, value = random.choice(STRINGS), random.choice(LISTS), str(random.randrange(100))
    key, database = random.choice([string, queue]), random.choice(DATABASES)
    forms = [
        (6, ["SET", string, value]),
        (3, ["INCR", string]),
        (4, ["GET", key]),
        (6, ["RPUSH", queue, value]),
        (3, ["LPOP", queue]),
        (1, ["BLPOP", queue, "0.001"]),
        (3, ["LRANGE", queue, "0", "-1"]),
        (2, ["DEL", key]),
        (2, ["RENAME", string, random.choice(STRINGS)]),
        (6, ["COPY", key, random.choice(STRINGS if key in STRINGS else LISTS), "DB", database, *random.choice([[], ["REPLACE"]])]),
        (4, ["EVAL", MOVE, "1", key, *random.choices(DURABLE, k=2)]),
        (2, ["EXISTS", *STRINGS, *LISTS]),
        (3, ["DBSIZE"]),
        (2, ["EVAL", "redis.call('SELECT', ARGV[1]) return redis.call('INCR', KEYS[1])", "1", "a", database]),
        (1, ["FLUSHDB"]),
        (0.3, ["FLUSHALL"]),
    ]
    return random.choices([words for _, words in forms], [weight for weight, _ in forms])[0]


def watch(random: Random, watcher: Pair, other: Pair) -> None:
    """One command of another connection, in any database, comes between WATCH and EXEC."""
    watcher.ask("WATCH", random.choice(STRINGS))
    other.ask(*command(random))
    for words in (["MULTI"], ["SET", "a", "1"], ["EXEC"]):
        watcher.ask(*words)


def block(random: Random, waiter: Pair, other: Pair) -> None:
    """Only a push in its own database ends the wait of a client."""
    *others, own = random.sample(DATABASES, len(DATABASES))
    waiter.ask("SELECT", own)
    waiter.ask("DEL", "jobs")
    for side in waiter.sides:
        side.send("BLPOP", "jobs", "0")
    time.sleep(0.01)
    for database in [*others, own]:
        other.ask("SELECT", database)
        other.ask("RPUSH", "jobs", database)
    equal("BLPOP", *(side.read() for side in waiter.sides))


def contents(pair: Pair) -> None:
    for database in DATABASES:
        pair.ask("SELECT", database)
        for words in (["KEYS", "*"], ["SCAN", "0", "COUNT", "1000"]):
            replies = [side.ask(*words) for side in pair.sides]
            equal((database, words), *((b"", b"", sorted((it[2][1] if words[0] == "SCAN" else it)[2])) for it in replies))
        pair.ask("MGET", *STRINGS)
    lines = [sorted(line.split(b",")[0] for line in side.ask("INFO", "keyspace")[1].split()) for side in pair.sides]
    equal("INFO", *((b"", b" ".join(it), []) for it in lines))


def notifications(subscriber: Server) -> Reply:
    """Ends the subscription, and returns the events of each database in their order."""
    subscriber.send("PUNSUBSCRIBE")
    events: defaultdict[bytes, list[Reply]] = defaultdict(list)
    while (parts := subscriber.read()[2])[0][1] == b"pmessage":
        if parts[3][1] in EVENTS:
            events[parts[2][1].split(b":")[0]].append((b"", parts[2][1] + b" " + parts[3][1], []))
    return b"", b"", [(b"", database, events[database]) for database in sorted(events)]


def tracking(random: Random, pair: Pair) -> None:
    """Two wrong options may give either's error, so only its presence counts."""
    options = [["BCAST", "PREFIX", random.choice(["a", "ab", "b"])], ["PREFIX", "a"], ["OPTIN"], ["OPTOUT"], ["NOLOOP"], ["x"]]
    words = ["CLIENT", "TRACKING", random.choice(["ON", "ON", "OFF"])]
    words += [word for option in random.sample(options, random.randrange(3)) for word in option]
    equal(words, *((side.ask(*words)[0][:4], b"", []) for side in pair.sides))
    pair.ask("CLIENT", "TRACKINGINFO")
    pair.ask("CLIENT", "GETREDIR")


def main() -> None:
    options = servers.options(__doc__, calls=20)
    random, (host, _, port) = Random(options.seed), options.address.rpartition(":")
    with ExitStack() as stack:
        path = stack.enter_context(servers.redis_socket(options.valkey))

        def connect() -> Pair:
            ours, theirs = socket.create_connection((host, int(port))), socket.socket(socket.AF_UNIX)
            theirs.connect(path)
            pair = Pair([Server.on(stack.enter_context(connection)) for connection in (ours, theirs)])
            equal("AUTH", pair.sides[0].ask("AUTH", options.password), (b"+OK", b"", []))
            return pair

        subscriber, tracker, *pairs = (connect() for _ in range(6))
        subscriber.ask("CONFIG", "SET", "notify-keyspace-events", "KEA")
        heard = 0
        for _ in range(options.calls):
            subscriber.ask("PSUBSCRIBE", "__keyspace@*")
            for pair, database in zip(pairs, random.sample(DATABASES, len(DATABASES)), strict=True):
                pair.ask("SELECT", database)
            for _ in range(10):
                for _ in range(10):
                    random.choice(pairs).ask(*command(random))
                watch(random, *random.sample(pairs, 2))
            heard += len(equal("notifications", *map(notifications, subscriber.sides))[2])
            block(random, *random.sample(pairs, 2))
            contents(pairs[0])
        for side in tracker.sides:
            side.ask("HELLO", "3")
        for _ in range(10 * options.calls):
            tracking(random, tracker)
    if heard < options.calls:
        sys.exit("there were too few notifications to compare")


if __name__ == "__main__":
    main()
