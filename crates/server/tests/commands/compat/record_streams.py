"""Every kind of write to streams, groups, consumers and pending entries, and the reads that show the results."""

from record_cluster import DAY_MS, Cluster, Request
from record_collections import LARGE, Command, execute, parse

# The entries of the stream `busy`, and the consumers of its group `workers`. Each consumer gets `BATCH` entries at a time.
ENTRIES, CONSUMERS, BATCH = 3000, 250, 4
# Changes of a stream with the entries that `fill` gives it. {0} is its key.
EDITS = (
    "XADD {0} 500-1 '' '' BINARY BINARY; XADD {0} 500-* a 1 a 2; XDEL {0} 2-0 999-0; XGROUP CREATE {0} first 0; "
    "XGROUP CREATE {0} BINARY $ ENTRIESREAD 3; XGROUP CREATE {0} ended 0; XGROUP CREATECONSUMER {0} first idle; "
    "XREADGROUP GROUP first ada COUNT 2 STREAMS {0} >; XREADGROUP GROUP first BINARY COUNT 2 STREAMS {0} >; "
    "XREADGROUP GROUP first '' COUNT 1 NOACK STREAMS {0} >; XREADGROUP GROUP first ada STREAMS {0} 0; "
    "XREADGROUP GROUP ended ada STREAMS {0} >; XGROUP DESTROY {0} ended; XACK {0} first 3-0 999-0; "
    f"XCLAIM {{0}} first '' 0 4-0 IDLE {DAY_MS} RETRYCOUNT 7; XCLAIM {{0}} first gone 0 500-1 FORCE JUSTID; "
    "XGROUP DELCONSUMER {0} first gone; XDEL {0} 5-0; XAUTOCLAIM {0} first grace 0 5-0; XGROUP SETID {0} BINARY 4-0; "
    "XREADGROUP GROUP BINARY ada COUNT 2 STREAMS {0} >; XTRIM {0} MINID 3; XSETID {0} 600-0 ENTRIESADDED 700 MAXDELETEDID 9-0"
)
# Run a command, and replace the times in its reply, which differ at each replay.
WITHOUT_IDLE = "local r = redis.call(unpack(ARGV)) for _, e in ipairs(r) do e[3] = 0 end return r"
WITHOUT_SEEN = "local r = redis.call(unpack(ARGV)) for _, e in ipairs(r) do e[6], e[8] = 0, math.min(e[8], 0) end return r"
WITHOUT_DATES = (
    "local function clear(r) for i, e in ipairs(r) do if type(e) == 'table' then clear(e) "
    "elseif type(e) == 'number' and e > 1e11 then r[i] = 0 end end return r end return clear(redis.call(unpack(ARGV)))"
)


def fill(key: str, first: int, last: int) -> Command:
    script = "for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('XADD', KEYS[1], n .. '-0', 'job', n) end"
    return ["EVAL", script, 1, key, first, last]


def write_group(cluster: Cluster, tenant: str, database: int, key: str) -> None:
    """A large stream with a group, in which two consumers have pending entries."""
    script = (
        f"XGROUP CREATE {key} first 0; XREADGROUP GROUP first ada COUNT 60 STREAMS {key} >; "
        f"XREADGROUP GROUP first grace COUNT 20 STREAMS {key} >; XACK {key} first 7-0"
    )
    execute(cluster, tenant, database, [fill(key, 1, LARGE), *parse(script)])


def write_each_size(cluster: Cluster, tenant: str, database: int) -> None:
    for key, entries in ("small", 6), ("large", LARGE):
        execute(cluster, tenant, database, [fill(key, 1, entries), *parse(EDITS.format(key))])
    for key in "deleted", "replaced", "expired", "old":
        write_group(cluster, tenant, database, key)
    script = (
        "DEL deleted; SET replaced value; PEXPIRE expired 1; RENAME old renamed; COPY renamed copied; "
        f"PEXPIRE copied {DAY_MS}; XADD copied MAXLEN 50 101-0 a 1; XGROUP CREATE empty first $ MKSTREAM; "
        "XADD absent NOMKSTREAM * a 1; XADD timed * a 1; XADD emptied 1-1 a 1; XTRIM emptied MAXLEN 0"
    )
    execute(cluster, tenant, database, parse(script))


def write_busy(cluster: Cluster, tenant: str) -> None:
    """A large group whose consumers' entries alternate, beside a group with one consumer whose name is the longest."""
    execute(cluster, tenant, 0, [fill("busy", first, first + 499) for first in range(1, ENTRIES, 500)])
    deliver = "for n = {0}, {0} + 49 do redis.call('XREADGROUP', 'GROUP', 'workers', 'c' .. n, 'COUNT', {1}, "
    deliver += "'STREAMS', KEYS[1], '>') end"
    rounds = [deliver.format(first, BATCH) for first in range(1, CONSUMERS, 50)] * 2
    acknowledge = f"for n = 1, {ENTRIES}, 7 do redis.call('XACK', KEYS[1], 'workers', n .. '-0') end"
    execute(cluster, tenant, 0, parse("XGROUP CREATE busy workers 0; XGROUP CREATE busy audit 0"))
    execute(cluster, tenant, 0, [["EVAL", script, 1, "busy"] for script in (*rounds, acknowledge)])
    script = (
        f"XREADGROUP GROUP audit {'n' * 1024} COUNT 30 STREAMS busy >; XREADGROUP GROUP workers c1 COUNT 600 STREAMS busy >; "
        "XAUTOCLAIM busy workers c2 0 100-0 COUNT 30 JUSTID; XGROUP DELCONSUMER busy workers c3; XDEL busy 14-0 1014-0; "
        f"XCLAIM busy workers c10 0 2-0 3-0 IDLE {DAY_MS} JUSTID; XTRIM busy MINID 5"
    )
    execute(cluster, tenant, 0, parse(script))


def read(tenant: str, script: str) -> Request:
    """A pipeline whose replies have no times."""

    def timeless(command: Command) -> Command:
        if command[0] == "XPENDING" and len(command) > 3:
            return ["EVAL", WITHOUT_IDLE, 0, *command]
        if command[:2] == ["XINFO", "CONSUMERS"]:
            return ["EVAL", WITHOUT_SEEN, 0, *command]
        return ["EVAL", WITHOUT_DATES, 0, *command] if "FULL" in command else command

    return Request(tenant, "/redis/0/pipeline", list(map(timeless, parse(script))), {"Upstash-Encoding": "base64"})


def read_group(tenant: str, key: str) -> Request:
    """A stream, and its group `first`."""
    return read(
        tenant,
        f"XINFO STREAM {key}; XINFO STREAM {key} FULL; XINFO GROUPS {key}; XINFO CONSUMERS {key} first; XPENDING {key} first; "
        f"XPENDING {key} first - + 100; XPENDING {key} first - + 100 ada; XPENDING {key} first IDLE {DAY_MS // 2} - + 9; "
        f"XRANGE {key} - + COUNT 9; XREVRANGE {key} + - COUNT 3",
    )


def read_busy(tenant: str) -> list[Request]:
    consumers = "c1", "c2", "c3", "c4", "c10", "c100", f"c{CONSUMERS}", "later"
    scripts = [
        "XLEN busy; XINFO GROUPS busy; XPENDING busy workers; XPENDING busy audit; XINFO STREAM busy FULL COUNT 1",
        "; ".join(f"XPENDING busy workers - + 40 {name}; XPENDING busy workers (1000 2010 9 {name}" for name in consumers),
        f"XPENDING busy workers 990 + 40; XPENDING busy workers IDLE {DAY_MS // 2} - + 9 c10; XRANGE busy 1012 1016",
    ]
    return [*(read(tenant, script) for script in scripts), Request(tenant, "/limits")]


def run(cluster: Cluster) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the streams, and those that change them later."""
    tenant = cluster.tenant("streams")
    for database in 0, 1:
        write_each_size(cluster, tenant, database)
    cluster.redis(tenant, 1, ["FLUSHDB"])
    write_busy(cluster, tenant)
    requests = [read_group(tenant, key) for key in ("small", "large", "renamed", "copied", "empty")]
    requests += [read(tenant, "XRANGE timed - +; XINFO STREAM emptied"), *read_busy(tenant)]
    requests.append(Request(tenant, "/vs/iterate?entries=true&types=all"))

    changes = (
        "XADD small 700-0 a 1; XREADGROUP GROUP first later STREAMS small >; XACK small first 1-0; "
        "XREADGROUP GROUP workers c4 STREAMS busy 0; XREADGROUP GROUP workers later COUNT 3 STREAMS busy >; "
        "XACK busy workers 37-0 38-0 2001-0; XAUTOCLAIM busy workers later 0 0 COUNT 20 JUSTID; "
        "XCLAIM busy workers c100 0 2002-0 JUSTID; XGROUP DELCONSUMER busy workers c1; XGROUP DESTROY busy audit; "
        "XGROUP CREATE busy audit 0; COPY large later; XGROUP DELCONSUMER later first ada"
    )
    later = [read(tenant, changes), *(read_group(tenant, key) for key in ("small", "later")), *read_busy(tenant)]
    return requests, later
