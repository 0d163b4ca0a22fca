#!/usr/bin/env python3
"""Sends the same generated commands, right and wrong, to InsiDB and to a Redis 7.0, which it starts.

They work on hashes, sets, sorted sets, lists and bits, alone, in transactions and in scripts, in both databases and both
versions of the protocol. The replies and the contents must be equal. Exits with 1 at the first difference.
With `--valkey` the commands are those on streams, ranks, HyperLogLogs, several keys, expiring fields and places, and the peer
is Valkey 9.
"""

import re
import sys
from collections import Counter
from random import Random

import servers
from command_forms import FAMILIES, FORMS, KEYS, LONG_STRINGS, WORDS, Ids, generate
from servers import Reply, Server

ROUND_COMMANDS = 400
UNORDERED = {"HGETALL", "HKEYS", "HVALS", "SMEMBERS", "SUNION", "SINTER", "SDIFF"}
# The command that lists what these may choose from.
RANDOM = {"SPOP": "SMEMBERS", "SRANDMEMBER": "SMEMBERS", "HRANDFIELD": "HKEYS", "ZRANDMEMBER": "ZRANGE"}
SCANS = {"HSCAN", "SSCAN", "ZSCAN"}
CONTENTS = {
    b"+hash": ["HGETALL"],
    b"+set": ["SMEMBERS"],
    b"+zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
    b"+list": ["LRANGE", "0", "-1"],
    b"+stream": ["XRANGE", "-", "+"],
}
VARYING = {"idle", "inactive", "seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"}
# The deadlines of keys and fields are compared in these units.
TIME_UNITS = {"TTL": 10**4, "PTTL": 10**7, "EXPIRETIME": 10**4, "PEXPIRETIME": 10**7}
SCRIPT = "return redis.pcall(unpack(ARGV))"
FRACTION = re.compile(rb"-?\d+(\.\d+(e[-+]?\d+)?|e[-+]?\d+)")


def normal(reply: Reply) -> object:
    """Redis 7.0 writes 17 digits of a score, where InsiDB writes the fewest, as Redis 7.2 does.

    Redis keeps the sign of a score of -0 only in its encoding for large sorted sets. InsiDB never keeps it.
    """
    line, data, elements = reply
    kind, text = (line, data) if line == b"$" else (line[:1], line[1:])
    if kind in b"$," and FRACTION.fullmatch(text):
        return kind, float(text)
    return kind, b"0" if kind in b"$," and text == b"-0" else text, [normal(element) for element in elements]


def unordered(reply: Reply, width: int) -> object:
    items = [repr(normal(element)) for element in reply[2]]
    return reply[0], sorted(items[at : at + width] for at in range(0, len(items), width))


def without_times(reply: Reply) -> Reply:
    """Blanks the times, and the figures of Valkey's own storage, in a reply of XINFO or XPENDING."""
    line, data, elements = reply
    blanked = [at + 1 for at, name in enumerate(elements) if name[1].decode("latin-1") in VARYING]
    if len(elements) in (3, 4) and elements[0][0] == b"$" and all(it[0][:1] == b":" for it in elements[-2:]):
        blanked.append(len(elements) - 2)
    blank: Reply = (b":", b"", [])
    return line, data, [blank if at in blanked and it[0] != b":-1" else without_times(it) for at, it in enumerate(elements)]


def comparable(words: list[str], reply: Reply) -> object:
    if words[0] in ("XINFO", "XPENDING"):
        reply = without_times(reply)
    if words[0].startswith(("GEOSEARCH", "GEORADIUS")) and reply[2] and not {"ASC", "DESC"} & set(words):
        return reply[0] if "ANY" in words else unordered(reply, 1)
    if (unit := TIME_UNITS.get(words[0].removeprefix("H"))) and (reply[2] or reply[0][:1] == b":"):
        # The servers' clocks may differ. So a time counts only in the form in which it was given.
        times = [number if (number := int(it[0][1:])) < 0 else round(number / unit) for it in reply[2] or [reply]]
        return [it if it < 100 or it >= 400_000 else "converted" for it in times]
    # Valkey has taken the name Redis out of its errors.
    reply = (reply[0].replace(b"calling Redis command", b"calling command").replace(b"Unknown Redis", b"Unknown"), *reply[1:])
    return unordered(reply, 2 if words[0] == "HGETALL" else 1) if words[0] in UNORDERED else normal(reply)


def scan(server: Server, words: list[str]) -> object:
    """Follows the cursor to its end."""
    found: list[Reply] = []
    while (reply := server.ask(*words))[2]:
        cursor, page = reply[2]
        found += page[2]
        if cursor[1] == b"0":
            return unordered((b"", b"", found), 1 if words[0] == "SSCAN" else 2)
        words = [*words[:2], cursor[1].decode(), *words[3:]]
    return reply


class Comparison:
    def __init__(self, insidb: Server, redis: Server, seed: int) -> None:
        self.insidb, self.redis, self.random = insidb, redis, Random(seed)
        self.history: list[object] = []
        self.successes: Counter[str] = Counter()
        self.last: Reply = (b"", b"", [])

    def expect_equal(self, case: object, ours: object, theirs: object) -> None:
        if ours != theirs:
            before = "\n".join(repr(sent)[:200] for sent in self.history[-8:])
            sys.exit(f"after\n{before}\n{case!r}\n  InsiDB: {repr(ours)[:2000]}\n  Redis:  {repr(theirs)[:2000]}")
        self.history.append(case)

    def ask(self, *words: str) -> tuple[Reply, Reply]:
        return self.insidb.ask(*words), self.redis.ask(*words)

    def alone(self, words: list[str]) -> None:
        if words[0] in SCANS:
            self.expect_equal(words, scan(self.insidb, words), scan(self.redis, words))
        elif words[0] in RANDOM and len(words) > 1:
            self.choice(words)
        else:
            ours, theirs = self.ask(*words)
            self.expect_equal(words, comparable(words, ours), comparable(words, theirs))
            self.successes[words[0]] += not theirs[0].startswith(b"-")
            self.last = theirs

    def choice(self, words: list[str]) -> None:
        """The servers may choose different members, but as many, and only existing ones."""
        name, key, *_ = words
        known = {member[1] for member in self.redis.ask(RANDOM[name], key, *["0", "-1"] * (name[0] == "Z"))[2]}
        ours, theirs = self.ask(*words)
        self.expect_equal(words, ours[0], theirs[0])
        chosen, other = ([it[1] for it in reply[2] or [reply] if it[0] == b"$"] for reply in (ours, theirs))
        if len(words) < 4:
            self.expect_equal(words, set(chosen) - known, set())
            self.expect_equal(words, words[-1].startswith("-") or len(set(chosen)) == len(chosen), True)
        if name == "SPOP" and chosen:
            self.redis.ask("SADD", key, *(member.decode("latin-1") for member in other))
            self.redis.ask("SREM", key, *(member.decode("latin-1") for member in chosen))
            # A set that became empty meanwhile has lost its expiry.
            self.ask("PERSIST", key)

    def together(self, commands: list[list[str]]) -> None:
        """A transaction, whose commands read each other's writes before those are committed."""
        self.ask("MULTI")
        for words in commands:
            self.expect_equal(words, *self.ask(*words))
        ours, theirs = self.ask("EXEC")
        self.expect_equal("EXEC", ours[0], theirs[0])
        for words, one, other in zip(commands, ours[2], theirs[2], strict=False):
            self.expect_equal(("EXEC", words), comparable(words, one), comparable(words, other))

    def in_script(self, words: list[str]) -> None:
        ours, theirs = self.ask("EVAL", SCRIPT, "0", *words)
        self.expect_equal(("EVAL", words), comparable(words, ours), comparable(words, theirs))

    def step(self, forms: list[str], ids: Ids) -> None:
        commands = [generate(self.random, forms, ids) for _ in range(self.random.choice([1, 1, 1, 1, 2, 8]))]
        exact = [words for words in commands if words[0] not in {*RANDOM, *SCANS}]
        if len(exact) > 1:
            self.together(exact)
        elif exact and self.random.random() < 0.1 and not exact[0][0].startswith("B"):
            self.in_script(exact[0])
        else:
            self.alone(commands[0])
            # Valkey finds no key in a PFMERGE without sources.
            if forms is not FORMS and len(commands[0]) > 2 and not self.last[0].startswith(b"-") and self.random.random() < 0.2:
                self.alone(["COMMAND", "GETKEYS", *commands[0]])

    def exchange_sketches(self, key: str) -> None:
        """Each server reads the other's HyperLogLog, also a damaged one, and Valkey finds the same registers in both."""
        ours, theirs = (reply[1].decode("latin-1") for reply in self.ask("GET", key))
        self.redis.ask("SET", "copy", ours)
        if theirs:
            self.expect_equal(("registers", key), *(self.redis.ask("PFDEBUG", "GETREG", name) for name in ("copy", key)))
        for string in (ours, theirs, ours[:-1], ours + "\0", ours[:15], ours.replace("HYLL", "HYLL\2", 1)):
            self.ask("SET", "copy", string)
            self.alone(["PFCOUNT", "copy"])

    def round(self, number: int, forms: list[str]) -> None:
        self.ask("HELLO", "23"[number % 2])
        self.ask("SELECT", "01"[number // 2 % 2])
        self.ask("FLUSHDB")
        ids = Ids(self.random)
        for _ in range(ROUND_COMMANDS):
            self.step(forms, ids)
        self.alone(["DBSIZE"])
        self.contents(KEYS, has_deadlines=forms in FAMILIES)

    def contents(self, keys: list[str], has_deadlines: bool) -> None:
        for key in keys:
            ours, theirs = self.ask("TYPE", key)
            self.expect_equal(("TYPE", key), ours, theirs)
            name, *options = CONTENTS.get(theirs[0], ["GET"])
            if key in WORDS["p"] and theirs[0] == b"+string":
                self.exchange_sketches(key)
            else:
                self.alone([name, key, *options])
            if name == "HGETALL" and has_deadlines:
                self.alone(["HTTL", key, "FIELDS", str(len(WORDS["m"])), *WORDS["m"]])
            if name == "XRANGE":
                self.alone(["XINFO", "STREAM", key, "FULL", "COUNT", "0"])
            self.expect_equal(("TTL", key), *(min(int(reply[0][1:]), 0) for reply in self.ask("TTL", key)))


def main() -> None:
    options = servers.options(__doc__, calls=40)
    with servers.both(options) as (insidb, redis):
        comparison = Comparison(insidb, redis, options.seed)
        for forms in FAMILIES if options.valkey else [FORMS, LONG_STRINGS]:
            for number in range(max(4, options.calls * len(forms) // ROUND_COMMANDS)):
                comparison.round(number, forms)
    print(f"seed {options.seed}: {len(comparison.history)} comparisons")
    if useless := [name for name, count in comparison.successes.items() if count == 0]:
        sys.exit(f"no generated call succeeds: {useless}")


if __name__ == "__main__":
    main()
