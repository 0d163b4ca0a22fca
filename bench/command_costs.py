#!/usr/bin/env python3
"""How many allocations, allocated bytes and readings of a clock one command costs a node, and whether that is within its bounds.

The node has one password and 512 MiB, and all its threads count. Each of 64 connections sends one command while the node is stopped.
The node then finds them all ready, so its batches have about the same size on a fast and on a slow machine. Their size and the background
work still vary. So a load fails only if a cost is over its bound by a fifth, five times in a row. It needs a C compiler and glibc.
"""

import argparse
import json
import random
import secrets
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import peers
from processes import ENVIRONMENT, ROOT, Process

CONNECTIONS = 64
KEYS = 4_096
ROUNDS = 100
TOLERANCE = 1.2
TRIES = 5
PASSWORD = secrets.token_hex(16)
VALUE = "v" * 100
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], 600000) end return n"


class Costs(NamedTuple):
    allocations: float
    bytes: float
    clocks: float


class Load(NamedTuple):
    name: str
    # The database of a Redis command, or None for a request of HTTP.
    database: int | None
    request: Callable[[int], bytes]
    bounds: Costs


def resp(*words: object) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)).encode()


def http(method: str, path: str, **fields: str) -> bytes:
    body = json.dumps(fields) if fields else ""
    head = f"{method} /db/api/v1/{path} HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {PASSWORD}\r\nContent-Length: {len(body)}"
    return f"{head}\r\n\r\n{body}".encode()


READ, WRITE, TRANSACTION = Costs(1, 300, 4), Costs(6, 2_500, 6), Costs(12, 5_000, 6)
LOADS = [
    Load("SET", 0, lambda key: resp("SET", f"key:{key}", VALUE), WRITE),
    Load("SET in the Cache", 1, lambda key: resp("SET", f"key:{key}", VALUE), WRITE),
    Load("GET", 0, lambda key: resp("GET", f"key:{key}"), READ),
    Load("HSET", 0, lambda key: resp("HSET", f"user:{key}", "name", VALUE), TRANSACTION),
    Load("script", 1, lambda key: resp("EVAL", LIMITER, 1, f"rate:{key}"), TRANSACTION),
    Load("HTTP set", None, lambda key: http("POST", "vs", key=f"key:{key}", value=VALUE), Costs(21, 11_000, 11)),
    Load("HTTP get", None, lambda key: http("GET", f"vs?key=key:{key}"), Costs(15, 3_000, 5)),
]


def receive(link: socket.socket) -> None:
    """Each reply is one small write of the node."""
    reply = link.recv(4_096)
    if not reply.startswith((b"+", b":", b"$1", b"HTTP/1.1 200")):
        sys.exit(f"a command was answered {reply!r}")


def connect(addresses: dict[str, str], database: int | None) -> socket.socket:
    host, port = addresses["public" if database is None else "resp"].split(":")
    link = socket.create_connection((host, int(port)), timeout=60)
    for command in [] if database is None else [resp("AUTH", PASSWORD), resp("SELECT", database)]:
        link.sendall(command)
        receive(link)
    return link


def measure(node: Process, addresses: dict[str, str], counts: Path, load: Load) -> Costs:
    links = [connect(addresses, load.database) for _ in range(CONNECTIONS)]

    def run(keys: list[int]) -> Costs:
        for first in range(0, len(keys), CONNECTIONS):
            node.child.send_signal(signal.SIGSTOP)
            for link, key in zip(links, keys[first:first + CONNECTIONS], strict=True):
                link.sendall(load.request(key))
            node.child.send_signal(signal.SIGCONT)
            for link in links:
                receive(link)
        return Costs(*struct.unpack("3q", counts.read_bytes()))

    before = run(list(range(KEYS)))
    after = run(random.Random(0).choices(range(KEYS), k=ROUNDS * CONNECTIONS))
    for link in links:
        link.close()
    return Costs(*((later - earlier) / (ROUNDS * CONNECTIONS) for earlier, later in zip(before, after, strict=True)))


def is_within(load: Load, costs: Costs) -> bool:
    pairs = list(zip(costs, load.bounds, strict=True))
    print(f"{load.name:16}", *(f"{cost:8.1f} of {bound:6}" for cost, bound in pairs), flush=True)
    return all(cost <= bound * TOLERANCE for cost, bound in pairs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--insid", type=Path, default=ROOT / "target" / "debug" / "insid")
    insid, exceeded = parser.parse_args().insid, []
    with tempfile.TemporaryDirectory() as scratch:
        counter, counts, data = (Path(scratch) / name for name in ("counter.so", "counts", "data"))
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", Path(__file__).with_suffix(".c"), "-o", counter], check=True)
        counts.write_bytes(struct.pack("3q", 0, 0, 0))
        settings = {"INSIDB_PASSWORD": PASSWORD, "INSIDB_MEMORY": "512MiB", "INSIDB_CACHE_DATABASES": "1", "INSIDB_SLOW_REQUEST_MS": "60000"}
        command = [insid, "dev", "--data-dir", data, *(f"--{listener}=127.0.0.1:0" for listener in ("public", "private", "resp"))]
        node = Process("insid", command, data.with_suffix(".log"), ENVIRONMENT | settings | {"LD_PRELOAD": str(counter), "COSTS_FILE": str(counts)})
        try:
            addresses = node.wait_for("insid", lambda: peers.read_json(data / "addresses.json"))
            print(f"{'':16}", *(f"{name:>18}" for name in Costs._fields))
            for load in LOADS:
                if not any(is_within(load, measure(node, addresses, counts, load)) for _ in range(TRIES)):
                    exceeded.append(load.name)
        finally:
            node.kill()
    if exceeded:
        sys.exit(f"{', '.join(exceeded)}: a cost is over its bound")


if __name__ == "__main__":
    main()
