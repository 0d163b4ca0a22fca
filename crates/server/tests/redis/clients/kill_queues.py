#!/usr/bin/env python3
"""Runs job queues and a client-side cache while a server is killed, and reports what each library loses.

1. Each library runs in `python/queues.py` or `node/queues.mjs`, and prints a line `EVENT ID` for each step of a job.
2. The libraries connect through a forwarder, which stands for a virtual IP address.
3. When all are at work, a server is killed: by the caller with --url, and by this program with --valkey.
4. When all are at work again, their standard input ends. They drain their queues, and print the state of each job.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread
from urllib.parse import urlsplit

import redis

from reference import PYTHON, Server, url

LIBRARIES = ("bullmq", "taskiq", "rq", "node-redis")
# More than a producer's backlog, so some of these jobs were both enqueued and run since the last kill.
JOBS_BETWEEN_KILLS = 15
PATIENCE_SECONDS, REAL_TIME_SECONDS, PROMOTION_SECONDS = 120, 900, 1


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.02)


class Forwarder:
    """Forwards each connection to the first of `ports` that accepts it. Drops all data while `is_cut`."""

    def __init__(self, ports: list[int]) -> None:
        self.ports, self.is_cut = ports, False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            for port in self.ports:
                with suppress(OSError):
                    server = socket.create_connection(("127.0.0.1", port))
                    for ends in ((client, server), (server, client)):
                        Thread(target=self.copy, args=ends, daemon=True).start()
                    break
            else:
                client.close()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not self.is_cut:
                    sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class Library:
    """The program of one library, and how often it has printed each event for each job."""

    def __init__(self, stack: ExitStack, name: str, redis_url: str, arguments: argparse.Namespace) -> None:
        self.name = name
        self.events: defaultdict[str, Counter[str]] = defaultdict(Counter)
        is_python = name in ("taskiq", "rq")
        command = [sys.executable, PYTHON / "queues.py"] if is_python else ["node", arguments.node / "queues.mjs"]
        self.process = subprocess.Popen(
            [*command, name, *(["--real-time"] if arguments.real_time else [])],
            env=os.environ | {"REDIS_URL": redis_url, "PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        stack.callback(self.kill)
        self.reader = Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            event, _, job = line.strip().partition(" ")
            self.events[event][job] += 1

    def kill(self) -> None:
        """Ends the program's workers too."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)

    def progress(self) -> int:
        if self.process.poll() is not None:
            sys.exit(f"{self.name} has ended")
        return min(len(self.events["enqueued"]), len(self.events["ran"]))

    def report(self, seconds: int) -> bool:
        """Waits for the end, prints the counts, and returns whether the library has lost no more than it may."""
        if self.process.wait(seconds):
            sys.exit(f"{self.name} has failed")
        self.kill()
        self.reader.join()
        enqueued, ran = set(self.events["enqueued"]), self.events["ran"]
        unfinished = enqueued - set(self.events["finished"])
        gone = unfinished - set(self.events["stuck"])
        print(
            f"{self.name}: {len(enqueued)} acknowledged, {len(gone)} gone, {len(unfinished - gone)} stuck, "
            f"{len(enqueued - set(ran))} never ran, {sum(count > 1 for count in ran.values())} ran again, "
            f"{len(self.events['reclaimed'])} reclaimed, {len(self.events['restarted'])} restarts"
        )
        # RQ has no lease, so it cannot recover a job whose worker got an error.
        return not (gone if self.name == "rq" else unfinished)


def await_work(libraries: list[Library]) -> None:
    goals = {library: library.progress() + JOBS_BETWEEN_KILLS for library in libraries}
    for library, goal in goals.items():
        wait_for(library.name, lambda: library.progress() >= goal)  # noqa: B023


def start_valkey(stack: ExitStack, program: str, cut_seconds: float) -> tuple[str, Callable[[], None]]:
    """Starts a primary and its replica. Returns the clients' URL, and a function that fails over."""

    def start(*options: str) -> Server:
        server = Server(stack.enter_context(tempfile.TemporaryDirectory()), list(options), program)
        stack.callback(server.kill)
        return server

    primary = start("--repl-diskless-sync-delay", "0")
    front, link = Forwarder([primary.port]), Forwarder([primary.port])
    replica = start("--masterauth", "x", "--replicaof", "127.0.0.1", str(link.port if cut_seconds else primary.port))
    client = redis.Redis.from_url(url(replica.port))
    wait_for("the replica", lambda: client.info()["master_link_status"] == "up")
    redis.Redis.from_url(url(primary.port)).set("replicated", 1)
    replica.wait_for_keys(1)

    def fail_over() -> None:
        link.is_cut = True
        time.sleep(cut_seconds)
        primary.kill()
        time.sleep(PROMOTION_SECONDS)
        client.replicaof("NO", "ONE")
        front.ports = [replica.port]

    return url(front.port), fail_over


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    servers, add = parser.add_mutually_exclusive_group(required=True), parser.add_argument
    servers.add_argument("--url", action="append", type=urlsplit, help="a node on 127.0.0.1, in order of preference")
    servers.add_argument("--valkey", metavar="PROGRAM", help="start this valkey-server with a replica")
    add("--kills", type=int, default=1, help="with --url: how often to print `kill`, and then read a line")
    add("--cut-seconds", type=float, default=0, help="with --valkey: cut the replica off for so long before the kill")
    add("--real-time", action="store_true", help="wait for the leases of abandoned jobs, which can take ten minutes")
    add("--node", type=Path, default=Path(sys.prefix).parent / "node", help="the installed copy of the folder `node`")
    add("--library", action="append", choices=LIBRARIES, help="only these libraries")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with ExitStack() as stack:
        kills: list[Callable[[], object]]
        if arguments.valkey:
            redis_url, fail_over = start_valkey(stack, arguments.valkey, arguments.cut_seconds)
            kills = [fail_over]
        else:
            first, front = arguments.url[0], Forwarder([node.port for node in arguments.url])
            redis_url = f"redis://:{first.password}@127.0.0.1:{front.port}{first.path}"
            kills = [lambda: input("kill\n")] * arguments.kills
        libraries = [Library(stack, name, redis_url, arguments) for name in arguments.library or LIBRARIES]
        await_work(libraries)
        for kill in kills:
            kill()
            await_work(libraries)
        for library in libraries:
            assert library.process.stdin
            library.process.stdin.close()
        seconds = REAL_TIME_SECONDS if arguments.real_time else PATIENCE_SECONDS
        return 0 if all([library.report(seconds) for library in libraries]) else 1


if __name__ == "__main__":
    sys.exit(main())
