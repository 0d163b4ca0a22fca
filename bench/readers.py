"""Clients that follow changes: InsiDB's watch, etcd's watch and a Redis subscriber, each with its writer.

All three read from a plain socket. They stop the clock when the expected bytes have arrived, and parse them afterwards, so the cost
of a format does not count against its server.
"""

import base64
import contextlib
import http.client
import json
import re
import socket
import struct
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Any

from admin import BASE
from resp import ERROR, Command, Failed

TIMEOUT_S = 15
READ_BYTES = 1 << 16


class Ended(Failed):
    """The server ended a stream."""


def connect(stack: contextlib.ExitStack, address: str) -> socket.socket:
    host, port = address.rsplit(":", 1)
    connection = stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Without this, thousands of closed connections would keep their ports for a minute.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    return connection


class Reader(ABC):
    """A connection on which a server sends values."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket, self.received = connection, bytearray()

    @abstractmethod
    def parse(self) -> str | None:
        """Removes the next value from `received`, if it is complete."""

    def on_wire(self, value: str) -> bytes:
        return value.encode()

    def receive(self) -> None:
        try:
            data = self.socket.recv(READ_BYTES)
        except ConnectionResetError:
            data = b""
        except TimeoutError:
            raise Failed(f"a reader received nothing for {TIMEOUT_S} s") from None
        if not data:
            raise Ended("the server closed the connection")
        self.received += data

    def wait_for(self, wanted: bytes) -> None:
        # Signs of life keep the socket from timing out.
        until = time.monotonic() + TIMEOUT_S
        while wanted not in self.received:
            if time.monotonic() > until:
                raise Failed(f"{wanted[:30]!r} did not arrive within {TIMEOUT_S} s")
            self.receive()

    def expect(self, value: str) -> None:
        """Fails unless this is the next value: a lost, repeated or unrelated event is a failure."""
        until = time.monotonic() + TIMEOUT_S
        while (found := self.parse()) is None:
            if time.monotonic() > until:
                raise Failed(f"the event {value[:20]} did not arrive within {TIMEOUT_S} s")
            self.receive()
        if found != value:
            raise Failed(f"a reader received {found[:20]} instead of {value[:20]}")


class HttpReader(Reader):
    """Reads a response without an end, in chunked encoding."""

    def __init__(self, connection: socket.socket, request: bytes) -> None:
        super().__init__(connection)
        self.body = b""
        connection.sendall(request)
        self.wait_for(b"\r\n\r\n")
        head, _, self.received = self.received.partition(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 200") or b"transfer-encoding: chunked" not in head.lower():
            raise Failed(f"a watch was not opened: {head.splitlines()[0].decode()} {self.received[:200].decode(errors='replace')}")

    def record(self, end: bytes) -> bytes | None:
        """Removes the body up to the next `end`, if that has arrived."""
        while end not in self.body:
            if (line := self.received.find(b"\r\n")) < 0:
                return None
            if not (size := int(self.received[:line], 16)):
                raise Ended("the server ended the response")
            if len(self.received) < line + size + 4:
                return None
            self.body += self.received[line + 2:line + 2 + size]
            del self.received[:line + size + 4]
        record, _, self.body = self.body.partition(end)
        return record


class Watcher(HttpReader):
    def parse(self) -> str | None:
        while (event := self.record(b"\n\n")) is not None:
            fields = {name: text.strip() for name, _, text in (line.partition(b":") for line in event.splitlines())}
            if fields.get(b"event") == b"reset":
                raise Ended("the server sent `reset`")
            if fields.get(b"event") == b"set":
                return json.loads(fields[b"data"])["value"]
        return None


class EtcdWatcher(HttpReader):
    def on_wire(self, value: str) -> bytes:
        return coded(value).encode()

    def parse(self) -> str | None:
        while (line := self.record(b"\n")) is not None:
            match json.loads(line):
                case {"result": {"events": [{"kv": {"value": value}}]}}:
                    return base64.b64decode(value).decode()
                case {"result": {"created": True}}:
                    pass
                case _:
                    raise Failed(f"etcd sent {line[:200]!r}")
        return None


class Subscriber(Reader):
    MESSAGE = re.compile(rb"\*3\r\n\$7\r\nmessage\r\n\$\d+\r\n[^\r]*\r\n\$\d+\r\n([^\r]*)\r\n")

    def parse(self) -> str | None:
        if not (message := self.MESSAGE.match(self.received)):
            return None
        value = message[1].decode()
        del self.received[:message.end()]
        return value


def coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def request(method: str, path: str, api_key: str = "", body: Any = None) -> bytes:
    content = "" if body is None else json.dumps(body)
    authorization = f"Authorization: Bearer {api_key}\r\n" if api_key else ""
    return (f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{authorization}Content-Type: application/json\r\n"
            f"Content-Length: {len(content)}\r\n\r\n{content}").encode()


class Endpoint(ABC):
    """An address at which clients write values under a name, or follow that name. Connections close with their `stack`."""

    address: str

    @abstractmethod
    def follow(self, stack: contextlib.ExitStack, name: str) -> Reader:
        """Returns when the server has confirmed the watch or the subscription."""

    @abstractmethod
    def write(self, name: str, value: str) -> bytes:
        """The request that writes a value."""

    def writer(self, stack: contextlib.ExitStack) -> socket.socket:
        return connect(stack, self.address)

    def acknowledge(self, writer: socket.socket) -> None:
        """Reads the response to one write."""
        with http.client.HTTPResponse(writer) as response:
            response.begin()
            body = response.read()
        if response.status != 200:
            raise Failed(f"a write got {response.status}: {body[:200].decode(errors='replace')}")


@dataclass
class Store(Endpoint):
    """One of InsiDB's stores, `vs` or `cache`."""

    address: str
    api_key: str
    store: str

    def follow(self, stack: contextlib.ExitStack, name: str) -> Reader:
        return Watcher(connect(stack, self.address), request("GET", f"{BASE}/{self.store}/watch?prefix={name}", self.api_key))

    def write(self, name: str, value: str) -> bytes:
        return request("POST", f"{BASE}/{self.store}", self.api_key, {"key": name, "value": value})

    def batch(self, values: dict[str, str]) -> bytes:
        writes = [{"op": "set", "key": key, "value": value} for key, value in values.items()]
        return request("POST", f"{BASE}/{self.store}/batch", self.api_key, {"writes": writes})


@dataclass
class Etcd(Endpoint):
    """etcd's JSON gateway."""

    address: str

    def follow(self, stack: contextlib.ExitStack, name: str) -> Reader:
        prefix = {"key": coded(name), "range_end": coded(name[:-1] + chr(ord(name[-1]) + 1))}
        watcher = EtcdWatcher(connect(stack, self.address), request("POST", "/v3/watch", body={"create_request": prefix}))
        watcher.wait_for(b'"created":true')
        return watcher

    def write(self, name: str, value: str) -> bytes:
        return request("POST", "/v3/kv/put", body={"key": coded(name), "value": coded(value)})


@dataclass
class Channels(Endpoint):
    """The Redis port of InsiDB, Valkey or Redis."""

    address: str
    api_key: str = ""

    def follow(self, stack: contextlib.ExitStack, name: str) -> Reader:
        connection = self.writer(stack)
        connection.sendall(Command(("SUBSCRIBE", name)).encode())
        replies(connection, 6)
        return Subscriber(connection)

    def write(self, name: str, value: str) -> bytes:
        return Command(("PUBLISH", name, value)).encode()

    def writer(self, stack: contextlib.ExitStack) -> socket.socket:
        connection = connect(stack, self.address)
        if self.api_key:
            connection.sendall(Command(("AUTH", self.api_key)).encode())
            replies(connection, 1)
        return connection

    def acknowledge(self, writer: socket.socket) -> None:
        replies(writer, 1)


def replies(connection: socket.socket, lines: int) -> None:
    """Reads this many lines of Redis replies, and fails on an error reply."""
    received = b""
    while received.count(b"\n") < lines:
        if not (data := connection.recv(READ_BYTES)):
            raise Failed("the server closed a connection")
        received += data
        if error := ERROR.search(received):
            raise Failed(error[1].decode(errors="replace"))
