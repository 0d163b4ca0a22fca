"""Connections to InsiDB and to a real Redis, which gets started for the comparison."""

import argparse
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedIOBase

PATIENCE_SECONDS = 60

# A reply: its first line, and the data or the elements that follow.
Reply = tuple[bytes, bytes, list["Reply"]]


class Server:
    """A connection that speaks RESP2 and RESP3. Each character of a word is one byte."""

    def __init__(self, replies: BufferedIOBase, requests: BufferedIOBase, *name: str) -> None:
        """On a pipe, each request begins with the name of its connection."""
        self.input, self.output, self.name = replies, requests, name

    @classmethod
    def on(cls, connection: socket.socket) -> "Server":
        connection.settimeout(PATIENCE_SECONDS)
        return cls(connection.makefile("rb"), connection.makefile("wb"))

    def send(self, *words: str) -> None:
        words = self.name + words
        request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        self.output.write(request.encode("latin-1"))
        self.output.flush()

    def ask(self, *words: str) -> Reply:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            self.send(*words)
            reply = self.read()
            # A busy machine can make any script miss its time limit.
            if not (reply[0].startswith(b"-") and b"nothing was done" in reply[0] and time.monotonic() < deadline):
                return reply

    def read(self) -> Reply:
        line = self.input.readline().removesuffix(b"\r\n")
        if not line:
            raise ConnectionError("the server has closed the connection")
        if line[:1] in b"$=" and line != b"$-1":
            return line[:1], self.input.read(int(line[1:]) + 2)[:-2], []
        count = int(line[1:]) * (2 if line[:1] == b"%" else 1) if line[:1] in b"*~%" else 0
        return line, b"", [self.read() for _ in range(count)]


@contextmanager
def redis_socket(program: str, *settings: str) -> Iterator[str]:
    """Starts a server, and yields the path of its socket."""
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as connection:
        path = f"{directory}/socket"
        command = [program, "--port", "0", "--unixsocket", path, "--save", "", "--dir", directory, *settings]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                deadline = time.monotonic() + PATIENCE_SECONDS
                while connection.connect_ex(path) != 0:
                    if process.poll() is not None or time.monotonic() > deadline:
                        sys.exit(f"{program} did not start")
                    time.sleep(0.01)
                yield path
            finally:
                process.kill()


@contextmanager
def redis_server(program: str) -> Iterator[Server]:
    with redis_socket(program) as path, socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        yield Server.on(connection)


def options(description: str | None, calls: int) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--address", required=True, help="HOST:PORT of InsiDB, or - for standard input and output")
    parser.add_argument("--password", help="an API key")
    parser.add_argument("--calls", type=int, default=calls, help="calls of each function or command")
    parser.add_argument("--valkey", help="the valkey-server to compare with, in place of redis-server")
    parser.add_argument("--seed", type=int, default=1)
    return parser.parse_args()


@contextmanager
def both(given: argparse.Namespace) -> Iterator[tuple[Server, Server]]:
    """InsiDB and Redis."""
    program = given.valkey or "redis-server"
    if given.address == "-":
        sys.stdout = sys.stderr
        with open(0, "rb") as replies, open(1, "wb", closefd=False) as requests, redis_server(program) as redis:
            yield Server(replies, requests, "only"), redis
        return
    host, _, port = given.address.rpartition(":")
    with socket.create_connection((host, int(port))) as connection, redis_server(program) as redis:
        insidb = Server.on(connection)
        if (reply := insidb.ask("AUTH", given.password)[0]) != b"+OK":
            sys.exit(f"AUTH failed: {reply!r}")
        yield insidb, redis
