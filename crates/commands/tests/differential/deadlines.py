#!/usr/bin/env python3
"""Runs every command on keys at the deadline of its keys, at that of their fields, and a millisecond later.

InsiDB's clock moves only with TICK, so it can stay in the millisecond of a deadline. Valkey's cannot. But a key lives through that
millisecond, so Valkey gets a distant deadline in its place, and deletes what has it when InsiDB's clock moves on. The replies, the
contents and the expiries must be equal. Exits with 1 at the first difference.
"""

import itertools
import sys

import servers
from command_forms import (
    FAMILIES,
    FORMS,
    KEYS,
    LONG_STRINGS,
    MEMBERS,
    WORDS,
    Ids,
    forms,
    generate,
)
from commands import RANDOM, SCANS, Comparison

# It is shorter than any time to live in a form, and is compared as 0.
DISTANT_MS = "1000000"
# GT and LT come only with absolute times, because only Valkey's clock moves between two runs of a command.
EXPIRING = forms("""
INCR w1; DECR w1; INCRBY w1 n; DECRBY w1 n; INCRBYFLOAT w1 step; SET t v KEEPTTL [XX] [GET]; SET t v PX ttlms [NX]; SET t v EXAT at
SET w1 v IFEQ 1 [KEEPTTL]; SETEX t ttl v; PSETEX t ttlms v; GETSET t v; GETEX t [EX 100000] [PERSIST]; GETEX t PXAT atms; DELIFEQ w1 1
MSET t v t v; MSETNX t v t v; MSETEX 2 t v t v KEEPTTL; SETRANGE t 1 m; UNLINK k; TOUCH k; RENAME t t; COPY t t REPLACE
EXPIRE k ttl [NX|XX]; PEXPIRE k ttlms [NX|XX]; EXPIREAT k at [GT|LT]; PEXPIREAT k atms [GT|LT]
TTL k; PTTL k; EXPIRETIME k; PEXPIRETIME k; HSETEX h KEEPTTL FIELDS 1 m v
""")
UNCOMPARED = {
    *("EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "FCALL", "FCALL_RO"),  # They run the other commands.
    *("SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE"),  # Their keys are channels.
    "WATCH",  # It needs a connection.
    "MOVE",  # It is a RENAME, and needs a second database in one store.
    "DELEX",  # It is a DELIFEQ, and Valkey lacks it.
}
FIELDS = [*MEMBERS, *WORDS["f"]]
# The commands that fill a key, by the kind of its name.
FILLINGS = {
    "h": [["HSET", "#", *(word for field in FIELDS for word in (field, "1"))]],
    "s": [["SADD", "#", *MEMBERS]],
    "z": [["ZADD", "#", *(word for at, name in enumerate(MEMBERS) for word in (str(at), name))]],
    "lex": [["ZADD", "#", "0", "a", "0", "b", "0", WORDS["player"][0]]],
    "board": [["ZADD", "#", "1", WORDS["player"][0], "2", WORDS["player"][1]]],
    "l": [["RPUSH", "#", *MEMBERS]],
    "nums": [["RPUSH", "#", "2", "1"]],
    "x": [["XADD", "#", "1-0", "a", "b"], ["XGROUP", "CREATE", "#", "g", "0"], ["XREADGROUP", "GROUP", "g", "ann", "STREAMS", "#", ">"]],
    "p": [["PFADD", "#", "a"]],
}
PLACES = {"z": [["GEOADD", "#", *(word for at, name in enumerate(WORDS["spot"]) for word in (f"13.{3**at:04}", "37.1", name))]]}
# Gives the keys, or the fields in ARGV of those that are hashes, the time to live ARGV[1].
EXPIRE_KEYS = "for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, ARGV[1]) end"
EXPIRE_FIELDS = "for _, key in ipairs(KEYS) do redis.pcall('HPEXPIRE', key, ARGV[1], 'FIELDS', #ARGV - 1, unpack(ARGV, 2)) end"
# Deletes the keys and fields that have at most the time to live ARGV[1].
DELETE_DUE = """local function is_due(ttl) return ttl >= 0 and ttl <= tonumber(ARGV[1]) end
for _, key in ipairs(redis.call('KEYS', '*')) do
  if is_due(redis.call('PTTL', key)) then redis.call('DEL', key) end
  for _, field in ipairs(redis.call('TYPE', key).ok == 'hash' and redis.call('HKEYS', key) or {}) do
    if is_due(redis.call('HPTTL', key, 'FIELDS', 1, field)[1]) then redis.call('HDEL', key, field) end
  end
end"""


class Deadlines(Comparison):
    def prepare(self, command: str, keys: list[str], script: str, fields: list[str]) -> None:
        """Fills the keys, runs a script that makes them or their fields expire, and moves InsiDB's clock to that deadline."""
        self.ask("FLUSHDB")
        fillings = FILLINGS | PLACES if command.startswith("GEO") else FILLINGS
        for key in keys:
            filling = next((it for kind, it in fillings.items() if key in WORDS[kind]), [["SET", "#", "1"]])
            for words in filling:
                self.ask(*(key if word == "#" else word for word in words))
        for server, ttl_ms in ((self.insidb, "1"), (self.redis, DISTANT_MS)):
            reply = server.ask("EVAL", script, str(len(keys)), *keys, ttl_ms, *fields)
            self.expect_equal((script, keys), reply[0], b"$-1")
        self.insidb.ask("TICK")

    def pass_deadline(self) -> None:
        self.insidb.ask("TICK")
        self.redis.ask("EVAL", DELETE_DUE, "0", DISTANT_MS)

    def twice(self, words: list[str], way: str) -> None:
        """The second run shows what the first has done to the key."""
        if way == "alone" or words[0] in {*RANDOM, *SCANS}:
            self.alone(words)
            self.alone(words)
        elif way == "in scripts" and not words[0].startswith("B") and "BLOCK" not in words:
            self.in_script(words)
            self.in_script(words)
        else:
            self.together([words, words])

    def check(self, words: list[str], way: str) -> None:
        keys = sorted({*words} & {*KEYS})
        expiries = [(EXPIRE_KEYS, list[str]())]
        if {*keys} & {*WORDS["h"]}:
            expiries += [(EXPIRE_FIELDS, FIELDS), (EXPIRE_FIELDS, self.random.sample(FIELDS, len(FIELDS) // 2))]
        for (script, fields), is_over in itertools.product(expiries, [False, True]):
            self.prepare(words[0], keys, script, fields)
            if is_over:
                self.pass_deadline()
            self.twice(words, way)
            self.contents(keys, has_deadlines=True)
            if not is_over:
                # A copy gets the time to live of its original, but at least a millisecond.
                self.insidb.ask("TICK")
                self.pass_deadline()
                self.contents(keys, has_deadlines=True)


def commands_on_keys(server: servers.Server) -> set[str]:
    rows = [row[2] for row in server.ask("COMMAND")[2]]
    return {row[0][1].decode().upper() for row in rows if row[3][0] != b":0" or any(it[0] == b"+movablekeys" for it in row[2][2])}


def main() -> None:
    options = servers.options(__doc__, calls=2)
    # FORMS follows Redis 7.0, from which Valkey differs in negative offsets.
    older = [form.replace("LIMIT n n", "LIMIT 0|1|2 n") for form in FORMS]
    every = [*dict.fromkeys(itertools.chain(EXPIRING, older, LONG_STRINGS, *FAMILIES))]
    with servers.both(options) as (insidb, valkey):
        if missing := commands_on_keys(insidb) - {form.split()[0] for form in every} - UNCOMPARED:
            sys.exit(f"these commands have no form: {missing}")
        comparison = Deadlines(insidb, valkey, options.seed)
        insidb.ask("TICK")
        for call, form in itertools.product(range(options.calls), every):
            comparison.ask("SELECT", comparison.random.choice("01"))
            words = generate(comparison.random, [form], Ids(comparison.random), wrong_share=0)
            comparison.check(words, comparison.random.choice(["alone", "in scripts"]) if call % 2 else "together")
    print(f"seed {options.seed}: {len(comparison.history)} comparisons")


if __name__ == "__main__":
    main()
