#!/usr/bin/env python3
"""Runs every kind of write through a cluster of a release, and stores what later versions are tested against.

Needs root, age, and a release with feature level 10 or later. Run write.py first: it makes the folder. README.md describes
the files.
"""

import argparse
import contextlib
import json
import tarfile
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

import record_applications
import record_collections
import record_functions
import record_history
import record_moves
import record_password
import record_peers
import record_streams
import record_tenants
from record_cluster import DAY_MS, ROOT, SECRET, Cluster, Json, Request, wait_for

# Each node has a loopback address of its own, with the tap at port 1. Nobody listens there later, when a test starts
# the nodes elsewhere.
HOSTS = ["127.77.0.1", "127.77.0.2", "127.77.0.3"]
# The only node of the cluster that tenants move to and from.
OTHER_HOSTS = ["127.77.0.4"]
# Longer than the rest of the run, and shorter than the downtime in replay.rs.
BRIEF_TTL_MS = 60_000
RECORDED_HEADERS = ["x-insidb-revision", "x-insidb-ttl-ms", "idempotent-replayed", "x-insidb-left-out"]
# Fields whose values change with the time, the settings, or a restore.
MASKED = {"ttl_ms": "<number>", "feature_level": "<number>", "max_value_size": "<number>", "cluster_id": "<text>", "identity": "<text>"}


def write_over_http(cluster: Cluster, tenant: str, store: str) -> None:
    """Every write and condition of the HTTP API, accepted and refused."""

    def write(status: int, path: str, method: str = "POST", **body: Any) -> None:
        cluster.expect(status, Request(tenant, store + path, body, method=method))

    def put(status: int, header: str, value: str) -> None:
        cluster.expect(status, Request(tenant, f"{store}/raw?key=raw", {}, {header: value}, "PUT"))

    for name in "plain", "deleted", "touched", "cleared/1", "cleared/2":
        write(200, "", key=name, value="first")
    write(200, "", key="plain", value="second", if_value="first")
    write(409, "", key="plain", value="refused", if_revision=999)
    write(200, "", key="bytes", value_base64="AP+A")
    write(200, "", key="large", value="0123456789" * 420 if store == "/vs" else "")
    write(200, "/setnx", key="swapped", value="old")
    write(409, "/setnx", key="swapped", value="refused")
    write(200, "/cas", key="swapped", old_value="old", new_value="new")
    write(409, "/cas", key="swapped", old_value="old", new_value="refused")
    write(200, "", "DELETE", key="deleted", if_value="first")
    write(200, "", "DELETE", key="absent")
    write(200, "/clear", prefix="cleared/")
    put(201, "If-None-Match", "*")
    put(204, "If-None-Match", '"1"')
    put(412, "If-Match", '"1", "2"')
    write(200, "", key="expiring", value="first", ttl_ms=DAY_MS)
    write(200, "", key="expiring", value="second", keep_ttl=True)
    write(200, "/touch", key="touched", ttl_ms=2 * DAY_MS)
    write(404, "/touch", key="absent", ttl_ms=DAY_MS)
    write(200, "/setnx", key="persisted", value="v", ttl_ms=DAY_MS)
    write(200, "/touch", key="persisted", ttl_ms=None)
    write(200, "", key="expired", value="v", ttl_ms=1)
    batch = [{"op": "check", "key": "plain", "if_value": "second"}, {"op": "set", "key": "batched", "value": "v"}]
    write(200, "/batch", writes=batch)
    write(409, "/batch", writes=[{"op": "delete", "key": "batched"}, {"op": "setnx", "key": "plain", "value": "v"}])
    if store == "/vs":
        write(200, "/bump", key="counter", value="45")
        write(200, "/bump", key="counter", value="-3", if_value="45")
        write(200, "/bump", key="stops at zero", value="-3", ttl_ms=DAY_MS)
        write(400, "/bump", key="plain", value="1")
    wait_for(lambda: not cluster.expect(200, Request(tenant, f"{store}/iterate?prefix=expired")))


def write_over_redis(cluster: Cluster, tenant: str, database: int) -> None:
    """A pipeline, commands that read before they write, a transaction, and a script that depends on a listing."""
    cluster.redis(
        tenant,
        database,
        ["SET r/a 1", "SET r/a 2 NX", "SET r/b 1 EX 86400", "DECRBY r/sum 7"],
        ["INCRBY r/sum 2", "SET r/text a", "SET r/gone v"],
        ["APPEND r/text b", "RENAME r/b r/renamed", "EXPIRE r/a 86400", "DEL r/gone r/absent", "MSET r/m 1 r/n 2"],
        ["WATCH r/text"],
        ["MULTI", "INCR r/m", "GETDEL r/n", "EXEC"],
        ["""EVAL "return redis.call('SET', 'r/listed', #redis.call('KEYS', 'r/*'))" 0"""],
    )


def write_once(cluster: Cluster, tenant: str) -> list[Request]:
    """Writes with an Idempotency-Key. Returns them, and a different write under one of their keys."""
    batch = [{"op": "set", "key": "once/batched", "value": "v"}, {"op": "bump", "key": "once/counter", "value": "2"}]
    writes: list[tuple[str, str, Json]] = [
        ("POST", "", {"key": "once/set", "value": "v"}),
        ("POST", "/setnx", {"key": "once/expiring", "value": "v", "ttl_ms": DAY_MS}),
        ("POST", "/cas", {"key": "once/set", "old_value": "v", "new_value": "w", "keep_ttl": True}),
        ("POST", "/bump", {"key": "once/counter", "value": "5"}),
        ("POST", "/bump", {"key": "once/counter", "value": "1", "if_value": "5", "ttl_ms": DAY_MS}),
        ("POST", "/touch", {"key": "once/set", "ttl_ms": DAY_MS}),
        ("POST", "/batch", {"writes": batch}),
        ("DELETE", "", {"key": "once/batched"}),
    ]
    requests = [
        Request(tenant, f"/vs{path}", body, {"Idempotency-Key": f"write-{number}"}, method)
        for number, (method, path, body) in enumerate(writes)
    ]
    for request in requests:
        cluster.expect(200, request)
    return [*requests, Request(tenant, "/vs", {"key": "once/other", "value": "v"}, {"Idempotency-Key": "write-0"})]


def leave_receipts(cluster: Cluster) -> list[Request]:
    """Redis commands with an Idempotency-Key. Returns them, and a read that shows that none runs again."""
    tenant = cluster.tenant("receipts")
    listing = """EVAL "return redis.call('INCRBY', 'n', #redis.call('KEYS', '*'))" 0"""
    bodies: list[tuple[str, list[Any]]] = [
        ("", ["INCR", "n"]),
        ("/pipeline", record_collections.parse("RPUSH list a b; GET n; LPOP list; INCR list; INCR n")),
        ("/multi-exec", record_collections.parse("INCR n; XADD stream * a 1; SET expiring v EX 86400")),
        ("", record_collections.parse(listing)[0]),
    ]
    requests = [
        Request(tenant, f"/redis/0{path}", body, {"Idempotency-Key": f"receipt-{number}"})
        for number, (path, body) in enumerate(bodies)
    ]
    for request in requests:
        cluster.expect(200, request)
    other = Request(tenant, "/redis/0", ["DECR", "n"], {"Idempotency-Key": "receipt-0"})
    return [*requests, other, record_collections.pipeline(tenant, "GET n; LRANGE list 0 -1; XLEN stream")]


def limit_connections(cluster: Cluster) -> list[Request]:
    """A limit on connections, alone and with other limits, and one that is removed."""
    tenants = [cluster.tenant("limited", connections=20, cache_when_full="evict"), cluster.tenant("freed", connections=9)]
    for name, connections in ("limited", 21), ("freed", 0):
        cluster.admin("limits/set", key_uuid=name, limits={"connections": connections})
    return [Request(tenant, "/limits") for tenant in tenants]


def flush_lazily(cluster: Cluster) -> list[Request]:
    """A flush whose rows are left to the reaper, and writes to its keys. Returns requests that go on from there."""
    tenant = cluster.tenant("flushed")
    record_collections.write_large(cluster, tenant, 0, "large")
    record_streams.write_group(cluster, tenant, 0, "stream")
    fill = [f"SET {number} v" + " EX 86400" * (number % 2) for number in range(3000)]
    cluster.redis(tenant, 0, fill, ["FLUSHDB", "SET 1 again", "INCR 2", "HSET large/hash new 1", "XADD stream 1-1 a 1"])
    script = "DBSIZE; GET 2998; SET 2999 later NX; TTL 1; HGETALL large/hash; SADD large/set later; XINFO GROUPS stream"
    listing = Request(tenant, "/vs/iterate?entries=true&types=all")
    return [listing, record_collections.pipeline(tenant, script), Request(tenant, "/limits")]


def change_access(cluster: Cluster, tenant: str) -> list[Request]:
    """Aliases, rights, rotation and operators. Returns requests that show what each secret may do."""
    aliases = [cluster.expect(200, Request(tenant, "/alias/set", {}))["alias"] for _ in range(2)]
    cluster.expect(200, Request(tenant, "/alias/delete", {"alias": aliases[1]}))
    granted = cluster.expect(200, Request(tenant, "/alias/grant", {"read": ["r/"], "write": ["once/"]}))["alias"]
    reader, rotated, leaked, deleted = map(cluster.tenant, ["reader", "rotated", "leaked", "deleted"])
    for key in reader, rotated, leaked, deleted:
        cluster.expect(200, Request(key, "/vs", {"key": "plain", "value": "of another tenant"}))
    cluster.admin("rights/set", key_uuid="reader", rights={"read": [""]})
    new_secrets = [
        cluster.admin("api/rotate", key_uuid="rotated", grace_ms=DAY_MS)["key"],
        cluster.admin("api/rotate", key_uuid="leaked", grace_ms=0, delete_aliases=True)["key"],
    ]
    cluster.admin("api/delete", key_uuid="deleted")
    roles = {"ada": "admin", "grace": "observer", "former": "admin"}
    operators = [cluster.admin("operators/create", name=name, role=role)["key"] for name, role in roles.items()]
    cluster.admin("operators/delete", name="former")
    secrets = [*aliases, granted, reader, rotated, leaked, deleted, *new_secrets]
    return [
        *(Request(key, "/vs?key=plain") for key in secrets),
        *(Request(key, "/rights") for key in (tenant, reader)),
        Request(granted, "/vs?key=r/text"),
        *(Request(key, "/vs", {"key": "r/text", "value": "refused"}) for key in (granted, reader)),
        *(Request(key, "/admin/operators/list") for key in operators),
        Request(operators[1], "/admin/api/delete", {"key_uuid": "reader"}),
    ]


def issue_once(cluster: Cluster) -> list[Request]:
    """Secrets that are issued with an Idempotency-Key, a named alias, and changed expiries of API keys."""
    operator = cluster.admin("operators/create", name="issuer", role="admin")["key"]
    named, lapsed, renewed = map(cluster.tenant, ["named", "lapsed", "renewed"])
    for name, expires_at in ("lapsed", "2020"), ("renewed", "2020"), ("renewed", "2199"):
        cluster.admin("api/expiry", key_uuid=name, expires_at=f"{expires_at}-01-01T00:00:00Z")
    grant = {"name": "worker", "read": [""]}
    requests = [
        Request(operator, "/admin/api/create", {"key_name": "once"}, {"Idempotency-Key": "create"}),
        Request(operator, "/admin/api/rotate", {"key_uuid": "once"}, {"Idempotency-Key": "rotate"}),
        Request(named, "/alias/grant", grant, {"Idempotency-Key": "grant"}),
    ]
    for request in requests:
        cluster.expect(200, request)
    cluster.expect(400, Request(named, "/alias/grant", grant))
    return [*requests, *(Request(key, "/rights") for key in (named, lapsed, renewed))]


def delete_in_bulk(cluster: Cluster) -> list[Request]:
    """A flush of the Value Store, and a script that lists and deletes a thousand keys."""
    tenant = cluster.tenant("bulk")
    record_collections.write_large(cluster, tenant, 0, "flushed")
    delete_all = """EVAL "return redis.call('DEL', unpack(redis.call('KEYS', '*')))" 0"""
    fill = [f"SET {number} v" for number in range(1000)]
    cluster.redis(tenant, 0, ["SET flushed/value v"], ["FLUSHDB"], fill, [delete_all], ["SET kept v"])
    return [Request(tenant, "/vs/iterate?entries=true&types=all"), Request(tenant, "/limits")]


def fill_memory(cluster: Cluster) -> None:
    """Writes to a Cache that has reached `cache_bytes_max`, which evict a collection and values."""
    tenant = cluster.tenant("hungry", cache_when_full="evict")
    record_collections.write_large(cluster, tenant, 1, "evicted")
    for number in range(80):
        cluster.expect(200, Request(tenant, "/cache", {"key": f"k{number}", "value": "v" * 16_000}))
    cluster.redis(tenant, 1, ["FLUSHDB"])


def fill_quotas(cluster: Cluster) -> list[Request]:
    """A write over the quota of the Value Store, and a Cache that evicts."""
    tenant = cluster.tenant("small", bytes_on_disk=20, bytes_in_memory=100, cache_when_full="evict")
    cluster.expect(200, Request(tenant, "/vs", {"key": "fits", "value": "v"}))
    cluster.expect(400, Request(tenant, "/vs", {"key": "does not fit", "value": "0123456789"}))
    for number in range(6):
        cluster.expect(200, Request(tenant, "/cache", {"key": f"k{number}", "value": "v" * 25}))
        cluster.send(Request(tenant, "/cache?key=k0"))
    cluster.expect(200, Request(tenant, "/cache/clear", {"prefix": "k"}))
    return [Request(tenant, "/limits"), Request(tenant, "/vs/iterate?entries=true")]


def change_leader(cluster: Cluster) -> None:
    """A refused change of members, and a new term in the log. Node 1 stays a follower."""
    cluster.expect(409, Request(ROOT, "/admin/cluster/remove", {"node": "00000000000000aa"}))
    cluster.admin("cluster/transfer", node=cluster.expect(200, Request(ROOT, "/ping"), node=2)["node"])
    wait_for(cluster.is_in_step)


def run(cluster: Cluster, other: Cluster) -> tuple[list[Request], list[Request]]:
    """Does all writes. Returns the requests that show their effects, and those that go on from the stored state."""
    record_peers.send_all_kinds(cluster)
    tenant = cluster.tenant("main")
    for database, store in enumerate(["/vs", "/cache"]):
        write_over_http(cluster, tenant, store)
        write_over_redis(cluster, tenant, database)
    # The Cache does not survive the restart, and must not count in the usage.
    cluster.redis(tenant, 1, ["FLUSHDB"])
    requests = change_access(cluster, tenant) + issue_once(cluster) + fill_quotas(cluster) + delete_in_bulk(cluster)
    collections, later_collections = record_collections.run(cluster)
    streams, later_streams = record_streams.run(cluster)
    moves, later_moves = record_moves.run(cluster, other)
    fill_memory(cluster)
    change_leader(cluster)
    requests += write_once(cluster, tenant) + leave_receipts(cluster) + limit_connections(cluster)
    wait_for(lambda: cluster.expect(200, Request(ROOT, "/admin/cluster/status"))["last_backup"])
    requests += [Request(tenant, f"/vs?key={key}") for key in ("expiring", "touched", "r/renamed")]
    everything = Request(tenant, "/vs/iterate?entries=true&limit=1000")
    requests += [everything, Request(tenant, "/limits"), Request(tenant, "/alias/list")]
    return requests + collections + streams + moves, later_collections + later_streams + later_moves


def exchange(cluster: Cluster, request: Request) -> Json:
    """A request with the release's answer. The text of a refusal, and the masked fields, are left out."""
    answer, body = cluster.send(request)
    assert answer.status not in (429, 503), f"{request}: {body!r}"
    is_ok = answer.status == 200

    def mask(fields: Json) -> Json:
        return {name: MASKED.get(name, value) for name, value in fields.items()}

    return {
        "key": request.key,
        "method": request.verb(),
        "path": request.path,
        "headers": request.headers or {},
        "body": "" if request.body is None else json.dumps(request.body),
        "status": answer.status,
        "answer_headers": {name: value for name in RECORDED_HEADERS if is_ok and (value := answer.getheader(name))},
        "answer": json.loads(body, object_hook=mask) if is_ok and body else None,
        "needs_cluster_id": request.needs_cluster_id,
    }


def change_boot_id(time_file: Path) -> None:
    """Makes a node's saved time that of another boot (`consensus/src/group_time/file.rs`).

    Until this machine reboots, a node would otherwise measure its downtime by the boot clock, which no test can set.
    """
    boot_id = uuid.UUID(Path("/proc/sys/kernel/random/boot_id").read_text().strip()).int
    start_of_varint = bytes(0x80 | (boot_id >> shift) & 0x7F for shift in range(0, 70, 7))
    body = bytearray(time_file.read_bytes()[4:])
    body[body.index(start_of_varint)] ^= 1
    time_file.write_bytes(crc32c(body).to_bytes(4, "little") + body)


def crc32c(data: bytearray) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)


def pack(directory: Path, file: Path, names: tuple[str, ...] = (".",)) -> None:
    with tarfile.open(file, "w:gz", compresslevel=9) as archive:
        for name in names:
            archive.add(directory / name, arcname=name, filter=anonymous)


def replay_text(replay: Json) -> str:
    """JSON with one line for each exchange."""

    def text(value: Any) -> str:
        if isinstance(value, list):
            return "[\n" + ",\n".join(json.dumps(item, separators=(",", ":")) for item in value) + "\n]"
        return json.dumps(value)

    return "{\n" + ",\n".join(f'"{name}": {text(value)}' for name, value in replay.items()) + "\n}\n"


def record(cluster: Cluster, other: Cluster, folder: Path) -> None:
    cluster.encrypt()
    cluster.start()
    other.start()
    # All writes then follow the first backup, so the archive has each kind in its pieces.
    record_history.await_window(cluster)
    secrets = record_tenants.declare(cluster, folder)
    requests, later = run(cluster, other)
    declared, later_declared = record_tenants.run(cluster, secrets)
    patient, later_patient = record_applications.run(cluster)
    called, later_called = record_functions.run(cluster)
    restored, later_restored, moments = record_history.run(cluster)
    later += later_declared + later_patient + later_called + later_restored
    exchanges = [exchange(cluster, request) for request in requests + declared + patient + called + restored]
    brief = cluster.tenant("brief")
    cluster.expect(200, Request(brief, "/vs", {"key": "brief", "value": "v", "ttl_ms": BRIEF_TTL_MS}))
    # The backup follows at once, so it usually finds the rows of these collections and keys before they are reaped.
    record_collections.write_large(cluster, brief, 0, "unreaped")
    cluster.expect(200, Request(brief, "/vs/clear", {"prefix": "unreaped/"}))
    later += flush_lazily(cluster)
    (folder / "replay.backup.zst").write_bytes(cluster.expect(200, Request(ROOT, "/admin/backup")))
    record_history.await_archive(cluster, "brief")
    wait_for(cluster.is_in_step)
    cluster.expect(200, Request(brief, "/vs?key=brief"))
    # Node 0 stops in order, so its checkpoint holds the state as this release computed it.
    for node in cluster.nodes[1:]:
        node.kill()
        node.wait()
    cluster.nodes[0].terminate()
    assert cluster.nodes[0].wait(60) == 0
    for time_file in cluster.home.glob("data/node*/time"):
        change_boot_id(time_file)
    pack(cluster.home / "data", folder / "replay.tar.gz")
    pack(cluster.home, folder / "archive.tar.gz", ("archive", "backup.key"))
    replay = {"secret": SECRET, "stopped_unix_s": int(time.time()), "brief_key": brief, "exchanges": exchanges}
    replay["moments"] = moments
    cluster.restart()
    replay["later"] = [exchange(cluster, request) for request in later]
    (folder / "replay.json").write_text(replay_text(replay))
    (folder / "peers.txt").write_text("".join(record_peers.lines(cluster.tap.messages)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--insid", type=Path, required=True)
    parser.add_argument("--version", required=True, help="the folder's name: a release, or a commit")
    arguments = parser.parse_args()
    folder = Path(__file__).resolve().parent / arguments.version
    if not folder.is_dir():
        parser.error(f"{folder} does not exist: run write.py first")
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        cluster = Cluster(arguments.insid.resolve(), Path(home, "stored"), HOSTS)
        other = Cluster(arguments.insid.resolve(), Path(home, "other"), OTHER_HOSTS)
        stack.callback(cluster.kill)
        stack.callback(other.kill)
        record(cluster, other, folder)
        stored = record_password.run(cluster.insid, Path(home, "password"))
        pack(Path(home, "password"), folder / "password.tar.gz")
        (folder / "password.json").write_text(json.dumps(stored, indent=1) + "\n")


if __name__ == "__main__":
    main()
