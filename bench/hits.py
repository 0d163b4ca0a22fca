"""Reads that find their key in a Cache that makes room, beside Redis with `allkeys-lru` and room for as many keys"""

import bisect
import functools
import itertools
import json
import pathlib
import random
import socket
import statistics
import tempfile
from collections.abc import Callable, Iterator
from typing import Any, Protocol

import admin
import peers
from processes import OutOfTime
from report import Table

# What Redis may use. Every entry takes more than its bytes there, and in InsiDB too; so the two get room for as many keys.
REDIS_BYTES = 6 << 20
VALUE_BYTES = 100
KEY = "page/{:012}"
# How many keys there are for each that there is room for, and how often each of those is asked for.
KEYS_PER_ROOM, REQUESTS_PER_ROOM = 10, 20
EXPONENT = 0.99
# One request in so many belongs to a scan that runs through keys that nobody asks for again.
SCAN = 4
# How many ascending keys are written for each that there is room for.
WRITES_PER_ROOM = 4
needs = ()


class Cache(Protocol):
    """Something that is asked first, and filled when it has nothing."""

    def get(self, key: str) -> bool: ...

    def set(self, key: str, value: str) -> None: ...


class Redis:
    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)))
        self.answers = self.socket.makefile("rb")

    def ask(self, *words: str) -> bytes | None:
        """One answer of a line, or of so many bytes."""
        texts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        self.socket.sendall(f"*{len(words)}\r\n{texts}".encode())
        line = self.answers.readline().rstrip()
        if line.startswith(b"-"):
            raise SystemExit(f"Redis refuses {words[0]}: {line.decode()}")
        if not line.startswith(b"$"):
            return line[1:]
        return None if line == b"$-1" else self.answers.read(int(line[1:]) + 2)[:-2]

    def get(self, key: str) -> bool:
        return self.ask("GET", key) is not None

    def set(self, key: str, value: str) -> None:
        self.ask("SET", key, value)


class Insid:
    def __init__(self, address: str, api_key: str) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)))
        self.answers = self.socket.makefile("rb")
        self.headers = f"HTTP/1.1\r\nHost: {address}\r\nAuthorization: {api_key}\r\n"

    def ask(self, line: str, body: str = "") -> int:
        """The status; the answer's body is read and left."""
        self.socket.sendall(f"{line} {self.headers}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        status, length = int(self.answers.readline().split()[1]), 0
        while (header := self.answers.readline()) != b"\r\n":
            name, _, value = header.partition(b":")
            if name.lower() == b"content-length":
                length = int(value)
        self.answers.read(length)
        return status

    def get(self, key: str) -> bool:
        return self.ask(f"GET /db/api/v1/cache?key={key}") == 200

    def set(self, key: str, value: str) -> None:
        if (status := self.ask("POST /db/api/v1/cache", json.dumps({"key": key, "value": value}))) != 200:
            raise SystemExit(f"InsiDB answers a set with {status}")


def requests(room: int, has_scan: bool, seed: int) -> Iterator[str]:
    """Keys as they are asked for: popular ones again and again, and with a scan, some once."""
    draw, count = random.Random(seed), room * KEYS_PER_ROOM
    weights = list(itertools.accumulate(1 / rank**EXPONENT for rank in range(1, count + 1)))
    places = list(range(count))
    # Popular keys do not lie side by side.
    draw.shuffle(places)
    for number in range(room * REQUESTS_PER_ROOM):
        if has_scan and number % SCAN == 0:
            yield KEY.format(count + number)
        else:
            yield KEY.format(places[bisect.bisect(weights, draw.random() * weights[-1])])


def popular(cache: Cache, room: int, seed: int, has_scan: bool) -> Iterator[bool]:
    """Whether each read finds its key. What is missing is put in."""
    for key in requests(room, has_scan, seed):
        has_it = cache.get(key)
        if not has_it:
            cache.set(key, "v" * VALUE_BYTES)
        yield has_it


def ascending(cache: Cache, room: int, seed: int, age: Callable[[random.Random, int], int]) -> Iterator[bool]:
    """Writes keys in ascending order, like ids and times, and after each reads the key that is `age` writes old.

    Yields whether each read finds its key, once the cache is full.
    """
    draw = random.Random(seed)
    for number in range(room * WRITES_PER_ROOM):
        cache.set(KEY.format(number), "v" * VALUE_BYTES)
        has_it = cache.get(KEY.format(max(0, number - age(draw, room))))
        if number >= room:
            yield has_it


# Runs against a cache with room for so many keys, from a seed.
Load = Callable[[Cache, int, int], Iterator[bool]]
LOADS: dict[str, Load] = {
    "popular keys": functools.partial(popular, has_scan=False),
    "popular keys, and a scan that runs through": functools.partial(popular, has_scan=True),
    "ascending keys, read five writes later": functools.partial(ascending, age=lambda _draw, _room: 5),
    "ascending keys, read at a random age": functools.partial(ascending, age=lambda draw, room: int(draw.expovariate(4 / room))),
}


def share(reads: Iterator[bool], context: Any) -> float:
    """The share of the reads that find their key."""
    found, asked = 0, 0
    for has_it in reads:
        if asked % 4096 == 0 and context.deadline.is_past():
            raise OutOfTime
        found, asked = found + has_it, asked + 1
    return found / asked


def room_of_redis(redis: Redis) -> int:
    """How many keys it holds when it is full."""
    for number in range(REDIS_BYTES // VALUE_BYTES):
        redis.set(KEY.format(number), "v" * VALUE_BYTES)
    room = int(redis.ask("DBSIZE") or 0)
    redis.ask("FLUSHALL")
    return room


def estimate(arguments: Any) -> float:
    return arguments.rounds * len(LOADS) * 2 * 70


def run(context: Any) -> list[Table]:
    rows: list[dict[str, Any]] = []
    table = Table(f"Reads that find their key. Popular keys are zipfian with exponent {EXPONENT}, {KEYS_PER_ROOM} for each that there is room for", [
        ("load", "load", None), ("room for keys", "room", 0), ("InsiDB", "ours", 4), ("Redis, allkeys-lru", "theirs", 4),
        ("ratio", "ratio", 3), ("rounds", "rounds", 0)], rows)
    if peers.missing(["redis-memory"]):
        context.note("Left out: redis-memory, which is not there.")
        return []
    try:
        for name, load in LOADS.items():
            shares = []
            for number in range(context.arguments.rounds):
                with tempfile.TemporaryDirectory(dir=context.scratch) as home:
                    room, *both = one_round(context, pathlib.Path(home), load, number)
                    shares.append(both)
            ours, theirs = (statistics.median(pair[place] for pair in shares) for place in (0, 1))
            rows.append({"load": name, "room": room, "ours": ours, "theirs": theirs, "ratio": ours / theirs, "rounds": len(shares)})
    except OutOfTime:
        context.note("The time was over before all was measured.")
    return [table]


def one_round(context: Any, home: pathlib.Path, load: Load, seed: int) -> tuple[int, float, float]:
    """The number of keys that there is room for, and the shares of both."""
    with peers.One("redis-memory", home) as peer:
        redis = Redis(peer.address)
        redis.ask("CONFIG", "SET", "maxmemory", str(REDIS_BYTES))
        redis.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        room = room_of_redis(redis)
        theirs = share(load(redis, room, seed), context)
    with peers.One("insid", home) as peer:
        limits = {"bytes_in_memory": room * (len(KEY.format(0)) + VALUE_BYTES), "cache_when_full": "evict"}
        body = {"api_key": peer.api_keys[0], "limits": limits}
        status, _ = admin.request(peer.private, "POST", "/admin/limits/set", peers.root_key(home / "insid"), body)
        if status != 200:
            raise SystemExit(f"the limits are refused with {status}")
        return room, share(load(Insid(peer.address, peer.api_keys[0]), room, seed), context), theirs
