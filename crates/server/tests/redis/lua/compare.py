#!/usr/bin/env python3
"""Compares the Lua environment of InsiDB with that of a Redis 7.0, which it starts.

Every function that a script can reach in InsiDB is called on both servers with the same generated arguments. Results,
errors and changes to the arguments must be equal. So must the replies for generated return values. Exits with 1 if
anything differs.
"""

import argparse
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import generate

PRELUDE = Path(__file__).with_name("prelude.lua").read_text(encoding="utf-8")
PATIENCE_SECONDS = 60
CASES_PER_SCRIPT = 20
SHOWN_PER_SUBJECT = 3

# What Redis has and InsiDB has not: see docs/redis.md.
MISSING = re.compile(r"(cmsgpack|struct|os)(\..*)?|getfenv|setfenv|newproxy|string\.dump|__redis__err__handler")
# Constants that differ between the patch releases of Redis.
VERSIONS = {"redis.REDIS_VERSION", "redis.REDIS_VERSION_NUM"}
# Of every other function, some call must succeed. Otherwise its signature in generate.py is of no use.
ALWAYS_FAILING = {"error", "coroutine.yield", "table.setn"}
# Their results describe the heap, so only the types are compared.
MEASURING = {"collectgarbage", "gcinfo"}
# These are written anew in InsiDB, and take input with a grammar. They get ten times as many calls.
INTRICATE = re.compile(r"string\.(find|match|gmatch|gsub)|cjson\.(new\(\)\.)?(en|de)code")

# A reply: its first line, and the data or the elements that follow.
Reply = tuple[bytes, bytes, list["Reply"]]


class Server:
    """A connection that speaks RESP2 and RESP3."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(PATIENCE_SECONDS)
        self.connection = connection
        self.input = connection.makefile("rb")

    def ask(self, *words: str) -> Reply:
        request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            self.connection.sendall(request.encode("ascii"))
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

    def run(self, script: str) -> list[Reply]:
        """The elements that a script returns after the prelude."""
        line, _, elements = self.ask("EVAL", PRELUDE + script, "0")
        if not line.startswith(b"*"):
            sys.exit(f"{line!r} is the reply to: {script}")
        return elements


@contextmanager
def redis_server() -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as connection:
        path = f"{directory}/socket"
        command = ["redis-server", "--port", "0", "--unixsocket", path, "--save", "", "--dir", directory]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                deadline = time.monotonic() + PATIENCE_SECONDS
                while connection.connect_ex(path) != 0:
                    if process.poll() is not None or time.monotonic() > deadline:
                        sys.exit("redis-server did not start")
                    time.sleep(0.01)
                yield Server(connection)
            finally:
                process.kill()


def normalized(seen: object) -> str:
    """Removes addresses. In InsiDB, errors call `string.gfind` by its newer name."""
    return re.sub(r"(table|function|thread): 0x\w+", r"\1", repr(seen)).replace("gfind", "gmatch")


class Comparison:
    def __init__(self, insidb: Server, redis: Server, seed: int, calls: int) -> None:
        self.servers = (insidb, redis)
        self.seed, self.calls = seed, calls
        self.compared = 0
        self.differences: dict[str, int] = {}

    def expect_equal(self, subject: str, case: str, insidb: object, redis: object) -> None:
        self.compared += 1
        ours, theirs = normalized(insidb), normalized(redis)
        if ours != theirs:
            self.differences[subject] = self.differences.get(subject, 0) + 1
            if self.differences[subject] <= SHOWN_PER_SUBJECT:
                print(f"{subject}: {case}\n  InsiDB: {ours}\n  Redis:  {theirs}")

    def globals(self) -> list[str]:
        """Compares the names and constants that scripts can reach. Returns the names of InsiDB's functions."""
        insidb, redis = (
            {name[1].decode(): (kind[1], value[1]) for _, _, (name, kind, value) in server.run("return reachable()")}
            for server in self.servers
        )
        for name in sorted((insidb.keys() | redis.keys()) - VERSIONS):
            self.expect_equal(name, "its value", insidb.get(name), None if MISSING.fullmatch(name) else redis.get(name))
        return sorted(name for name, (kind, _) in insidb.items() if kind == b"function")

    def function(self, name: str) -> None:
        random = Random(f"{self.seed} {name}")
        cases = [case(random, name) for _ in range(self.calls * (10 if INTRICATE.fullmatch(name) else 1))]
        has_succeeded = False
        for start in range(0, len(cases), CASES_PER_SCRIPT):
            batch = cases[start : start + CASES_PER_SCRIPT]
            script = f"math.randomseed({start}) return {{\n" + ",\n".join(batch) + "}"
            insidb, redis = (server.run(script) for server in self.servers)
            for source, (_, _, ours), (_, _, theirs) in zip(batch, insidb, redis, strict=True):
                self.expect_equal(name, source, ours[1][1], theirs[1][1])
                has_succeeded |= theirs[0][0] == b":1"
        self.expect_equal(name, "whether any call succeeds", name not in ALWAYS_FAILING, has_succeeded)

    def script(self, subject: str, source: str) -> None:
        self.expect_equal(subject, source, *(server.ask("EVAL", source, "0") for server in self.servers))

    def uncaught_error(self, name: str) -> None:
        """Calls a function in a way that fails for most, to compare the script's line in the error reply."""
        if name not in MEASURING and name != "error":
            self.script(name, f"local function f()\n  return {name}(true, true, true, true)\nend\nf()")
            self.script(name, f"\nlocal _ = {name}(true, true, true, true)\nreturn 1")

    def replies(self) -> None:
        random = Random(self.seed)
        for version in ("3", "2"):
            for server in self.servers:
                server.ask("HELLO", version)
            for _ in range(5 * self.calls):
                self.script("a reply", f"redis.setresp({random.choice('23')}) return {generate.reply(random)}")
        for _ in range(self.calls):
            error = generate.one_of(generate.reply_text, generate.small, "nil", "true", "{err = 'MINE'}")(random)
            self.script("an error", f"\nerror({error})")


def case(random: Random, name: str) -> str:
    """A call of the prelude's `case`."""
    values = generate.arguments(random, name)
    # Without an argument, pcall in Redis 7.0 reads beyond its stack.
    while name == "pcall" and not values:
        values = generate.arguments(random, name)
    library, _, function = name.rpartition(".")
    before, called = "", name
    if library == "cjson.new()":
        before, called = f"local json = cjson.new() {generate.cjson_settings(random)} ", f"json.{function}"
    call = f"{called}(unpack(a, 1, a.n))"
    if name in MEASURING:
        call = f"type({call})"
    elif library == "cjson" and function not in ("decode", "encode", "new"):
        # Redis would keep the setting for all later scripts.
        before = f"local old = pack({name}()) local function restore(...) {name}(unpack(old)) return ... end "
        call = f"restore(pcall(function() return {call} end))"
    return f"case(pack({', '.join(values)}), function(a) {before}return {call} end)"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--address", required=True, help="HOST:PORT of InsiDB")
    parser.add_argument("--password", required=True, help="an API key")
    parser.add_argument("--calls", type=int, default=40, help="calls of each function")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    host, _, port = options.address.rpartition(":")
    with socket.create_connection((host, int(port))) as connection, redis_server() as redis:
        insidb = Server(connection)
        if (reply := insidb.ask("AUTH", options.password)[0]) != b"+OK":
            sys.exit(f"AUTH failed: {reply!r}")
        comparison = Comparison(insidb, redis, options.seed, options.calls)
        functions = comparison.globals()
        for name in functions:
            comparison.function(name)
            comparison.uncaught_error(name)
        comparison.replies()
    print(f"seed {options.seed}: {len(functions)} functions, {comparison.compared} comparisons")
    if comparison.differences:
        sys.exit(f"differences: {comparison.differences}")


if __name__ == "__main__":
    main()
