#!/usr/bin/env python3
"""Runs every kind of write through a cluster of a release, and stores what later versions are tested against.

Needs root, and a release with feature level 5 or later. Run write.py first: it makes the folder. README.md describes
the files.
"""

import argparse
import http.client
import json
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from peer_tap import Tap

SECRET = "a secret for the stored directories alone"
# Each node has a loopback address of its own, with the tap at port 1. Nobody listens there later, when a test starts
# the nodes elsewhere.
HOSTS = ["127.77.0.1", "127.77.0.2", "127.77.0.3"]
# No checkpoint is due during the run, so a killed node must re-apply its whole log.
SETTINGS = {"checkpoint_interval_ms": 3_600_000, "log_segment_bytes": 1 << 20, "max_value_size": 1 << 14}
DAY_MS = 86_400_000
# Longer than the rest of the run, and shorter than the downtime in replay.rs.
BRIEF_TTL_MS = 60_000
# Stands for the root key. No recorded request uses it, because it differs after a restore.
ROOT = "root"
RECORDED_HEADERS = ["x-insidb-revision", "x-insidb-ttl-ms", "idempotent-replayed"]
# The variants of `Ask` and `Told`, in the order of their encoding.
VARIANTS = {
    "Ask": "Identify Join Change Status Renew Barrier AwaitApplied HashAt TransferCache Shares Handshake Process Time "
    "FeatureLevel PinLevel Program",
    "Told": "Identity Done NotLeader Refused Status Renewed Unknown Applied InForce Hash Shares Condemned Handshake "
    "Process Time FeatureLevel Program",
}
# The second byte of a forwarded write and of its answer. All of these are kept.
FORWARDED = {"Question": 4, "Answer": 3}

Json = dict[str, Any]


@dataclass
class Request:
    """A GET, or with a body a POST."""

    key: str
    path: str
    body: Json | None = None
    headers: dict[str, str] | None = None
    method: str | None = None

    def verb(self) -> str:
        return self.method or ("GET" if self.body is None else "POST")


class Cluster:
    """Three nodes. Requests go to a follower, so that writes and their outcomes pass between the nodes."""

    def __init__(self, insid: Path, home: Path) -> None:
        self.insid, self.home = insid, home
        self.environment = {"INSIDB_INSTANCE_SECRET": SECRET, "RUST_LOG": "error"}
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.addresses: list[dict[str, str]] = []
        self.root_key = ""
        self.tap = Tap()

    def start(self) -> None:
        for number, host in enumerate(HOSTS):
            data, config = self.home / f"data/node{number}", self.home / f"node{number}.toml"
            settings: Json = SETTINGS | {
                "data_dir": str(data),
                **{f"{listener}_address": "127.0.0.1:0" for listener in ("public", "private", "resp")},
                "peer_address": f"{host}:2",
                "peer_advertise": f"{host}:1",
                "join": [f"{other}:1" for other in HOSTS if number > 0],
                "backup_every": "1d",
                "backup_directory": str(self.home / "backups"),
            }
            config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
            self.tap.forward((host, 1), (host, 2))
            run = [str(self.insid), "run", "--config", str(config)]
            self.nodes.append(subprocess.Popen(run, env=self.environment, stdout=subprocess.DEVNULL))
            wait_for((data / "addresses.json").exists)
            self.addresses.append(json.loads((data / "addresses.json").read_text()))
        print_key = [str(self.insid), "root-key", "--config", str(config)]
        self.root_key = subprocess.check_output(print_key, env=self.environment, text=True).strip()
        wait_for(self.is_in_step)

    def is_in_step(self) -> bool:
        """Whether all nodes vote in both groups, and have applied the same entries."""
        answer, body = self.send(Request(ROOT, "/admin/cluster/status"))
        nodes = json.loads(body)["nodes"] if answer.status == 200 else []
        members = [node.get(group) or {} for node in nodes for group in ("values", "cache")]
        voters = [member for member in members if member.get("role") in ("leader", "voter")]
        return len(voters) == 2 * len(HOSTS) and len({node["values"]["applied_index"] for node in nodes}) == 1

    def send(self, request: Request, node: int = 1) -> tuple[http.client.HTTPResponse, bytes]:
        listener = "private" if request.path.startswith("/admin") else "public"
        connection = http.client.HTTPConnection(self.addresses[node][listener], timeout=30)
        headers = {"Authorization": self.root_key if request.key == ROOT else request.key} | (request.headers or {})
        body = None if request.body is None else json.dumps(request.body)
        connection.request(request.verb(), "/db/api/v1" + request.path, body, headers)
        answer = connection.getresponse()
        return answer, answer.read()

    def expect(self, status: int, request: Request, node: int = 1) -> Any:
        answer, body = self.send(request, node)
        assert answer.status == status, f"{request}: {answer.status} {body[:200]!r}"
        return json.loads(body) if body.startswith((b"{", b"[")) else body

    def admin(self, path: str, **body: Any) -> Any:
        return self.expect(200, Request(ROOT, f"/admin/{path}", body))

    def tenant(self, name: str, **limits: Any) -> str:
        key: str = self.admin("api/create", key_name=name)["key"]
        self.admin("limits/set", key_uuid=name, limits={"rate_per_second_data_limit": 100_000} | limits)
        return key

    def redis(self, key: str, database: int, *pipelines: list[str]) -> None:
        """Sends each list of inline commands at once. None may fail."""
        host, port = self.addresses[1]["resp"].split(":")
        with socket.create_connection((host, int(port)), timeout=30) as connection, connection.makefile("rb") as reader:
            for commands in [f"AUTH {key}", f"SELECT {database}"], *pipelines:
                connection.sendall("".join(f"{command}\r\n" for command in [*commands, "ECHO end"]).encode())
                errors = [line for line in iter(reader.readline, b"end\r\n") if line.startswith(b"-")]
                assert not errors, f"{commands}: {errors}"


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)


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


def run(cluster: Cluster) -> list[Request]:
    """Does all writes, and returns the requests that show their effects."""
    tenant = cluster.tenant("main")
    for database, store in enumerate(["/vs", "/cache"]):
        write_over_http(cluster, tenant, store)
        write_over_redis(cluster, tenant, database)
    # The Cache does not survive the restart, and must not count in the usage.
    cluster.redis(tenant, 1, ["FLUSHDB"])
    requests = change_access(cluster, tenant) + fill_quotas(cluster)
    change_leader(cluster)
    requests += write_once(cluster, tenant)
    wait_for(lambda: cluster.expect(200, Request(ROOT, "/admin/cluster/status"))["last_backup"])
    requests += [Request(tenant, f"/vs?key={key}") for key in ("expiring", "touched", "r/renamed")]
    everything = Request(tenant, "/vs/iterate?entries=true&limit=1000")
    return [*requests, everything, Request(tenant, "/limits"), Request(tenant, "/alias/list")]


def exchange(cluster: Cluster, request: Request) -> Json:
    """A request with the release's answer. The text of a refusal, and the remaining time in a body, are left out."""
    answer, body = cluster.send(request)
    is_ok = answer.status == 200

    def mask(fields: Json) -> Json:
        return {name: "<number>" if name == "ttl_ms" else value for name, value in fields.items()}

    return {
        "key": request.key,
        "method": request.verb(),
        "path": request.path,
        "headers": request.headers or {},
        "body": "" if request.body is None else json.dumps(request.body),
        "status": answer.status,
        "answer_headers": {name: value for name in RECORDED_HEADERS if is_ok and (value := answer.getheader(name))},
        "answer": json.loads(body, object_hook=mask) if is_ok and body else None,
    }


def peer_lines(messages: list[tuple[str, bytes]]) -> list[str]:
    """One line for each forwarded write and its answer, and for each other variant and length."""
    lines: dict[object, str] = {}
    for name, body in messages:
        label = f"{name}::{VARIANTS[name].split()[body[0]]}" if name in VARIANTS else name
        is_forwarded = name in FORWARDED and body[1] == FORWARDED[name]
        variant = body[1] if name in FORWARDED else None
        if len(body) < 1024:
            lines.setdefault(body if is_forwarded else (label, variant, len(body)), f"{label} {body.hex()}\n")
    return sorted(lines.values())


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)


def record(cluster: Cluster, folder: Path) -> None:
    cluster.start()
    exchanges = [exchange(cluster, request) for request in run(cluster)]
    brief = cluster.tenant("brief")
    cluster.expect(200, Request(brief, "/vs", {"key": "brief", "value": "v", "ttl_ms": BRIEF_TTL_MS}))
    (folder / "replay.backup.zst").write_bytes(cluster.expect(200, Request(ROOT, "/admin/backup")))
    wait_for(cluster.is_in_step)
    cluster.expect(200, Request(brief, "/vs?key=brief"))
    # Node 0 stops in order, so its checkpoint holds the state as this release computed it.
    for node in cluster.nodes[1:]:
        node.kill()
        node.wait()
    cluster.nodes[0].terminate()
    assert cluster.nodes[0].wait(60) == 0
    with tarfile.open(folder / "replay.tar.gz", "w:gz", compresslevel=9) as archive:
        archive.add(cluster.home / "data", arcname=".", filter=anonymous)
    replay = {"secret": SECRET, "stopped_unix_s": int(time.time()), "brief_key": brief, "exchanges": exchanges}
    (folder / "replay.json").write_text(json.dumps(replay, indent=1) + "\n")
    (folder / "peers.txt").write_text("".join(peer_lines(cluster.tap.messages)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--insid", type=Path, required=True)
    parser.add_argument("--version", required=True, help="the folder's name: a release, or a commit")
    arguments = parser.parse_args()
    folder = Path(__file__).resolve().parent / arguments.version
    if not folder.is_dir():
        parser.error(f"{folder} does not exist: run write.py first")
    with tempfile.TemporaryDirectory() as home:
        cluster = Cluster(arguments.insid.resolve(), Path(home))
        try:
            record(cluster, folder)
        finally:
            for node in cluster.nodes:
                node.kill()
                node.wait()


if __name__ == "__main__":
    main()
