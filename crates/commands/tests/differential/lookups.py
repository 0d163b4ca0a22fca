#!/usr/bin/env python3
"""Runs every command on keys that exist and on keys that do not, and compares the hits and misses in INFO with those of Valkey.

Exits with 1 if a command that succeeds counts differently. A command that fails may stop at another of its keys.
"""

import re
import sys
from collections import Counter

import servers
from command_forms import (
    FAMILIES,
    FORMS,
    KEYS,
    LONG_STRINGS,
    WORDS,
    Ids,
    forms,
    generate,
)
from commands import Comparison
from deadlines import EXPIRING, FILLINGS, PLACES

LOOKING = forms("OBJECT ENCODING k; OBJECT REFCOUNT k; MEMORY USAGE k; TYPE k; EXISTS k k; RANDOMKEY; KEYS *; SCAN 0 [TYPE hash]")


def lookups(server: servers.Server) -> list[int]:
    return [int(count) for count in re.findall(rb"keyspace_(?:hits|misses):(\d+)", server.ask("INFO", "stats")[1])]


class Lookups(Comparison):
    def fill(self, words: list[str]) -> None:
        """Gives most of the command's keys a value of their usual type."""
        self.ask("FLUSHDB")
        fillings = FILLINGS | PLACES if words[0].startswith("GEO") else FILLINGS
        for key in sorted({*words} & {*KEYS}):
            filling = next((it for kind, it in fillings.items() if key in WORDS[kind]), [["SET", "#", "1"]])
            for command in filling if self.random.random() < 0.7 else []:
                self.ask(*(key if word == "#" else word for word in command))

    def difference(self, words: list[str]) -> str | None:
        before = [lookups(server) for server in (self.insidb, self.redis)]
        if any(reply[0].startswith(b"-") for reply in self.ask(*words)):
            return None
        self.successes[words[0]] += 1
        ours, theirs = (
            [now - earlier for now, earlier in zip(lookups(server), start, strict=True)]
            for server, start in zip((self.insidb, self.redis), before, strict=True)
        )
        return None if ours == theirs else f"{repr(words)[:200]}: InsiDB counts {ours}, and Valkey {theirs}"


def main() -> None:
    options = servers.options(__doc__, calls=20)
    differing: Counter[str] = Counter()
    with servers.both(options) as (insidb, redis):
        comparison = Lookups(insidb, redis, options.seed)
        for form in sorted({form for family in [FORMS, LONG_STRINGS, EXPIRING, LOOKING, *FAMILIES] for form in family}):
            for _ in range(options.calls):
                words = generate(comparison.random, [form], Ids(comparison.random), wrong_share=0)
                comparison.fill(words)
                if difference := comparison.difference(words):
                    differing[words[0]] += 1
                    if differing[words[0]] <= 3:
                        print(difference)
    print(f"{comparison.successes.total()} calls of {len(comparison.successes)} commands")
    if differing:
        sys.exit(f"these commands count differently: {dict(differing)}")


if __name__ == "__main__":
    main()
