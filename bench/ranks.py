"""Ranks in a small and in a large sorted set, and the rate of ZADD beside other builds"""

import contextlib
import random
import statistics
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pipelines
import resp
from hits import Redis
from members import LARGE, SMALL
from pipelines import CONNECTIONS, VALUE_STORE
from report import Table
from resp import KEYS, Command, Load, Series, Target

needs = ()
FILL_MEMBERS, PAGE, SAMPLES = 5_000, 10, 200
# The round trip of a single command hides much of the server's work, and a pipeline shows it.
PIPELINES = (1, 16)


@dataclass(frozen=True)
class Scores(Load):
    """Gives random members of random keys a new score, because a ZADD that repeats a score writes nothing."""

    keys: int = 1
    members: int = KEYS

    def requests(self) -> Iterator[bytes]:
        template, pick = self.commands[0].encode().replace(resp.NUMBER.encode(), b"%012d"), random.random
        while True:
            yield b"".join([template % (pick() * self.keys, pick() * KEYS, pick() * self.members) for _ in range(self.pipeline)])


def zadd(prefix: str, **shape: Any) -> Load:
    return Scores(VALUE_STORE, (Command(("ZADD", f"{prefix}:{resp.NUMBER}", resp.NUMBER, resp.NUMBER)),), **shape)


BOARD = f"board:{0:012}"
WRITES = {
    f"{KEYS:,} keys of up to ten members": zadd("small", keys=KEYS, members=10),
    "new members of one key": zadd("growing", members=10**12),
    f"new scores among {KEYS:,} members": zadd("board"),
    f"new scores among {KEYS:,} members, pipelines of 16": zadd("board", pipeline=16),
}


def large_size(arguments: Any) -> int:
    return max(SMALL, (arguments.keys or [LARGE])[0])


def estimate(arguments: Any) -> float:
    runs = len(WRITES) * (1 + len(arguments.builds))
    return large_size(arguments) / 100_000 + arguments.rounds * (3 + runs * (arguments.seconds + 0.1))


def run(context: Any) -> list[Table]:
    return [writes(context), reads(context)]


def fill(target: Target, size: int) -> Redis:
    """Creates `BOARD`, in which a member's name and score are its rank."""
    client = target.connect(target.addresses[0], VALUE_STORE)
    for first in range(0, size, FILL_MEMBERS):
        client.ask("ZADD", BOARD, *(word for rank in range(first, min(first + FILL_MEMBERS, size)) for word in (str(rank), f"{rank:012}")))
    return client


def writes(context: Any) -> Table:
    builds = context.arguments.builds
    with contextlib.ExitStack() as stack:
        targets = {build or "this build": pipelines.start_ours(stack, context.scratch / f"build{number}", build and build / "insid")
                   for number, build in enumerate([None, *builds])}
        for target in targets.values():
            fill(target, KEYS)
        series = {what: [Series(f"{what}, {name}", target, load, CONNECTIONS) for name, target in targets.items()]
                  for what, load in WRITES.items()}
        resp.rounds(context, [each for row in series.values() for each in row])
    rows = [pipelines.compare(other.name if other else what, ours, other)
            for what, (ours, *others) in series.items() for other in others or (None,)]
    return Table(f"Durable ZADD, {CONNECTIONS} connections (goal: a ratio of at least 0.75 to a build without rank trees)",
                 pipelines.columns(pipelines.Rival("insid", "other build", "")), rows)


def queries(size: int) -> dict[str, tuple[Command, bytes]]:
    """Each read at a random place, with its correct reply."""
    rank, first = random.randrange(size), random.randrange(size // 4, size * 3 // 4)
    page = Command(tuple(f"{member:012}" for member in range(first, first + PAGE))).encode()
    return {
        "ZRANK": (Command(("ZRANK", BOARD, f"{rank:012}")), b":%d\r\n" % rank),
        "ZCOUNT of half the members": (Command(("ZCOUNT", BOARD, str(rank // 2), f"({rank // 2 + size // 2}")), b":%d\r\n" % (size // 2)),
        "page by rank": (Command(("ZRANGE", BOARD, str(first), str(first + PAGE - 1))), page),
        "page by LIMIT": (Command(("ZRANGEBYSCORE", BOARD, "-inf", "+inf", "LIMIT", str(first), str(PAGE))), page),
    }


def took_us(client: Redis, pipeline: list[tuple[Command, bytes]]) -> float:
    """The time for each command of the pipeline."""
    request, expected = b"".join(command.encode() for command, _ in pipeline), b"".join(reply for _, reply in pipeline)
    replies, start = b"", time.perf_counter()
    client.socket.sendall(request)
    while replies != expected:
        replies += (data := client.socket.recv(resp.READ_BYTES))
        if not data or not expected.startswith(replies):
            raise SystemExit(f"{pipeline[0][0].words[0]} replied {replies!r}, not {expected!r}")
    return (time.perf_counter() - start) / len(pipeline) * 1e6


def reads(context: Any) -> Table:
    sizes, rows = (SMALL, large_size(context.arguments)), []
    with contextlib.ExitStack() as stack:
        clients = [fill(pipelines.start_ours(stack, context.scratch / name), size) for name, size in zip(("small", "large"), sizes)]
        for depth in PIPELINES:
            for what in queries(SMALL):
                pairs = [[took_us(client, [queries(size)[what] for _ in range(depth)]) for client, size in zip(clients, sizes)]
                         for _ in range(SAMPLES * context.arguments.rounds)]
                small, large = map(statistics.median, zip(*pairs))
                rows.append({"what": what, "pipeline": depth, "small": small, "large": large, "ratio": large / small})
    columns = [("what", "what", None), ("pipeline", "pipeline", 0), (f"{sizes[0]:,} members, p50 us", "small", 1),
               (f"{sizes[1]:,} members, p50 us", "large", 1), ("ratio", "ratio", 2)]
    return Table("Time for one read in the Value Store, one connection (goal: a ratio of at most 3)", columns, rows)
