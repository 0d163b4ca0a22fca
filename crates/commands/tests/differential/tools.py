#!/usr/bin/env python3
"""Compares the replies that monitors, admin pages and cluster clients parse with those of a Valkey 9 in cluster mode.

The API key needs the limit `cluster`. Each field that both have must have the same shape, and each that InsiDB omits must have its
reason here. Exits with 1 at any other difference.
"""

import re
import socket
import sys
import time
from fnmatch import fnmatchcase
from random import Random

import servers
from servers import Reply, Server

# For each reply, the reasons for an omission, and the patterns of the names that each covers.
OMITTED = {
    "INFO": {
        "Clients choose their dialect by these, and InsiDB speaks that of Redis 7.4": "server_name server_mode valkey_* module",
        "They describe the process, which all tenants share": """
            monotonic_clock multiplexing_api gcc_version process_supervised *hz lru_clock io_thread* availability_zone listener*
            allocator_* rss_overhead_* mem_allocator mem_clients_* mem_overhead_* *eventloop_* *_main_thread total_*s_processed
            reply_buffer_* used_memory_vm_* used_memory_scripts* number_of_cached_scripts evicted_scripts""",
        "InsiDB has no such mechanism": """
            *fork* *cow_* current_save_* *defrag* lazyfree* paused_* migrate_* dump_* acl_* aof_current_* aof_rewrites* mem_aof_*
            rdb_current_* rdb_saves rdb_last_load_* expired_*_perc expired_time_* expire_cycle_* *_eviction_exceeded_time
            mem_not_counted_for_evict *cluster_* evicted_clients client_*_disconnections unexpected_error_replies""",
        "Raft replicates, and `insic cluster status` shows that": "*repl* master_failover_state slave_*",
        "Programs take it for an exact count of writes, which InsiDB does not keep": "rdb_changes_since_last_save",
        "Not counted; CLIENT LIST shows the state of each connection": """
            tracking_* pubsub_clients watching_clients clients_in_timeout_table total_watched_keys total_blocking_keys*
            expired_fields""",
        "Only in INFO ERRORSTATS, because it asks the other nodes": "errorstat_*",
    },
    "CLIENT INFO": {"Later than Redis 7.4, and go-redis refuses a field that it does not know": "capa tot-net-* tot-cmds"},
    "MEMORY STATS": {
        "They describe the process, which all tenants share": "allocator* rss-* clients.* *.caches overhead.db.* db.*",
        "InsiDB has no such mechanism": "repl* cluster.* aof.*",
    },
    "CONFIG GET": {
        "The operator's settings are not a tenant's concern": """
            tls-* *pass* *auth* *user* acl* bind* dir *filename *dirname *file log* syslog-* unixsocket* tcp-* protected-mode enable-*
            daemonize supervised availability-zone mptcp socket-mark-id rdma-* max-new-* shutdown-* *-proc-title proc-title-* oom-*
            crash-* always-show-logo hide-user-data-from-log ignore-warnings locale-collate extended-redis-compatibility""",
        "It tunes a mechanism that InsiDB does not have": """
            active* aof* auto-aof-* no-appendfsync-* rdb* stop-writes-* *cpulist cluster-* slot-* repl* slave* min-* dual-* *-max-listpack-*
            *-max-ziplist-* set-max-* list-compress-* hll-* stream-node-* hash-seed lazyfree-* lfu-* maxmemory-* latency-* commandlog-* hz
            io-threads prefetch-* jemalloc-* disable-thp import-mode propagation-* sanitize-*""",
        "InsiDB has a bound that works otherwise, in docs/redis.md": "busy-reply-threshold lua-time-limit client-*-limit tracking-table-*",
    },
    "COMMAND LIST": {
        "It would change the node for all tenants": "config|resetstat config|rewrite client|pause client|unpause client|import-source",
        "InsiDB has no such mechanism": "client|no-evict",
        "CLIENT KILL ends a blocked connection": "client|unblock",
        "The time limit stops a function": "function|kill",
        "It needs the format of RDB; `insic export` has the libraries": "function|dump function|restore",
    },
    "CLUSTER INFO": {"There is no cluster bus, and no sharding": "cluster_*nodes_*fail cluster_stats_* total_cluster_links_*"},
}
# The fields that Valkey lacks. It has renamed the last one.
OWN = "insidb_* redis_mode"

Fields = dict[str, object]


def shape(text: bytes) -> str:
    return next((name for name, pattern in [("integer", rb"-?\d+"), ("decimal", rb"\d+\.\d+")] if re.fullmatch(pattern, text)), "text")


def outline(reply: Reply) -> object:
    """The types of a reply, without its values."""
    return [outline(item) for item in reply[2]] if reply[2] else reply[0][:1]


def fields(server: Server, name: str) -> Fields:
    if name == "COMMAND LIST":
        names = (item[1].decode() for item in server.ask("COMMAND", "LIST")[2])
        return dict.fromkeys(it for it in names if it.split("|")[0] in ("client", "config", "object", "memory", "function"))
    _, text, items = server.ask(*name.split(), *(["*"] if name == "CONFIG GET" else []))
    if items:
        entries = zip(items[::2], items[1::2], strict=True)
        return {key[1].decode(): shape(value[1]) if name == "CONFIG GET" else outline(value) for key, value in entries}
    pairs = (it.split(b"=", 1) for it in text.split()) if name == "CLIENT INFO" else (it.split(b":", 1) for it in text.splitlines())
    # An id may happen to have only digits.
    is_id = re.compile(rb"run_id|redis_git_sha1|redis_build_id")
    return {pair[0].decode(): None if is_id.fullmatch(pair[0]) else shape(pair[1]) for pair in pairs if len(pair) == 2}


def matches(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())


def compare_fields(ours: Server, theirs: Server) -> list[str]:
    found = []
    for name, reasons in OMITTED.items():
        own, other = fields(ours, name), fields(theirs, name)
        omitted, excused = other.keys() - own.keys(), " ".join(reasons.values())
        found += [f"{name} lacks {it}" for it in sorted(omitted) if not matches(it, excused)]
        found += [f"{name} has no omission {it}" for it in excused.split() if not any(fnmatchcase(field, it) for field in omitted)]
        found += [f"{name} has an unknown {it}" for it in own.keys() - other.keys() if not matches(it, OWN)]
        found += [f"{name} has {it} as {own[it]}, not {other[it]}" for it in own.keys() & other.keys() if own[it] != other[it]]
    return found


def compare_replies(sides: list[Server], random: Random) -> list[str]:
    equal = [["OBJECT", it, key] for it in ("REFCOUNT", "FREQ") for key in ("k", "absent")] + [["OBJECT", "IDLETIME", "absent"]]
    equal += [it.split() for it in ("ASKING", "READONLY", "READWRITE", "MEMORY PURGE", "CLIENT CAPA x", "CLUSTER NO", "CLUSTER MYID x")]
    equal += [["CLUSTER", "KEYSLOT", "".join(random.choices("{}{}ab\xff", k=random.randrange(9)))] for _ in range(500)]
    alike = [it.split() for it in ("OBJECT IDLETIME k", "MEMORY DOCTOR", "MEMORY MALLOC-STATS", "CLUSTER MYID", "CLUSTER SLOTS")]
    found = [words for words in equal if sides[0].ask(*words) != sides[1].ask(*words)]
    found += [words for words in alike if outline(sides[0].ask(*words)) != outline(sides[1].ask(*words))]
    return [f"{words}: {[side.ask(*words) for side in sides]}" for words in found]


def compare_positions(ours: Server, theirs: Server) -> list[str]:
    """Cluster clients route by the arity, the positions of the keys, and the flag that says that these can move."""

    def routes(server: Server) -> dict[bytes, object]:
        commands = [it[2] for top in server.ask("COMMAND")[2] for it in [top, *top[2][9][2]]]
        return {it[0][1]: (it[1], it[3:6], (b"+movablekeys", b"", []) in it[2][2]) for it in commands}

    own, other = routes(ours), routes(theirs)
    return [f"COMMAND has {it!r} as {own[it]}, not {other[it]}" for it in own.keys() & other.keys() if own[it] != other[it]]


def compare_muting(sides: list[Server], random: Random) -> list[str]:
    """A confirmation of a subscription is sent in every mode."""
    forms = ["INCR n", "GET n", "LPOP n", "NOTHING", "PING", "UNSUBSCRIBE c", *(f"CLIENT REPLY {it}" for it in ("ON", "OFF", "SKIP", "x"))]
    for _ in range(100):
        commands = ["SET n 0", *random.choices(forms, k=12), "CLIENT REPLY ON", "ECHO end"]
        for side in sides:
            side.output.write("".join(it + "\r\n" for it in commands).encode())
            side.output.flush()
        ours, theirs = (list(iter(side.read, (b"$", b"end", []))) for side in sides)
        if ours != theirs:
            return [f"{commands}\n  InsiDB: {ours}\n  Valkey: {theirs}"]
    return []


def main() -> None:
    options = servers.options(__doc__, calls=0)
    random, (host, _, port) = Random(options.seed), options.address.rpartition(":")
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
        ports = ["--port", str(one.getsockname()[1]), "--cluster-port", str(two.getsockname()[1])]
    with (
        servers.redis_socket(options.valkey, "--cluster-enabled", "yes", "--bind", "127.0.0.1", *ports),
        socket.create_connection((host, int(port))) as own,
        socket.create_connection(("127.0.0.1", int(ports[1]))) as other,
    ):
        sides = [Server.on(own), Server.on(other)]
        sides[0].ask("AUTH", options.password)
        sides[1].ask("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
        while any(side.ask("SET", "k", "v")[0] != b"+OK" for side in sides):
            time.sleep(0.1)
        found = compare_fields(*sides) + compare_replies(sides, random) + compare_positions(*sides) + compare_muting(sides, random)
    sys.exit("\n".join(found) or None)


if __name__ == "__main__":
    main()
