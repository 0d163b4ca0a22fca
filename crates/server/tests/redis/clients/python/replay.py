#!/usr/bin/env python3
"""Stands in for the clients in Java and .NET, until it is killed. See README.md.

1. A round finds the master, and checks the list of replicas.
2. It replays each transcript of `recorded` on new connections. A script is loaded only once, so other nodes run it.
3. It prints `took` only if every reply was as recorded.
"""

import os
import sys
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

sys.path.append(str(Path(__file__).parents[5] / "commands/tests/transcripts"))
from check import PASSWORD, Connection, Exchange, Server, Transcript, Trouble

HOST, KEY = "127.0.0.1", os.environ["REDIS_PASSWORD"]
PROXY = urlsplit(os.environ["REDIS_URL"]).port
SENTINELS = [int(address.partition(":")[2]) for address in os.environ["REDIS_SENTINELS"].split(",") if address]
NODES = {int(port) for port in os.environ["REDIS_PORTS"].split(",")}
PAUSE_SECONDS = 0.25


def find_master() -> tuple[int, int]:
    """The ports of the master, and of the first Sentinel that names it."""
    for port in SENTINELS:
        with suppress(Trouble), closing(Connection((HOST, port))) as sentinel:
            if address := sentinel.ask(b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"mymaster").items:
                return int(address[1].data), port
    raise Trouble("no Sentinel knows a master")


def check_replicas(master: int, port: int) -> None:
    """Hangfire stops if a former master is not listed. Clients that prefer replicas skip those that are down."""
    with closing(Connection((HOST, port))) as sentinel:
        entries = [entry.items for entry in sentinel.ask(b"SENTINEL", b"REPLICAS", b"mymaster").items]
    replicas = [{name.data: value.data for name, value in zip(it[::2], it[1::2], strict=True)} for it in entries]
    if {int(replica[b"port"]) for replica in replicas if b"s_down" in replica[b"flags"]} != NODES - {master}:
        raise Trouble(f"SENTINEL REPLICAS must list all other nodes as down: {replicas}")


def replay(transcript: Transcript, node: int, sentinel: int | None, scripts: set[bytes]) -> None:
    with ExitStack() as stack:
        connections: dict[str, Connection] = {}
        for step in transcript.steps:
            assert isinstance(step, Exchange) and step.expected, f"{transcript.path} must have only exchanges"
            port = sentinel if step.connection.startswith("s") else node
            script = step.words[2] if step.words[:2] == [b"SCRIPT", b"LOAD"] else None
            if port is None or script in scripts:
                continue
            if step.connection not in connections:
                connections[step.connection] = stack.enter_context(closing(Connection((HOST, port))))
            reply = connections[step.connection].ask(*(KEY.encode() if it == PASSWORD else it for it in step.words))
            if not step.expected.admits(reply):
                raise Trouble(f"{transcript.path.name}:{step.line} got {' '.join(reply.lines())}")
            if script:
                scripts.add(script)


def begin_round(node: int) -> int:
    """Removes the keys of the last round, and returns the new round's number."""
    number = time.time_ns() // 1_000_000
    with closing(Server((HOST, node), KEY).connect(0)) as connection:
        if keys := connection.ask(b"KEYS", b"recorded:*").items:
            connection.ask(b"DEL", *(key.data for key in keys))
        if connection.ask(b"SET", b"replay:%d" % number, b"1").data == b"OK":
            print("wrote", number, flush=True)
    return number


def main() -> None:
    transcripts = [Transcript.read(path) for path in sorted((Path(__file__).parents[1] / "recorded").iterdir())]
    scripts = set[bytes]()
    while True:
        try:
            node, sentinel = (PROXY, None) if PROXY else find_master()
            if sentinel:
                check_replicas(node, sentinel)
            number = begin_round(node)
            for transcript in transcripts:
                replay(transcript, node, sentinel, scripts)
            print("took", number, flush=True)
        except Trouble as error:
            print("error", error, flush=True)
        time.sleep(PAUSE_SECONDS)


main()
