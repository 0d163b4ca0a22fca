"""The careless and the quiet tenants of the suite `isolation`, as Redis clients with a thread for each connection."""

import contextlib
import itertools
import multiprocessing
import random
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from processes import end_with_parent
from resp import ERROR, REPLY_TIMEOUT_S, Command, Failed

MIB = 1 << 20
FILL_ITEMS, RETRY_S, IDLE_CONNECTIONS_PER_S = 5_000, 0.01, 200
# A quiet tenant sends these commands in each second.
QUIET_COMMANDS, RECONNECT_CHANCE, VALUE = ("SET", "GET", "GET", "SET", "GET"), 0.02, "v" * 100


def encode(*arguments: str) -> bytes:
    return Command(arguments).encode()


def exchange(connection: socket.socket, commands: bytes) -> None:
    """Sends the commands, and discards the replies unparsed. A final PING marks their end. Raises `Failed` after an error reply."""
    connection.sendall(commands + encode("PING"))
    data, error = b"", None
    while not data.endswith(b"+PONG\r\n"):
        if not (chunk := connection.recv(1 << 16)):
            raise ConnectionError(error[1].decode() if error else "the server closed a connection")
        data = data[-1024:] + chunk
        if not error and b"-" in data:
            error = ERROR.search(data)
    if error:
        raise Failed(error[1].decode())


@dataclass(frozen=True)
class Tenant:
    """`login` is the AUTH or SELECT that starts each connection."""

    address: str
    login: bytes

    def connect(self) -> socket.socket:
        host, port = self.address.rsplit(":", 1)
        connection = socket.create_connection((host, int(port)), REPLY_TIMEOUT_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(self.login)
        return connection


@dataclass(frozen=True)
class Load:
    """`setup` writes the data. Each of `connections` repeats `request`. Each item of `idle` goes to a new connection that is never read."""

    name: str
    connections: int = 0
    request: bytes = b""
    setup: Sequence[bytes] = ()
    idle: Sequence[bytes] = ()


def fill(command: str, item: str, count: int) -> list[bytes]:
    return [encode(*command.split(), *" ".join(map(item.format, range(first, first + FILL_ITEMS))).split())
            for first in range(0, count, FILL_ITEMS)]


def loads() -> list[Load]:
    keys, large = fill("MSET", "key:{} v", 50_000), encode("SET", "large", "v" * MIB)
    return [
        Load("HGETALL of 50,000 fields", 32, encode("HGETALL", "h"), fill("HSET h", "f{} v", 50_000)),
        Load("KEYS over 50,000 keys", 8, encode("KEYS", "*:77*"), keys),
        Load("scripts of 100,000 additions", 64, encode("EVAL", "local x = 0 for i = 1, 1e5 do x = x + i end return x", "0")),
        Load("MULTI of 500 BITCOUNTs of 1 MiB", 2, encode("MULTI") + encode("BITCOUNT", "large") * 500 + encode("EXEC"), [large]),
        Load("MGET of 50,000 keys", 4, encode("MGET", *(f"key:{n}" for n in range(50_000))), keys),
        Load("ZRANK among 100,000 members", 16, encode("ZRANK", "z", "m50000"), fill("ZADD z", "{0} m{0}", 100_000)),
        Load("SINTER of two sets of 50,000", 3, encode("SINTER", "a", "b"), fill("SADD a", "m{}", 50_000) + fill("SADD b", "m{}0", 50_000)),
        Load("SET of 1 MiB", 8, large),
        Load("refill of 50,000 keys and FLUSHDB", 1, b"".join(keys) + encode("FLUSHDB")),
        Load("PUBLISH to 50,000 patterns", 4, encode("PUBLISH", "news:today", "m"),
             idle=[encode("PSUBSCRIBE", *(f"*:user{user}:{n}" for n in range(1_000))) for user in range(50)]),
        Load("10,000 leaked MULTIs of 100 KiB", idle=[encode("MULTI") + encode("SET", "k", "v" * 102_400)] * 10_000),
    ]


class Careless:
    """A tenant with its load. The results are in shared memory, because another process sends the load."""

    def __init__(self, tenant: Tenant, load: Load) -> None:
        self.tenant, self.load = tenant, load
        self.done, self.refused = multiprocessing.RawArray("q", load.connections), multiprocessing.RawArray("q", load.connections)
        self.last_error = multiprocessing.Array("c", 120, lock=False)
        self.idle: list[socket.socket] = []

    def prepare(self) -> None:
        with self.tenant.connect() as connection:
            for command in self.load.setup:
                exchange(connection, command)

    def repeat(self, number: int) -> None:
        while True:
            try:
                with self.tenant.connect() as connection:
                    while True:
                        exchange(connection, self.load.request)
                        self.done[number] += 1
            except (Failed, OSError) as error:
                self.refused[number] += 1
                self.last_error.value = str(error).encode()[:len(self.last_error)]
                time.sleep(RETRY_S)

    def row(self) -> dict[str, object]:
        return {"what": self.load.name, "busy connections": self.load.connections, "done": sum(self.done), "refused": sum(self.refused),
                "last error": self.last_error.value.decode(errors="replace")}

    def open_idle(self) -> None:
        for commands in self.load.idle:
            with contextlib.suppress(OSError):
                self.idle.append(self.tenant.connect())
                self.idle[-1].sendall(commands)
            time.sleep(1 / IDLE_CONNECTIONS_PER_S)


@contextlib.contextmanager
def sending(tenants: Sequence[Careless]) -> Iterator[None]:
    """Sends the loads from a child process, so that they never hold the quiet tenants' interpreter lock."""
    def send() -> None:
        end_with_parent()
        for tenant in tenants:
            threading.Thread(target=tenant.open_idle).start()
            for number in range(tenant.load.connections):
                threading.Thread(target=tenant.repeat, args=(number,)).start()
        threading.Event().wait()

    child = multiprocessing.get_context("fork").Process(target=send)
    child.start()
    try:
        yield
    finally:
        child.kill()
        child.join()


class Quiet:
    """One measurement of the quiet tenants: the latencies of each command from its scheduled time, and the errors."""

    def __init__(self) -> None:
        self.latencies_ms: dict[str, list[float]] = defaultdict(list)
        self.errors: list[str] = []
        self.stop = threading.Event()

    @contextlib.contextmanager
    def sending(self, tenants: Sequence[Tenant]) -> Iterator[None]:
        with ThreadPoolExecutor(len(tenants)) as pool:
            results = pool.map(self.send, tenants)
            try:
                yield
            finally:
                self.stop.set()
            list(results)  # Raises a thread's exception.

    def send(self, tenant: Tenant) -> None:
        requests = {"GET": encode("GET", "k"), "SET": encode("SET", "k", VALUE), "connect": encode("GET", "k")}
        commands, due, connection = itertools.cycle(QUIET_COMMANDS), time.monotonic() + random.random(), None
        while not self.stop.wait(due - time.monotonic()):
            # Overdue commands form one pipeline, so that a slow server does not build up a backlog in the client.
            batch = []
            while due <= time.monotonic():
                batch.append((next(commands), due))
                due += 1 / len(QUIET_COMMANDS)
            try:
                if not connection:
                    connection = tenant.connect()
                    batch = [("connect", at) for _, at in batch[:1]] + batch[1:]
                exchange(connection, b"".join(requests[command] for command, _ in batch))
                for command, at in batch:
                    self.latencies_ms[command].append((time.monotonic() - at) * 1000)
                should_close = random.random() < RECONNECT_CHANCE
            except (Failed, OSError) as error:
                self.errors.append(str(error))
                should_close = True
            if connection and should_close:
                connection.close()
                connection = None
        if connection:
            connection.close()
