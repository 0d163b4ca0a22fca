#!/usr/bin/env python3
"""Sends the same generated libraries, and calls of their functions, to InsiDB and to a Valkey 9. Exits with 1 at the first difference."""

import re
import sys
from collections import Counter
from random import Random

import servers
from servers import Reply

LIBRARIES, FUNCTIONS = ["one", "One", "two"], ["get", "put", "fail", "other"]
FLAGS = ["no-writes", "NO-WRITES", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"]
BODIES = [
    "return redis.call('GET', keys[1] or 'k')",
    "return server.call('INCRBY', keys[1] or 'k', args[1] or 1)",
    "return redis.pcall('SET', 'k', #keys + #args)",
    "return {keys, args, constant, helper(2)}",
    "return cjson.encode(args) .. string.rep('x', math.min(#keys, 2))",
    "redis.setresp(3) return redis.call('HGETALL', 'none')",
    "error('raised')",
    "return redis.error_reply('MINE refused')",
    "return KEYS",
    "return unpack(nil)",
    "missing = 1",
    "return registrar.register_function('late', helper)",
    "return redis.register_function('late', helper)",
    "return type(os.clock())",
]
BAD_HEADS = ["", "#!lua", "#!js name=one", "#!lua name=", "#!lua name=a-b", "#!lua name=a name=b", "#!lua x=1", '#!lua name="a']
BAD_LINES = [
    "(",
    "redis.call('PING')",
    "local x = math.random()",
    "global = 1",
    "redis.field = 1",
    *(
        "redis.register_function" + arguments
        for arguments in [
            "()",
            "('a')",
            "({}, helper)",
            "('a', 1)",
            "('a-b', helper)",
            "('a', helper, 1)",
            "{}",
            "{function_name = 'a'}",
            "{function_name = {}}",
            "{callback = 1}",
            "{description = {}}",
            "{flags = 1}",
            "{flags = {'nope'}}",
            "{unknown = 1}",
            "{[true] = 1}",
        ]
    ),
]


def library(random: Random) -> str:
    """No function comes twice, because that crashes Valkey 9.1.0."""
    name = random.choice(LIBRARIES)
    head = random.choice([f"#!lua name={name}", f"#!LUA  NAME='{name}'\r"])
    lines = [random.choice(BAD_HEADS) if random.random() < 0.1 else head]
    lines.append("local registrar, constant = redis, 'c' local function helper(n) return 2 * n end")
    for function in random.sample(FUNCTIONS, random.choice([0, 1, 1, 1, 2])):
        callback = f"function(keys, args)\n{random.choice(BODIES)}\nend"
        flags = ", ".join(repr(flag) for flag in random.sample(FLAGS, random.randrange(3)))
        named = f"{{function_name = '{function}', callback = {callback}, flags = {{{flags}}}, description = '\xff'}}"
        lines.append("redis.register_function" + random.choice([f"('{function}', {callback})", named]))
    if random.random() < 0.2:
        lines.append(random.choice(BAD_LINES))
    return "\n".join(lines)


def command(random: Random) -> list[str]:
    function, listing = random.choice([*FUNCTIONS, "GET"]), [["WITHCODE"], ["LIBRARYNAME", "o*"], ["LIBRARYNAME", "t?o"], ["x"]]
    call = [function, random.choice(["0", "1", "1", "1", "2", "3", "-1", "x"]), "k", "5"]
    forms = [
        (6, ["FUNCTION", "LOAD", "REPLACE", library(random)]),
        (2, ["FUNCTION", "LOAD", *random.choice([[], [], ["x"]]), library(random)]),
        (1, ["FUNCTION", "DELETE", random.choice(LIBRARIES)]),
        (0.3, ["FUNCTION", "FLUSH", *random.choice([[], ["ASYNC"], ["x"]])]),
        (2, ["FUNCTION", "LIST", *(word for option in random.sample(listing, random.randrange(3)) for word in option)]),
        (1, ["FUNCTION", "STATS"]),
        (12, ["FCALL", *call]),
        (4, ["FCALL_RO", *call]),
        (1, ["FLUSHDB"]),
        (1, ["DBSIZE"]),
        (1, ["HELLO", random.choice("23")]),
    ]
    return random.choices([words for _, words in forms], [weight for weight, _ in forms])[0]


def normal(reply: Reply, is_unordered: bool) -> Reply:
    """Redis 7 names the failing function, and Valkey 9 does not. Functions have no order, so either of two may be the one that exists."""
    line, data, items = reply
    items = [normal(item, is_unordered) for item in items]
    is_list = is_unordered and all(item[2] for item in items)
    line = re.sub(rb"Function \w+ already exists$", b"Function already exists", line)
    return re.sub(rb" script: \w+, on ", b" script: on ", line), data, sorted(items) if is_list else items


def main() -> None:
    options = servers.options(__doc__, calls=1500)
    random, succeeded = Random(options.seed), Counter[str]()
    with servers.both(options) as sides:
        for _ in range(options.calls):
            words = command(random)
            ours, theirs = (normal(side.ask(*words), words[1:2] == ["LIST"]) for side in sides)
            if ours != theirs and words[0] != "HELLO":
                sys.exit(f"{words!r}\n  InsiDB: {ours!r}\n  Valkey: {theirs!r}\n  {sides[0].ask('FUNCTION', 'LIST', 'WITHCODE')}")
            succeeded[words[0]] += not ours[0].startswith(b"-")
    if succeeded["FCALL"] < options.calls // 50:
        sys.exit(f"too few calls have succeeded: {succeeded}")


if __name__ == "__main__":
    main()
