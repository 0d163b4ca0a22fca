"""What feature level 10 gave applications: functions, gaps in lists, restores of absent keys, and the limit `cluster`."""

from typing import Any

import record_history
from record_cluster import Cluster, Request
from record_collections import execute, fill, parse, pipeline


def library(name: str, reply: str) -> str:
    return f"#!lua name={name}\nredis.register_function('{name}', function(keys) return {reply} end)"


def load_functions(cluster: Cluster, tenant: str) -> None:
    """A library that is flushed, one that is deleted, one that is replaced, and one that writes."""
    load = ["FUNCTION", "LOAD"]
    commands: list[list[Any]] = [
        [*load, library("flushed", "0")],
        ["FUNCTION", "FLUSH"],
        [*load, library("deleted", "1")],
        [*load, library("replaced", "2")],
        [*load, library("count", "redis.call('INCR', keys[1])")],
        [*load, "REPLACE", library("replaced", "3")],
        ["FUNCTION", "DELETE", "deleted"],
        ["FCALL", "count", 1, "calls"],
    ]
    execute(cluster, tenant, 0, commands)


def run(cluster: Cluster) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the writes, and those that go on from the stored state."""
    tenant = cluster.tenant("functions", databases=3, cluster=True)
    load_functions(cluster, tenant)
    removals = parse("LREM gaps 1 member-400; LREM gaps -1 member-600; LINSERT gaps AFTER member-399 between")
    execute(cluster, tenant, 0, [fill("list", "gaps", 1000), *removals, fill("hash", "absent", 200), ["SET", "differs", "past"]])
    at = record_history.position(cluster, "functions")
    execute(cluster, tenant, 0, parse("DEL absent; SET differs present"))
    record_history.restore(cluster, {"key_uuid": "functions", "at": at, "only_missing": True})

    read = "GET calls; FCALL replaced 0; LLEN gaps; LRANGE gaps 398 402; LINDEX gaps 600; HLEN absent; GET differs"
    requests = [pipeline(tenant, read), pipeline(tenant, "FUNCTION LIST WITHCODE"), Request(tenant, "/limits")]
    return requests, [pipeline(tenant, f"FCALL count 1 calls; LREM gaps 1 member-500; FUNCTION DELETE count; {read}")]
