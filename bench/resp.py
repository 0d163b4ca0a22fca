"""A load generator for the Redis protocol: a closed loop on one thread.

redis-benchmark repeats one command against one server for a number of requests. This generator sends any sequence of commands, to
several servers, for a fixed time. By default it encodes all requests before the clock starts, and counts the lines of replies
instead of parsing them.
"""

import contextlib
import itertools
import os
import random
import re
import select
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from hits import Redis
from processes import OutOfTime

KEYS = 100_000
# In an argument, this stands for the number of a key.
NUMBER = "#" * 12
REPLY_TIMEOUT_S = 30
READ_BYTES = 1 << 14
ERROR = re.compile(rb"^-(.*)\r\n", re.MULTILINE)
MINUS = ord("-")


class Failed(Exception):
    """A server replied with an error, closed a connection, or did not reply as expected."""


@dataclass(frozen=True)
class Command:
    """The arguments of a command, and the number of lines in its reply."""

    words: tuple[str, ...]
    lines: int = 1

    def encode(self) -> bytes:
        return (f"*{len(self.words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in self.words)).encode()


@dataclass(frozen=True)
class Load:
    """One operation is `commands`, all with the same key number. A connection sends `pipeline` operations and awaits all replies."""

    database: int
    commands: tuple[Command, ...]
    pipeline: int = 1
    # For a load whose requests depend on replies.
    driver: "type[Connections] | None" = None
    keys: int = KEYS

    def requests(self) -> Iterable[bytes]:
        """Pipelines that together use every key number once, in random order."""
        parts = b"".join(command.encode() for command in self.commands).split(NUMBER.encode())
        operations = [(b"%012d" % number).join(parts) for number in random.sample(range(self.keys), self.keys)]
        return [b"".join(pipeline) for pipeline in zip(*[iter(operations)] * self.pipeline)]

    def lines(self) -> int:
        return self.pipeline * sum(command.lines for command in self.commands)


@dataclass(frozen=True)
class Target:
    """The addresses that clients connect to, and the processes whose CPU time counts."""

    addresses: Sequence[str]
    processes: Sequence[Any]
    api_key: str = ""
    tls: ssl.SSLContext | None = None
    # In place of `api_key`, if each connection is another tenant's.
    tenants: Sequence[str] = ()

    def connect(self, address: str, database: int, number: int = 0) -> Redis:
        client = Redis(address)
        client.socket.settimeout(REPLY_TIMEOUT_S)
        client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            client.answers.close()
            client.socket = self.tls.wrap_socket(client.socket, server_hostname=address.rsplit(":", 1)[0])
            client.answers = client.socket.makefile("rb")
        if api_key := self.tenants[number] if self.tenants else self.api_key:
            client.ask("AUTH", api_key)
        client.ask("SELECT", str(database))
        return client

    def cpu_seconds(self) -> float:
        return sum(process.cpu_seconds() for process in self.processes)


@dataclass(frozen=True)
class Run:
    """Operations a second at each address, the servers' CPU time for one operation, and the generator's use of one core in percent."""

    rates: list[float]
    cpu_us: float
    generator: float

    @property
    def rate(self) -> float:
        return sum(self.rates)


class Connections:
    """Connections with at most one request in flight on each. They are known by their file descriptors."""

    def __init__(self, descriptors: Sequence[int], poll: select.epoll, load: Load) -> None:
        self.poll, self.lines, self.requests = poll, load.lines(), itertools.cycle(load.requests())
        self.partial = dict.fromkeys(descriptors, b"")
        self.completed = dict.fromkeys(descriptors, 0)
        self.read: Callable[[int, int], bytes] = os.read
        self.write: Callable[[int, bytes], object] = os.write
        for descriptor in descriptors:
            os.set_blocking(descriptor, True)
            poll.register(descriptor, select.EPOLLIN)

    def use_tls(self, sockets: dict[int, socket.socket]) -> None:
        """One read takes a whole TLS record, so no decrypted bytes wait where epoll cannot see them."""
        self.read = lambda descriptor, count: sockets[descriptor].recv(count)
        self.write = lambda descriptor, data: sockets[descriptor].sendall(data)

    def receive(self, descriptor: int) -> bool:
        """Reads once, and returns whether the reply is complete."""
        if not (data := self.read(descriptor, READ_BYTES)):
            raise Failed("the server closed a connection")
        reply = self.partial[descriptor] + data
        if MINUS in reply and (error := ERROR.search(reply)):
            raise Failed(error[1].decode(errors="replace"))
        lines = reply.count(b"\n")
        if lines > self.lines:
            raise Failed(f"a reply has more than the expected {self.lines} lines: {reply[:100]!r}")
        self.partial[descriptor] = b"" if lines == self.lines else reply
        return lines == self.lines

    def drive(self, until: float) -> None:
        for descriptor in self.completed:
            self.write(descriptor, next(self.requests))
        while (left := until - time.monotonic()) > 0:
            for descriptor, _ in self.poll.poll(left):
                if self.receive(descriptor):
                    self.completed[descriptor] += 1
                    self.write(descriptor, next(self.requests))

    def drain(self) -> None:
        """Awaits the requests in flight, which do not count. A stalled connection fails the run instead of lowering its rate."""
        waiting = len(self.completed)
        while waiting:
            if not (events := self.poll.poll(REPLY_TIMEOUT_S)):
                raise Failed(f"{waiting} connections had no complete reply after {REPLY_TIMEOUT_S} s")
            waiting -= sum(self.receive(descriptor) for descriptor, _ in events)


def drive(target: Target, load: Load, connections: int, seconds: float) -> Run:
    """Runs the load with the connections divided equally among the target's addresses."""
    with contextlib.ExitStack() as stack:
        # Addresses alternate, so that none gets a head start.
        sockets = {}
        for number, address in enumerate(list(target.addresses) * (connections // len(target.addresses))):
            client = target.connect(address, load.database, number)
            stack.enter_context(client.answers)
            sockets[client.socket.fileno()] = stack.enter_context(client.socket)
        clients = (load.driver or Connections)(list(sockets), stack.enter_context(select.epoll()), load)
        if target.tls:
            clients.use_tls(sockets)
        cpu, own_cpu, start = target.cpu_seconds(), time.process_time(), time.monotonic()
        clients.drive(start + seconds)
        elapsed, own_cpu, cpu = time.monotonic() - start, time.process_time() - own_cpu, target.cpu_seconds() - cpu
        clients.drain()
    completed, step = list(clients.completed.values()), len(target.addresses)
    counts = [sum(completed[first::step]) * load.pipeline for first in range(step)]
    if not any(counts):
        raise Failed(f"no reply within {seconds} s")
    return Run([count / elapsed for count in counts], cpu / sum(counts) * 1e6, own_cpu / elapsed * 100)


class Series:
    """The runs of one load against one target, one for each round. The first failure ends the series and discards its runs."""

    def __init__(self, name: str, target: Target, load: Load, connections: int) -> None:
        self.name, self.target, self.load, self.connections = name, target, load, connections
        self.runs: list[Run] = []
        self.has_failed = False

    def measure(self, context: Any) -> None:
        if context.deadline.is_past(context.arguments.seconds):
            raise OutOfTime
        if self.has_failed:
            return
        try:
            self.runs.append(drive(self.target, self.load, self.connections, context.arguments.seconds))
        except (Failed, OSError) as error:
            self.runs, self.has_failed = [], True
            context.fail(f"{self.name}: {error}")


def rounds(context: Any, series: Sequence[Series]) -> None:
    """Measures each series in turn, in every round."""
    try:
        for number in range(1, context.arguments.rounds + 1):
            print(f"  round {number}", flush=True)
            for each in series:
                each.measure(context)
            context.sync()
    except OutOfTime:
        context.note("The time was over before all was measured.")
