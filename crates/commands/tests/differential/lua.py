#!/usr/bin/env python3
"""Compares the Lua environment of InsiDB with that of a Redis 7.0, which it starts.

Every function that a script can reach in InsiDB is called on both servers with the same generated arguments. Results,
errors and changes to the arguments must be equal. So must the replies for generated return values. Exits with 1 if
anything differs.
"""

import re
import sys
from pathlib import Path
from random import Random

import lua_values
import servers
from servers import Reply, Server

PRELUDE = Path(__file__).with_name("prelude.lua").read_text(encoding="utf-8")
CASES_PER_SCRIPT = 20
SHOWN_PER_SUBJECT = 3

# What Redis has and InsiDB has not: see docs/redis.md.
MISSING = re.compile(
    r"os(\..*)?|getfenv|setfenv|newproxy|string\.dump|__redis__err__handler|cmsgpack\._(COPYRIGHT|DESCRIPTION)"
)
# What differs between the patch releases of Redis. The clock has other values, too.
VERSIONS = {"redis.REDIS_VERSION", "redis.REDIS_VERSION_NUM", "os", "os.clock"}
# Of every other function, some call must succeed. Otherwise its signature in lua_values.py is of no use.
ALWAYS_FAILING = {"error", "coroutine.yield", "table.setn"}
# Their results describe the heap, so only the types are compared.
MEASURING = {"collectgarbage", "gcinfo"}
# These are written anew in InsiDB, and take input with a grammar. They get ten times as many calls.
INTRICATE = re.compile(r"string\.(find|match|gmatch|gsub)|cjson\.(new\(\)\.)?(en|de)code|(cmsgpack|struct)\..*")


def run(server: Server, script: str) -> list[Reply]:
    """The elements that a script returns after the prelude."""
    line, _, elements = server.ask("EVAL", PRELUDE + script, "0")
    if not line.startswith(b"*"):
        sys.exit(f"{line!r} is the reply to: {script}")
    return elements


def normalized(seen: object) -> str:
    """Removes addresses. In InsiDB, errors call `string.gfind` by its newer name."""
    text = re.sub(r"(table|function|thread): 0x\w+", r"\1", repr(seen)).replace("gfind", "gmatch")
    # Redis names no line where a MessagePack map has a key that no table can have.
    return re.sub(r"user_script:\d+: (?=table index is)", "", text)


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
            {name[1].decode(): (kind[1], value[1]) for _, _, (name, kind, value) in run(server, "return reachable()")}
            for server in self.servers
        )
        for name in sorted((insidb.keys() | redis.keys()) - VERSIONS):
            self.expect_equal(name, "its value", insidb.get(name), None if MISSING.fullmatch(name) else redis.get(name))
        return sorted(name for name, (kind, _) in insidb.items() if kind == b"function" and name not in VERSIONS)

    def function(self, name: str) -> None:
        random = Random(f"{self.seed} {name}")
        cases = [case(random, name) for _ in range(self.calls * (10 if INTRICATE.fullmatch(name) else 1))]
        has_succeeded = False
        for start in range(0, len(cases), CASES_PER_SCRIPT):
            batch = cases[start : start + CASES_PER_SCRIPT]
            script = f"math.randomseed({start}) return {{\n" + ",\n".join(batch) + "}"
            insidb, redis = (run(server, script) for server in self.servers)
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
                self.script("a reply", f"redis.setresp({random.choice('23')}) return {lua_values.reply(random)}")
        for _ in range(self.calls):
            error = lua_values.one_of(lua_values.reply_text, lua_values.small, "nil", "true", "{err = 'MINE'}")(random)
            self.script("an error", f"\nerror({error})")


def case(random: Random, name: str) -> str:
    """A call of the prelude's `case`."""
    values = lua_values.arguments(random, name)
    # Without an argument, pcall in Redis 7.0 reads beyond its stack.
    while name == "pcall" and not values:
        values = lua_values.arguments(random, name)
    library, _, function = name.rpartition(".")
    before, called = "", name
    if library == "cjson.new()":
        before, called = f"local json = cjson.new() {lua_values.cjson_settings(random)} ", f"json.{function}"
    call = f"{called}(unpack(a, 1, a.n))"
    if name in MEASURING:
        call = f"type({call})"
    elif library == "cjson" and function not in ("decode", "encode", "new"):
        # Redis would keep the setting for all later scripts.
        before = f"local old = pack({name}()) local function restore(...) {name}(unpack(old)) return ... end "
        call = f"restore(pcall(function() return {call} end))"
    return f"case(pack({', '.join(values)}), function(a) {before}return {call} end)"


def main() -> None:
    options = servers.options(__doc__, calls=40)
    with servers.both(options) as (insidb, redis):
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
