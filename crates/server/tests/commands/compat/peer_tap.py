"""A TCP proxy between nodes that records the body of every gRPC message. It parses only what that takes of HTTP/2."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import BinaryIO, NamedTuple

PREFACE_BYTES = 24
DATA, HEADERS = 0, 1
# The Huffman codes of the characters in the methods' names (RFC 7541, appendix B).
HUFFMAN = {
    "/": "011000", "G": "1100010", "N": "1101001", "S": "1101110", "a": "00011", "d": "100100", "e": "00101",
    "m": "101001", "o": "00111", "p": "101011", "r": "101100", "t": "01001", "u": "101101",
}  # fmt: skip
# The types of each method's requests and responses. A longer name stands before its prefix.
METHODS = {
    "/GroupStream": ("Append", "Appended"),
    "/Group": ("Question", "Answer"),
    "/Node": ("Ask", "Told"),
}
OPENING_OF_APPENDS = bytes([1, 0])


class Message(NamedTuple):
    type: str
    body: bytes
    # The latest request of the same call. For a request, that is the body itself.
    question: bytes


@dataclass
class Call:
    method: str
    question: bytes = b""


class Tap:
    """Collects messages in the order in which they pass."""

    def __init__(self) -> None:
        self.messages: list[Message] = []

    def forward(self, listen: tuple[str, int], target: tuple[str, int]) -> None:
        listener = socket.create_server(listen)
        threading.Thread(target=self.accept, args=(listener, target), daemon=True).start()

    def accept(self, listener: socket.socket, target: tuple[str, int]) -> None:
        while True:
            client, _ = listener.accept()
            try:
                server = socket.create_connection(target)
            except OSError:
                client.close()
                continue
            calls: dict[int, Call] = {}
            for arguments in (client, server, calls, True), (server, client, calls, False):
                threading.Thread(target=self.copy, args=arguments, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket, calls: dict[int, Call], is_request: bool) -> None:
        """Copies one direction of a connection. `calls` has the call of each of its streams."""
        pending: dict[int, bytearray] = {}
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), source.makefile("rb") as reader:
            if is_request:
                sink.sendall(reader.read(PREFACE_BYTES))
            for head, payload in frames(reader):
                kind, stream = head[3], int.from_bytes(head[5:])
                if kind == HEADERS and is_request:
                    calls[stream] = Call(method_of(payload))
                elif kind == DATA:
                    received = pending.setdefault(stream, bytearray())
                    received += payload
                    for body in take_bodies(received):
                        self.note(calls[stream], body, is_request)
                sink.sendall(head + payload)
            sink.shutdown(socket.SHUT_WR)

    def note(self, call: Call, body: bytes, is_request: bool) -> None:
        name = METHODS[call.method][0 if is_request else 1]
        if is_request:
            call.question = body
        if not is_opening(name, body):
            self.messages.append(Message(name, body, call.question))


def is_opening(name: str, body: bytes) -> bool:
    return name == "Append" and body == OPENING_OF_APPENDS


def frames(reader: BinaryIO) -> Iterator[tuple[bytes, bytes]]:
    while len(head := reader.read(9)) == 9:
        yield head, reader.read(int.from_bytes(head[:3]))


def method_of(headers: bytes) -> str:
    bits = "".join(f"{byte:08b}" for byte in headers)
    return next(method for method in METHODS if "".join(HUFFMAN[character] for character in method) in bits)


def take_bodies(received: bytearray) -> Iterator[bytes]:
    """Takes the whole gRPC messages off `received`, and yields the only field of each `Payload`."""
    while len(received) >= 5 and len(received) >= (end := 5 + int.from_bytes(received[1:5])):
        # The field's tag is one byte, and its length a varint.
        last_of_length = next(at for at in range(6, end) if received[at] < 0x80)
        yield bytes(received[last_of_length + 1 : end])
        del received[:end]
