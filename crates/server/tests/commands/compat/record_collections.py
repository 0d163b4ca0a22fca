"""Every kind of write to hashes, sets, sorted sets and lists, and the reads that show the results.

A small collection keeps its members in its head, and a large one has a row for each.
"""

import base64
import shlex
from typing import Any

from record_cluster import DAY_MS, Cluster, Request, wait_for

# The members of a large collection take more than 1 KiB.
LARGE = 100
# The members of the sorted sets `ranking`, whose scores have many ties, and `words`, whose scores are all equal.
RANKED, WORDS = 3000, 600
BINARY = {"base64": base64.b64encode(b"\xff\x00\xfe").decode()}
# Lua for the names of the sorted set `long`. Their lengths lie on both sides of the bounds in `state/src/layout/ranks`.
LONG_NAME = "local function name(n) return string.rep('x', ({9, 60, 70, 1020, 1030, 5000})[n % 6 + 1]) .. n end "
READ_ALL = {"hash": "HGETALL {}", "set": "SMEMBERS {}", "zset": "ZRANGE {} 0 -1 WITHSCORES", "list": "LRANGE {} 0 -1"}
# Changes of a collection with the members that `fill` gives it. {0} is its key.
EDITS = {
    "hash": "HSET {0} member-000 new '' '' BINARY BINARY; HDEL {0} member-001 absent; HINCRBY {0} member-002 -7; "
    "HINCRBYFLOAT {0} float 1.5; HSETNX {0} member-003 refused",
    "set": "SADD {0} member-000 '' BINARY; SREM {0} member-001; SMOVE {0} {0}/moved member-002; SPOP {0}",
    "zset": "ZADD {0} -inf low inf high -0 '' 1e-300 BINARY; ZINCRBY {0} -2.5 member-001; ZREM {0} member-002; "
    "ZADD {0} GT 9 member-003; ZREMRANGEBYSCORE {0} 4 4; ZREMRANGEBYRANK {0} 3 3",
    "list": "LPUSH {0} '' BINARY; RPOP {0}; LSET {0} 3 set; LINSERT {0} BEFORE member-003 inserted; "
    "LREM {0} 1 member-002; LMOVE {0} {0} RIGHT LEFT; LTRIM {0} 1 -1",
}

Command = list[Any]


def parse(script: str) -> list[Command]:
    """Commands between semicolons. The word BINARY stands for bytes that are not UTF-8."""
    return [[BINARY if word == "BINARY" else word for word in shlex.split(text)] for text in script.split(";")]


def pipeline(tenant: str, script: str) -> Request:
    return Request(tenant, "/redis/0/pipeline", parse(script))


def execute(cluster: Cluster, tenant: str, database: int, commands: list[Command]) -> None:
    """One request for each command, so that each is a log entry of its own."""
    for command in commands:
        cluster.expect(200, Request(tenant, f"/databases/{database}/redis", command, {"Upstash-Encoding": "base64"}))


def fill(kind: str, key: str, count: int) -> Command:
    members = [(f"member-{number:03}", number) for number in range(count)]
    match kind:
        case "hash":
            return ["HSET", key, *(word for member in members for word in member)]
        case "zset":
            return ["ZADD", key, *(word for name, number in members for word in (number, name))]
        case _:
            return ["SADD" if kind == "set" else "RPUSH", key, *(name for name, _ in members)]


def write_large(cluster: Cluster, tenant: str, database: int, prefix: str) -> None:
    """A large collection of each type."""
    execute(cluster, tenant, database, [fill(kind, f"{prefix}/{kind}", LARGE) for kind in READ_ALL])


def write_each_type(cluster: Cluster, tenant: str, database: int) -> None:
    for kind, edits in EDITS.items():
        small, large, grown = (f"{size}/{kind}" for size in ("small", "large", "grown"))
        commands = [fill(kind, small, 6), fill(kind, large, LARGE), fill(kind, grown, 6), fill(kind, grown, LARGE)]
        execute(cluster, tenant, database, commands + parse(edits.format(small)) + parse(edits.format(large)))
    script = (
        "SUNIONSTORE stored/union small/set large/set; SINTERSTORE stored/inter small/set large/set; "
        "ZUNIONSTORE stored/zunion 2 grown/zset small/set WEIGHTS 2 3; ZRANGESTORE stored/range large/zset 2 5; "
        "COPY small/hash stored/copy; HSET BINARY a 1; LTRIM grown/list 10 12; ZPOPMIN grown/zset 2; ZPOPMAX grown/zset"
    )
    execute(cluster, tenant, database, parse(script))


def end_and_rename(cluster: Cluster, tenant: str) -> None:
    """Each way in which a large collection ends or changes its key or expiry. The leader reaps the rows."""
    for prefix in "ended", "cleared", "renamed":
        write_large(cluster, tenant, 0, prefix)
    script = (
        "DEL ended/hash; SET ended/set value; PEXPIRE ended/zset 1; ZREMRANGEBYRANK cleared/zset 0 -1; "
        "RENAME renamed/list ended/list; RENAME renamed/zset new/zset; RENAMENX renamed/set new/set; "
        f"PEXPIRE renamed/hash {DAY_MS}; RENAME renamed/hash new/expiring; HSET new/expiring keeps expiry; "
        "SADD tiny a; RENAME tiny new/tiny; SADD emptied a; SREM emptied a; SADD ended/hash of another type"
    )
    execute(cluster, tenant, 0, parse(script))
    together = [fill("set", "passing", LARGE), *parse("RENAME passing new/passed; SREM new/passed member-000")]
    together += [fill("list", "passing", LARGE), *parse("DEL passing; RPUSH passing again")]
    cluster.expect(200, Request(tenant, "/redis/0/multi-exec", together))
    cluster.expect(200, Request(tenant, "/vs/clear", {"prefix": "cleared/"}))
    cluster.expect(200, Request(tenant, "/vs/touch", {"key": "stored/copy", "ttl_ms": DAY_MS}))
    cluster.expect(409, Request(tenant, "/vs/bump", {"key": "large/hash", "value": "1"}))
    cluster.expect(409, Request(tenant, "/vs/cas", {"key": "small/set", "old_value": "", "new_value": "v"}))
    wait_for(lambda: not cluster.expect(200, Request(tenant, "/vs/iterate?prefix=ended/zset")))


def write_binary_keys(cluster: Cluster, tenant: str) -> None:
    cluster.expect(200, Request(tenant, "/vs", {"key_base64": "/wE=", "value": "v", "ttl_ms": DAY_MS}))
    cluster.expect(200, Request(tenant, "/vs/bump", {"key_base64": "/wI=", "value": "2"}))
    cluster.expect(200, Request(tenant, "/vs", {"key_base64": "/gE=", "value": "v"}))
    cluster.expect(200, Request(tenant, "/vs/clear", {"prefix_base64": "/g=="}))


def refuse_and_purge(cluster: Cluster) -> None:
    """A collection that exceeds the quota, and a deleted API key with large collections."""
    tenant = cluster.tenant("purged", bytes_on_disk=6000)
    write_large(cluster, tenant, 0, "purged")
    cluster.expect(400, Request(tenant, "/redis/0", fill("hash", "too large", LARGE)))
    cluster.admin("api/delete", key_uuid="purged")


def write_rankings(cluster: Cluster, tenant: str) -> None:
    """Members arrive out of order, in several commands. Some then move or leave."""
    for start in range(0, RANKED, 500):
        numbers = [number * 7 % RANKED for number in range(start, start + 500)]
        scores = [(0 if number % 5 == 0 else (number % 61 - 30) / 2, f"p{number}") for number in numbers]
        execute(cluster, tenant, 0, [["ZADD", "ranking", *(word for pair in scores for word in pair)]])
    words = (f"{number * 7 % WORDS:x}" for number in range(WORDS))
    execute(cluster, tenant, 0, [["ZADD", "words", *(part for word in words for part in (0, word))]])
    script = (
        "ZADD ranking -inf bottom inf top -0 p 1e300 p1; ZINCRBY ranking 0.1 p2; ZREM ranking p5 p6; "
        "ZREMRANGEBYSCORE ranking (3 4; ZREMRANGEBYRANK ranking 100 149; ZADD words 0 ''; ZREMRANGEBYLEX words [20 (21"
    )
    execute(cluster, tenant, 0, parse(script))


def write_long_names(cluster: Cluster, tenant: str) -> None:
    """A tree of ranks whose names differ only after a long prefix. Some then move or leave."""
    add = "for n = {0}, {0} + 19 do redis.call('ZADD', KEYS[1], n % 4, name(n * 7 % 120)) end"
    scripts = [
        *map(add.format, range(0, 120, 20)),
        "for n = 0, 119, 11 do redis.call('ZINCRBY', KEYS[1], 1, name(n)) redis.call('ZREM', KEYS[1], name(n + 1)) end",
        "redis.call('ZREMRANGEBYRANK', KEYS[1], 30, 39)",
    ]
    execute(cluster, tenant, 0, [["EVAL", LONG_NAME + script, 1, "long"] for script in scripts])


def read_long_names(tenant: str, change: str = "") -> Request:
    """After a change in Lua: the rank of each name, and the end of the name at each rank."""
    ranks = "local r = {} for n = 0, 121 do r[n + 1] = redis.call('ZRANK', KEYS[1], name(n)) end return r"
    names = "local r = redis.call('ZRANGE', KEYS[1], 0, -1) for i, e in ipairs(r) do r[i] = #e .. e:sub(-4) end return r"
    commands = [["EVAL", LONG_NAME + script, 1, "long"] for script in (change, ranks, names)]
    return Request(tenant, "/redis/0/pipeline", commands)


def write_estimates(cluster: Cluster, tenant: str) -> None:
    """HyperLogLogs in both encodings, and the other commands that store what they compute."""
    script = (
        "PFADD hll/sparse a b BINARY; PFADD hll/empty; PFCOUNT hll/sparse; PFMERGE hll/merged hll/sparse hll/dense; "
        "BITOP XOR stored/xor hll/sparse hll/empty; SORT large/list ALPHA DESC LIMIT 0 5 STORE stored/sorted; "
        "ZDIFFSTORE stored/diff 2 large/zset small/zset; ZMPOP 1 stored/diff MAX COUNT 2; LMPOP 1 stored/sorted LEFT"
    )
    execute(cluster, tenant, 0, [["PFADD", "hll/dense", *range(3000)], *parse(script)])


def read_rankings(tenant: str) -> list[Request]:
    """Answers by rank, by score and by name, in both directions."""
    members = [f"p{number}" for number in range(0, RANKED, 97)] + ["p", "p1", "p2", "p5", "bottom", "top"]
    starts = [0, 99, 255, 511, 1023, 1500, 2047, 2800, -3, 5000]
    scores = ["-inf +inf", "0 0", "(0 0.5", "-0.5 (0", "(-15 (15", "3 4", "14.5 inf", "2 1"]
    names = ["- +", "[ (1", "(1f [21", "[3 (4", "(ff +", "[b [a"]

    def by_bounds(key: str, count: str, by: str, bounds: str) -> str:
        low, high = bounds.split()
        forward, backward = f"ZRANGE {key} {low} {high} {by}", f"ZRANGE {key} {high} {low} {by} REV"
        pages = (f"{read} LIMIT {offset} 3" for read in (forward, backward) for offset in (0, 40, 550))
        return "; ".join([f"{count} {key} {bounds}", *pages])

    scripts = [
        (f"ZRANK ranking {member} WITHSCORE; ZREVRANK ranking {member}" for member in members),
        (f"ZRANGE ranking {at} {at + 2} WITHSCORES; ZREVRANGE ranking {at} {at + 2}" for at in starts),
        (by_bounds("ranking", "ZCOUNT", "BYSCORE", bounds) for bounds in scores),
        (by_bounds("words", "ZLEXCOUNT", "BYLEX", bounds) for bounds in names),
        (f"ZRANK words {word}; ZREVRANK words {word}" for word in ("''", "0", "20", "21", "1e7", "ff")),
        iter(["ZCARD ranking", "ZCARD words"]),
    ]
    return [pipeline(tenant, "; ".join(script)) for script in scripts]


def read_all(cluster: Cluster, tenant: str) -> list[Request]:
    """The listing of a tenant's keys, the members of each collection, and the usage."""
    listing = Request(tenant, "/vs/iterate?entries=true&types=all&limit=1000")
    entries = [entry for entry in cluster.expect(200, listing)["entries"] if entry.get("type") in READ_ALL]
    reads = (parse(READ_ALL[entry["type"]].format(entry.get("key", "BINARY")))[0] for entry in entries)
    members = [Request(tenant, "/redis/0", read, {"Upstash-Encoding": "base64"}) for read in reads]
    return [listing, *members, Request(tenant, "/limits")]


def run(cluster: Cluster) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the collections, and those that change them later."""
    tenant, ranked = cluster.tenant("collections"), cluster.tenant("rankings")
    for database in 0, 1:
        write_each_type(cluster, tenant, database)
    cluster.redis(tenant, 1, ["FLUSHDB"])
    end_and_rename(cluster, tenant)
    write_binary_keys(cluster, tenant)
    refuse_and_purge(cluster)
    write_estimates(cluster, tenant)
    write_rankings(cluster, ranked)
    write_long_names(cluster, ranked)
    requests = [*read_all(cluster, tenant), Request(tenant, "/vs/iterate?entries=true"), *read_rankings(ranked)]
    requests += [pipeline(ranked, "ZRANGE ranking 0 -1 WITHSCORES; ZRANGE words - + BYLEX"), Request(ranked, "/limits")]
    requests += [read_long_names(ranked), pipeline(tenant, "PFCOUNT hll/sparse hll/empty; PFCOUNT hll/dense hll/merged")]

    # A new large collection must not get the id, and so the rows, of a stored one.
    changes = (
        "HSET large/hash later v; HLEN large/hash; SADD large/set later; SCARD large/set; LPUSH large/list later; "
        "LINDEX large/list 50; COPY grown/hash later; HLEN later; HDEL later member-000; HGET grown/hash member-000; "
        "ZADD small/zset 1 later; ZRANK small/zset later; DEL new/zset; RENAME new/set later; SCARD later"
    )
    reranking = (
        "ZADD ranking 0 later 7 p0; ZREM ranking p97; ZREMRANGEBYRANK ranking 1000 1299; ZPOPMIN ranking 2; "
        "ZPOPMAX ranking; ZREMRANGEBYLEX words [30 (38; ZADD words 0 1f0a"
    )
    later = [pipeline(tenant, changes), Request(tenant, "/limits"), pipeline(ranked, reranking), *read_rankings(ranked)]
    later.append(pipeline(tenant, "PFADD hll/sparse later; PFADD hll/dense later; PFCOUNT hll/sparse; PFCOUNT hll/dense"))
    change = "for n = 2, 121, 17 do redis.call('ZADD', KEYS[1], 1, name(n)) redis.call('ZREM', KEYS[1], name(n + 3)) end"
    later.append(read_long_names(ranked, change))
    return requests, later
