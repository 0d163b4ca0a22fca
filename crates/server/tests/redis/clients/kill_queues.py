#!/usr/bin/env python3
"""Runs job queues and a client-side cache while a server is killed, and reports what each library loses.

1. Each library runs in one of the programs `queues`, and prints a line `EVENT ID` for each step of a job.
2. The libraries connect through a forwarder, which stands for a virtual IP address.
3. When all are at work, a server is killed: by the caller with --url, and by this program with --valkey.
4. When all are at work again, their standard input ends. They drain their queues, and print the state of each job.

With --patient-key, more libraries work for that tenant until just before the last kill, which may end their node.
They must get no error reply, and each of their jobs must run once.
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
PATIENT_LIBRARIES = ("bullmq", "bullmq-iovalkey", "bullmq-node-redis", "bullmq-python", "rq", "celery", "sidekiq")
# Clients get these replies without a failover too: at the first use of a script, and when they probe for a feature.
ORDINARY_ERRORS = (b"-NOSCRIPT ", b"-ERR unknown subcommand ")
# More than a producer's backlog, so some of these jobs were both enqueued and run since the last kill.
JOBS_BETWEEN_KILLS = 8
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
        self.error_replies: Counter[str] = Counter()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            for port in self.ports:
                with suppress(OSError):
                    server = socket.create_connection(("127.0.0.1", port))
                    for arguments in ((client, server, None), (server, client, bytearray())):
                        Thread(target=self.copy, args=arguments, daemon=True).start()
                    break
            else:
                client.close()

    def copy(self, source: socket.socket, sink: socket.socket, replies: bytearray | None) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not self.is_cut:
                    sink.sendall(data)
                if replies is not None:
                    replies += data
                    self.count_errors(replies)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def count_errors(self, replies: bytearray) -> None:
        """Consumes the complete items. The errors are counted here because libraries hide some from their callers."""
        while (end := replies.find(b"\r\n")) >= 0:
            line = bytes(replies[:end])
            if line.startswith((b"$", b"=", b"!")) and line[1:].isdigit():
                end += int(line[1:]) + 2
            if len(replies) < end + 2:
                return
            if line.startswith((b"-", b"!")) and not line.startswith(ORDINARY_ERRORS):
                self.error_replies[replies[1:end].decode(errors="replace")] += 1
            del replies[: end + 2]


class Library:
    """The program of one library, and how often it has printed each event for each job."""

    def __init__(
        self, stack: ExitStack, name: str, redis_url: str, arguments: argparse.Namespace, front: Forwarder | None = None
    ) -> None:
        """A library of the patient tenant has a `front` of its own."""
        self.name, self.front = f"patient {name}" if front else name, front
        self.events: defaultdict[str, Counter[str]] = defaultdict(Counter)
        command = ["node", arguments.node / "queues.mjs"]
        if name in ("taskiq", "rq", "celery", "bullmq-python"):
            command = [sys.executable, PYTHON / "queues.py"]
            # A client that times out sends its command again, which no patience makes up for. Celery has no timeout.
            redis_url += f"?socket_timeout={PATIENCE_SECONDS}" if front and name != "celery" else ""
        elif name == "sidekiq":
            command = ["ruby", PYTHON.parent / "ruby/queues.rb"]
        self.process = subprocess.Popen(
            [*command, name, *(["--real-time"] if arguments.real_time or front else [])],
            env=os.environ | {"REDIS_URL": redis_url, "PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        stack.callback(self.print_error_replies)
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

    def print_error_replies(self) -> None:
        for reply, count in self.front.error_replies.items() if self.front else ():
            print(f"{self.name} got {count} times: {reply}")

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
        if self.front:
            return not (unfinished or self.front.error_replies or self.events["reclaimed"]) and ran == Counter(enqueued)
        # RQ has no lease, so it cannot recover a job whose worker got an error.
        return not (gone if self.name == "rq" else unfinished)


def await_work(libraries: list[Library]) -> None:
    goals = {library: library.progress() + JOBS_BETWEEN_KILLS for library in libraries}
    for library, goal in goals.items():
        wait_for(library.name, lambda: library.progress() >= goal)  # noqa: B023


def drain(libraries: list[Library], seconds: int) -> bool:
    for library in libraries:
        assert library.process.stdin
        library.process.stdin.close()
    return all([library.report(seconds) for library in libraries])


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
    add("--patient-key", metavar="API_KEY", help="with --url: a tenant with patience")
    add("--cut-seconds", type=float, default=0, help="with --valkey: cut the replica off for so long before the kill")
    add("--real-time", action="store_true", help="wait for the leases of abandoned jobs, which can take ten minutes")
    add("--node", type=Path, default=Path(sys.prefix).parent / "node", help="the installed copy of the folder `node`")
    add("--library", action="append", choices=sorted({*LIBRARIES, *PATIENT_LIBRARIES}), help="only these libraries")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with ExitStack() as stack:
        kills: list[Callable[[], object]]
        patient: list[Library] = []
        wanted = arguments.library or LIBRARIES + PATIENT_LIBRARIES
        if arguments.valkey:
            redis_url, fail_over = start_valkey(stack, arguments.valkey, arguments.cut_seconds)
            kills = [fail_over]
        else:
            first, ports = arguments.url[0], [node.port for node in arguments.url]
            redis_url = f"redis://:{first.password}@127.0.0.1:{Forwarder(ports).port}{first.path}"
            kills = [lambda: input("kill\n")] * arguments.kills
            for name in PATIENT_LIBRARIES:
                if arguments.patient_key and name in wanted:
                    front = Forwarder(ports)
                    patient_url = f"redis://:{arguments.patient_key}@127.0.0.1:{front.port}/0"
                    patient.append(Library(stack, name, patient_url, arguments, front))
        libraries = [Library(stack, name, redis_url, arguments) for name in LIBRARIES if name in wanted]
        await_work(libraries + patient)
        for kill in kills[:-1]:
            kill()
            await_work(libraries + patient)
        has_patience_held = drain(patient, PATIENCE_SECONDS)
        kills[-1]()
        await_work(libraries)
        seconds = REAL_TIME_SECONDS if arguments.real_time else PATIENCE_SECONDS
        return 0 if drain(libraries, seconds) and has_patience_held else 1


if __name__ == "__main__":
    sys.exit(main())
