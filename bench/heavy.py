"""A patient tenant's largest transactions on three nodes, and how long a neighbour waits for each"""

import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

import admin
from hits import Redis
from local import Cluster, await_within
from report import Table

needs = ()

FILL_S = 90
MEMBERS = "for i = 1, 500 do local a = {} for j = 1, 1000 do %s end redis.call('%s', 'key', unpack(a)) end"
SCRIPTS = {
    "100,000 commands on one key": "for i = 1, 100000 do redis.call('INCR', 'key') end",
    "100,000 keys": "for i = 1, 100000 do redis.call('SET', 'key' .. i, i) end",
    "500,000 elements of a list": MEMBERS % ("a[j] = j", "RPUSH"),
    "500,000 members of a set": MEMBERS % ("a[j] = i * 1000 + j", "SADD"),
    "500,000 members of a sorted set": MEMBERS % ("a[2 * j - 1], a[2 * j] = i, i * 1000 + j", "ZADD"),
    "a million fields of a hash expire": None,
}


def estimate(_arguments: Any) -> float:
    return 20 + FILL_S + 10 * len(SCRIPTS)


def connect(address: str, key: str) -> Redis:
    redis = Redis(address)
    redis.ask("AUTH", key)
    return redis


def time_ms(redis: Redis, *words: str) -> float:
    began = time.monotonic()
    redis.ask(*words)
    return 1000 * (time.monotonic() - began)


def longest_ms(has_ended: Event, redis: Redis, *words: str) -> float:
    longest = 0.0
    while not has_ended.wait(0.01):
        longest = max(longest, time_ms(redis, *words))
    return longest


def expire_fields(redis: Redis) -> float:
    """Writes a million fields with one deadline. Returns how long after it their bytes are free. One more field keeps the key."""
    redis.ask("HSET", "key", "kept", "v")
    empty = redis.ask("INFO", "memory")
    due = time.time() + FILL_S
    for batch in range(1_000):
        pairs = (word for field in range(1_000) for word in (f"{batch}:{field}", "v"))
        redis.ask("HSETEX", "key", "PXAT", str(int(1000 * due)), "FIELDS", "1000", *pairs)
    if redis.ask("HLEN", "key") != b"1000001":
        raise SystemExit(f"the fields were not written within {FILL_S} s")
    await_within(600, "the fields to be freed", lambda: redis.ask("INFO", "memory") == empty)
    return 1000 * (time.time() - due)


def run(context: Any) -> list[Table]:
    context.note("The neighbours have no patience. An error of any tenant, or a new leader, fails the suite.")
    rows = []
    with Cluster(context.scratch, 3) as cluster, ThreadPoolExecutor() as pool:
        leader = cluster.leader()
        reader, *keys = admin.create_keys(leader.private, cluster.root, 1 + len(SCRIPTS))
        for key, (what, script) in zip(keys, SCRIPTS.items(), strict=True):
            admin.set_limits(leader.private, cluster.root, key, admin.FOR_REDIS | {"patience_ms": 30_000})
            has_ended = Event()
            writes = pool.submit(longest_ms, has_ended, connect(leader.resp, cluster.key), "SET", "key", "value")
            reads = pool.submit(longest_ms, has_ended, connect(leader.resp, reader), "GET", "key")
            try:
                redis = connect(leader.resp, key)
                own_ms = time_ms(redis, "EVAL", script, "0") if script else expire_fields(redis)
                time.sleep(3)
            finally:
                has_ended.set()
            rows.append({"what": what, "own": own_ms, "write": writes.result(), "read": reads.result(),
                         "memory": leader.process.resident_bytes("VmHWM") >> 20})
            if cluster.leader() is not leader:
                context.fail(f"{what}: the leader has changed")
    columns = [("what", "what", None), ("its time ms", "own", 0), ("longest write ms", "write", 0), ("longest read ms", "read", 0),
               ("leader's peak MiB", "memory", 0)]
    return [Table("One atomic script beside a neighbour", columns, rows)]
