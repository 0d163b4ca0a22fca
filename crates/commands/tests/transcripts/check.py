#!/usr/bin/env python3
"""Sends the commands of transcripts to a Redis server and compares its replies with the recorded ones.

    check.py --address HOST:PORT [--password P] [--database N] [--record] FILE...

Each transcript runs in database 0 and then in database 1, both emptied before. README.md beside this file has the
notation. Exits with 0 if every reply is as recorded, 1 if one differs, 2 if nothing could be compared.
"""

import argparse
import contextlib
import difflib
import itertools
import re
import socket
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

DATABASES = (0, 1)
REPLY_TIMEOUT_SECONDS = 5
# This word of a request stands for the password that connections log in with.
PASSWORD = b"$password"

REQUEST = re.compile(r"(?P<connection>[a-z]*)(?:>(?: (?P<words>.*))?|(?P<listens><))")
WORD = re.compile(r"""(?:"(?P<quoted>(?:[^"\\]|\\.)*)"|'(?P<verbatim>[^']*)'|(?P<bare>[^\s"']+))(?:\s+|$)""")
QUOTED = re.compile(r'"((?:[^"\\]|\\.)*)"')
WAIT = re.compile(r"\(wait (\d+) ms\)")
NEEDS = re.compile(r"\(needs ([A-Z|]+)\)")
MARKED = re.compile(r"\((?P<mark>[a-z, ]+)\)(?: (?P<data>.+))?")
RANGE = re.compile(r"\(integer (-?\d+)\.\.(-?\d+)\)")
PLAIN_SIMPLE = re.compile(r"[A-Za-z][\w .,-]*")
ESCAPE = re.compile(rb'\\(x[0-9a-f]{2}|[nrt"\\]|.?)', re.DOTALL)
ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t", '"': r"\"", "\\": r"\\"}
UNESCAPES = {text[1:].encode(): char.encode() for char, text in ESCAPES.items()}

# The marks of replies by what is written after them.
ALONE = {"nil", "nil array", "null", "true", "false", "closed"}
FREE = {"any": "", "any integer": "integer", "any string": "bulk", "any array": "array", "any error": "error"}
NUMBERS = {"integer", "double", "big number"}
TEXTS = {"error", "error like"}
STRINGS = {"simple", "verbatim", "string like"}
LISTS = {"array", "array, any order", "set", "map", "push"}
UNORDERED = {"array, any order", "set", "map"}

# The kinds of replies by their first byte on the wire.
LINE_KINDS = {b"+": "simple", b"-": "error", b":": "integer", b",": "double", b"(": "big number"}
LIST_KINDS = {b"*": "array", b"~": "set", b">": "push"}


class Trouble(Exception):
    """Why nothing can be compared."""


@dataclass(frozen=True)
class Reply:
    """A reply, or a pattern for replies. Its kind is the mark that the notation has for it.

    `bulk` is a quoted string, `pair` an entry of a map, `range` a range of integers, `more` the dots at an array's end.
    """

    kind: str
    data: bytes = b""
    items: tuple["Reply", ...] = ()

    def admits(self, reply: "Reply") -> bool:
        """Whether a server's reply is the recorded one, or one that the transcript leaves free."""
        if self.kind in FREE:
            return reply.kind != "closed" if self.kind == "any" else reply.kind == FREE[self.kind]
        if self.kind == "range":
            low, high = self.data.split(b"..")
            return reply.kind == "integer" and int(low) <= int(reply.data) <= int(high)
        if self.kind in ("string like", "error like"):
            pattern = b".*".join(re.escape(part) for part in self.data.split(b"*"))
            kind = "bulk" if self.kind == "string like" else "error"
            return reply.kind == kind and re.fullmatch(pattern, reply.data, re.DOTALL) is not None
        if self.kind == "double":
            return reply.kind == "double" and float(self.data) == float(reply.data)
        if self.kind == "array, any order":
            return reply.kind == "array" and self.admits_items(reply)
        return self.kind == reply.kind and self.data == reply.data and self.admits_items(reply)

    def admits_items(self, reply: "Reply") -> bool:
        wanted, found = list(self.items), list(reply.items)
        if wanted and wanted[-1].kind == "more":
            wanted.pop()
            del found[len(wanted) :]
        if len(wanted) != len(found):
            return False
        if self.kind not in UNORDERED:
            return all(one.admits(other) for one, other in zip(wanted, found, strict=True))
        for one in wanted:
            match = next((other for other in found if one.admits(other)), None)
            if match is None:
                return False
            found.remove(match)
        return True

    def updated(self, reply: "Reply") -> "Reply":
        """What to record for a reply: this one wherever it still holds, so that free places stay free."""
        if self.admits(reply):
            return self
        if self.kind == "array, any order" and reply.kind == "array":
            return Reply(self.kind, items=tuple(sorted(reply.items, key=lambda item: item.data)))
        if self.kind == reply.kind and len(self.items) == len(reply.items) > 0:
            items = (one.updated(other) for one, other in zip(self.items, reply.items, strict=True))
            return Reply(self.kind, reply.data, tuple(items))
        return reply

    def lines(self) -> list[str]:
        """The reply as a transcript has it."""
        if self.kind == "bulk":
            return [f'"{escaped(self.data)}"']
        if self.kind == "simple" and PLAIN_SIMPLE.fullmatch(self.data.decode(errors="replace")):
            return [self.data.decode()]
        if self.kind in STRINGS:
            return [f'({self.kind}) "{escaped(self.data)}"']
        if self.kind in TEXTS:
            text = escaped(self.data).replace(r"\"", '"')
            # Editors remove a space at the end of a line.
            return [f"({self.kind}) " + (text[:-1] + r"\x20" if text.endswith(" ") else text)]
        if self.kind in NUMBERS:
            return [f"({self.kind}) {self.data.decode()}"]
        if self.kind == "range":
            return [f"(integer {self.data.decode()})"]
        if self.kind == "more":
            return ["..."]
        if self.kind == "pair":
            key, value = (item.lines() for item in self.items)
            return [f"{key[0]} => {value[0]}", *value[1:]]
        if self.kind in LISTS and not self.items:
            return [f"(empty {self.kind})"]
        return [f"({self.kind})", *("  " + line for item in self.items for line in item.lines())]

    @staticmethod
    def parse(lines: list[str], inside: str = "") -> "Reply":
        """Reads a reply from a transcript. Raises ValueError if it is none."""
        head, entries = lines[0], list[list[str]]()
        for line in lines[1:]:
            if line.startswith("    ") and entries:
                entries[-1].append(line[2:])
            elif line.startswith("  "):
                entries.append([line[2:]])
            else:
                raise ValueError(f"one reply ends before this: {line}")
        if inside == "map":
            key = QUOTED.match(head)
            if key is None or not head.startswith(" => ", key.end()):
                raise ValueError(f'an entry of a map is written "key" => value: {head}')
            value = Reply.parse([head[key.end() + 4 :], *("  " + line for entry in entries for line in entry)])
            return Reply("pair", items=(Reply("bulk", unescaped(key[1])), value))
        marked = MARKED.fullmatch(head)
        mark, data = (marked["mark"], marked["data"]) if marked else ("", None)
        if mark in LISTS and data is None:
            return Reply(mark, items=tuple(Reply.parse(entry, mark) for entry in entries))
        if entries:
            raise ValueError(f"nothing can be inside this: {head}")
        if string := QUOTED.fullmatch(head):
            return Reply("bulk", unescaped(string[1]))
        if span := RANGE.fullmatch(head):
            return Reply("range", f"{span[1]}..{span[2]}".encode())
        if head == "..." and inside:
            return Reply("more")
        if mark in ALONE | FREE.keys() and data is None:
            return Reply(mark)
        if mark.startswith("empty ") and mark[6:] in LISTS and data is None:
            return Reply(mark[6:])
        if mark in NUMBERS and data is not None:
            float(data)
            return Reply(mark, data.encode())
        if mark in TEXTS and data is not None:
            return Reply(mark, unescaped(data))
        if mark in STRINGS and data is not None and (string := QUOTED.fullmatch(data)):
            return Reply(mark, unescaped(string[1]))
        if PLAIN_SIMPLE.fullmatch(head):
            return Reply("simple", head.encode())
        raise ValueError(f"no reply is written like this: {head}")


def escaped(data: bytes) -> str:
    """Bytes as text on one line. What is not printable UTF-8 becomes `\\xHH`."""

    def one(char: str) -> str:
        if char in ESCAPES:
            return ESCAPES[char]
        if char.isprintable():
            return char
        return "".join(f"\\x{byte:02x}" for byte in char.encode(errors="surrogateescape"))

    return "".join(map(one, data.decode(errors="surrogateescape")))


def unescaped(text: str) -> bytes:
    def one(match: re.Match[bytes]) -> bytes:
        code = match[1]
        if len(code) == 3:
            return bytes.fromhex(code[1:].decode())
        if code not in UNESCAPES:
            raise ValueError(rf"no escape is written like this: \{code.decode(errors='replace')}")
        return UNESCAPES[code]

    return ESCAPE.sub(one, text.encode())


@dataclass
class Exchange:
    """A request, and the lines that hold its reply."""

    line: int
    connection: str
    words: list[bytes]
    recorded: list[str] = field(default_factory=list)
    expected: Reply | None = None


@dataclass
class Wait:
    seconds: float


@dataclass
class Needs:
    """What follows is only for servers that know the command."""

    command: str


@dataclass
class Transcript:
    path: Path
    lines: list[str]
    steps: list[Exchange | Wait | Needs]

    @staticmethod
    def read(path: Path) -> "Transcript":
        try:
            lines = path.read_text(encoding="utf-8").splitlines()
        except OSError as error:
            raise Trouble(f"{path}: {error.strerror}") from error
        except UnicodeDecodeError as error:
            raise Trouble(f"{path} is not a transcript: it is not UTF-8 text") from error
        steps = list[Exchange | Wait | Needs]()
        asked: Exchange | None = None
        number = 0
        try:
            for number, line in enumerate(lines, 1):
                if request := REQUEST.fullmatch(line):
                    words = [] if request["listens"] else parse_words(request["words"] or "")
                    asked = Exchange(number, request["connection"], words)
                    steps.append(asked)
                elif not line.strip() or line.startswith("#"):
                    asked = None
                elif wait := WAIT.fullmatch(line):
                    steps.append(Wait(int(wait[1]) / 1000))
                elif needs := NEEDS.fullmatch(line):
                    steps.append(Needs(needs[1]))
                elif asked is None:
                    raise ValueError(f"this is neither a request nor a comment, and answers no request: {line[:80]}")
                else:
                    asked.recorded.append(line)
            exchanges = [step for step in steps if isinstance(step, Exchange)]
            for exchange in exchanges:
                number = exchange.line
                exchange.expected = Reply.parse(exchange.recorded) if exchange.recorded else None
        except ValueError as error:
            raise Trouble(f"{path}:{number} is not a transcript: {error}") from error
        if not exchanges:
            raise Trouble(f"{path} is not a transcript: it has no requests")
        return Transcript(path, lines, steps)

    def write(self, replies: dict[int, Reply]) -> None:
        """Replaces the replies to the requests on these lines."""
        recorded = {step.line: len(step.recorded) for step in self.steps if isinstance(step, Exchange)}
        lines, skipped = list[str](), 0
        for number, line in enumerate(self.lines, 1):
            if skipped:
                skipped -= 1
                continue
            lines.append(line)
            if number in replies:
                lines += replies[number].lines()
                skipped = recorded[number]
        self.path.write_text("\n".join(lines) + "\n", encoding="utf-8")


def parse_words(text: str) -> list[bytes]:
    words, at = list[bytes](), 0
    while at < len(text):
        word = WORD.match(text, at)
        if word is None:
            raise ValueError(f"no word is written like this: {text[at:]}")
        quoted, verbatim, bare = word["quoted"], word["verbatim"], word["bare"]
        words.append(unescaped(quoted) if quoted is not None else (bare if verbatim is None else verbatim).encode())
        at = word.end()
    if not words:
        raise ValueError("a request needs a command")
    return words


CONNECTION_NUMBERS = itertools.count()
PIPE = sys.stdout.buffer


class Connection:
    """A connection that speaks RESP2 and RESP3."""

    def __init__(self, address: tuple[str, int] | None) -> None:
        """Without an address it uses standard input and output, and begins each request with its own name."""
        self.name = () if address else (b"%d" % next(CONNECTION_NUMBERS),)
        if address is None:
            self.input, self.output = sys.stdin.buffer, PIPE
            return
        try:
            connection = socket.create_connection(address, REPLY_TIMEOUT_SECONDS)
        except OSError as error:
            raise Trouble(f"cannot connect to {address[0]}:{address[1]}: {error.strerror or error}") from error
        with connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.input, self.output = connection.makefile("rb"), connection.makefile("wb")

    def ask(self, *words: bytes) -> Reply:
        request = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in self.name + words)
        try:
            if words:
                self.output.write(b"*%d\r\n%b" % (len(self.name + words), request))
                self.output.flush()
            return self.read()
        except TimeoutError:
            return Reply(f"no reply within {REPLY_TIMEOUT_SECONDS} s")
        except (ConnectionError, EOFError):
            return Reply("closed")

    def read(self) -> Reply:
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise EOFError
        kind, rest = line[:1], line[1:-2]
        if kind in LINE_KINDS:
            return Reply(LINE_KINDS[kind], rest)
        if kind == b"_":
            return Reply("null")
        if kind == b"#":
            return Reply("true" if rest == b"t" else "false")
        if kind not in b"$=*~>%":
            raise Trouble(f"the server does not speak the Redis protocol: it sent {line[:80]!r}")
        size = int(rest)
        if kind in b"$=":
            return Reply("nil") if size < 0 else Reply("bulk" if kind == b"$" else "verbatim", self.read_exactly(size))
        if size < 0:
            return Reply("nil array")
        if kind == b"%":
            return Reply("map", items=tuple(Reply("pair", items=(self.read(), self.read())) for _ in range(size)))
        return Reply(LIST_KINDS[kind], items=tuple(self.read() for _ in range(size)))

    def read_exactly(self, size: int) -> bytes:
        data = self.input.read(size + 2)
        if len(data) < size + 2:
            raise EOFError
        return data[:-2]

    def close(self) -> None:
        if not self.name:
            self.input.close()
            with contextlib.suppress(ConnectionError):
                self.output.close()


@dataclass
class Server:
    address: tuple[str, int] | None
    password: str | None

    def connect(self, database: int) -> Connection:
        connection = Connection(self.address)
        if self.password is not None:
            reply = connection.ask(b"AUTH", self.password.encode())
            if reply.kind != "simple":
                raise Trouble(f"cannot log in: {reply.lines()[0]}")
        reply = connection.ask(b"SELECT", str(database).encode())
        if reply.data.startswith(b"NOAUTH"):
            raise Trouble("the server wants a password: give it with --password")
        if reply.kind != "simple":
            raise Trouble(f"cannot select database {database}: {reply.lines()[0]}")
        return connection

    def empty(self) -> None:
        for database in DATABASES:
            connection = self.connect(database)
            reply = connection.ask(b"FLUSHDB")
            connection.close()
            if reply.kind != "simple":
                raise Trouble(f"cannot empty database {database}: {reply.lines()[0]}")

    def knows(self, command: str) -> bool:
        connection = self.connect(0)
        reply = connection.ask(b"COMMAND", b"INFO", command.lower().encode())
        connection.close()
        return bool(reply.items) and reply.items[0].kind == "array"

    def replay(self, transcript: Transcript, database: int, everything: bool) -> Iterator[tuple[Exchange, Reply]]:
        """Sends the requests one after the other, and yields each with its reply."""
        self.empty()
        connections = dict[str, Connection]()
        is_known = True
        for step in transcript.steps:
            if isinstance(step, Needs):
                is_known = everything or self.knows(step.command)
                if not is_known:
                    print(f"{transcript.path}: the server has no {step.command}, so what needs it is left out")
            elif not is_known:
                continue
            elif isinstance(step, Wait):
                time.sleep(step.seconds)
            else:
                if step.connection not in connections:
                    connections[step.connection] = self.connect(database)
                if PASSWORD in step.words and self.password is None:
                    raise Trouble(f"{transcript.path}:{step.line} needs a password: give it with --password")
                words = ((self.password or "").encode() if word == PASSWORD else word for word in step.words)
                reply = connections[step.connection].ask(*words)
                if reply.kind == "closed" or reply.kind.startswith("no reply"):
                    connections.pop(step.connection).close()
                yield step, reply
        for connection in connections.values():
            connection.close()


def difference(transcript: Transcript, database: int, exchange: Exchange, reply: Reply) -> str:
    request = transcript.lines[exchange.line - 1]
    lines = difflib.ndiff(exchange.recorded, reply.lines())
    shown = "\n".join(f"  {line}" for line in lines if not line.startswith("?"))
    return f"{transcript.path}:{exchange.line}, database {database} (- recorded, + answered)\n    {request}\n{shown}\n"


def compare(server: Server, transcript: Transcript, database: int, everything: bool) -> bool:
    """Prints each reply that is not as recorded, and returns whether there was none."""
    count, differing = 0, 0
    for exchange, reply in server.replay(transcript, database, everything):
        count += 1
        if exchange.expected is None or not exchange.expected.admits(reply):
            differing += 1
            print(difference(transcript, database, exchange, reply))
    print(f"{transcript.path}, database {database}: {count} replies, {differing or 'none'} not as recorded")
    return differing == 0


def record(server: Server, transcript: Transcript, database: int) -> Transcript:
    """Writes the server's replies into the file, and returns what it holds now."""
    replies = {
        exchange.line: exchange.expected.updated(reply) if exchange.expected else reply
        for exchange, reply in server.replay(transcript, database, everything=False)
    }
    transcript.write(replies)
    return Transcript.read(transcript.path)


def parse_address(text: str) -> tuple[str, int] | None:
    if text == "-":
        sys.stdout = sys.stderr
        return None
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise argparse.ArgumentTypeError(f"{text} is not HOST:PORT")
    return host.strip("[]"), int(port)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--address", type=parse_address, required=True, metavar="HOST:PORT", help="or - for a pipe")
    parser.add_argument("--password", help="log in with this password on every connection")
    parser.add_argument("--database", type=int, choices=DATABASES, help="run in this database only")
    parser.add_argument("--all", action="store_true", help="send commands too that the server does not list")
    parser.add_argument("--record", action="store_true", help="write the replies of a redis-server into the files")
    parser.add_argument("files", type=Path, nargs="+", metavar="FILE")
    options = parser.parse_args()
    databases = DATABASES if options.database is None else (options.database,)
    server = Server(options.address, options.password)
    is_same = True
    try:
        for read in [Transcript.read(path) for path in options.files]:
            transcript = record(server, read, databases[0]) if options.record else read
            for database in databases:
                is_same &= compare(server, transcript, database, options.all)
    except Trouble as error:
        print(f"check.py: {error}", file=sys.stderr)
        return 2
    return 0 if is_same else 1


if __name__ == "__main__":
    sys.exit(main())
