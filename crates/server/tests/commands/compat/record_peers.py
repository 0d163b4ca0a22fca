"""Makes the nodes exchange the messages that no plain write causes, and labels all messages for `peers.txt`."""

import contextlib
import http.client

from peer_tap import Message
from record_cluster import ROOT, Cluster, Redis, Request, wait_for

# The variants of `Ask` and `Told`, in the order of their encoding.
VARIANTS = {
    "Ask": "Identify Join Change Status Renew Barrier AwaitApplied HashAt TransferCache Shares Handshake Process Time "
    "FeatureLevel PinLevel Program Execute Watched Report Presence WatchedPrefixes AllowedLevel Prefer",
    "Told": "Identity Done NotLeader Refused Status Renewed Unknown Applied InForce Hash Shares Condemned Handshake "
    "Process Time FeatureLevel Program Executed Report Presence",
}
# The second byte of a forwarded write and of its answer. All of these are kept.
FORWARDED = {"Question": 4, "Answer": 3}
# The variants of the opaque contents of these questions. Since feature level 7, times follow `Requests` and `Stats`.
# Since level 8, further parts may follow the times of `Requests`.
CONTENTS = {
    "Ask::Execute": ["ExtendedRequests", "Census", "Invalidate"],
    "Ask::Report": [
        "TimedStats", "Health", "Listeners", "Warnings", "Activity", "Endpoints", "TurnedAway", "OpenPorts", "Archive",
        "Checkup", "Clock",
    ],
}  # fmt: skip
# The labels of those contents, and of the contents of the answers.
OPAQUE = {"Ask::Execute": "Execute", "Told::Executed": "Executed", "Ask::Report": "Report", "Told::Report": "Reported"}
# Longer messages are left out. Reports in JSON are longer than the others.
BYTES_MAX, REPORT_BYTES_MAX = 1024, 4096


def send_all_kinds(cluster: Cluster) -> None:
    tenant = cluster.tenant("messages")
    for database, store in enumerate(["/vs", "/cache"]):
        watcher = http.client.HTTPConnection(cluster.address(1, "public"), timeout=30)
        with contextlib.closing(watcher):
            watcher.request("GET", f"/db/api/v1{store}/watch", headers={"Authorization": tenant})
            assert watcher.getresponse().status == 200
            publish(cluster, tenant, database)
            pop(cluster, tenant, database)
            announce(cluster, tenant, database)
    forward(cluster, tenant)
    cluster.expect(200, Request(tenant, "/stats?minutes=2"))
    cluster.expect(200, Request(ROOT, "/admin/insight/stats?minutes=1&limit=2"))
    ask_for_activity(cluster, tenant)
    cluster.expect(200, Request(ROOT, "/admin/cluster/status"))
    with contextlib.closing(Redis(cluster.address(1, "sentinel"))) as sentinel:
        sentinel.send("SENTINEL get-master-addr-by-name mymaster")
        wait_for(lambda: any(label(it.type, it.body) == "Told::Presence" for it in cluster.tap.messages))


def ask_for_activity(cluster: Cluster, tenant: str) -> None:
    """Each viewer and each task, about a connection to another node."""
    alias = cluster.expect(200, Request(tenant, "/alias/grant", {"read": ["a"], "write": ["b"]}))["alias"]
    cluster.expect(403, Request(alias, "/vs?key=refused"), node=2)
    with contextlib.closing(cluster.connect(tenant, node=2)) as other:
        other.run("CLIENT SETNAME other", "SET busy v")
        for key, path in (tenant, "/activity"), (alias, "/activity"), (ROOT, "/admin/insight/activity"):
            cluster.expect(200, Request(key, f"{path}?limit=1"))
        cluster.redis(tenant, 0, ["SLOWLOG GET 1", "INFO commandstats", "CLIENT LIST", "SLOWLOG RESET"])
        cluster.expect(200, Request(tenant, "/connections/kill", {"ids": [1, 2]}))


def publish(cluster: Cluster, tenant: str, database: int) -> None:
    """Messages alone, in a transaction and in a script, and each count of subscribers."""
    with contextlib.closing(cluster.connect(tenant, node=2)) as subscriber:
        subscriber.send("SUBSCRIBE news", "PSUBSCRIBE n*")
        subscriber.read_until(":2")
        cluster.redis(
            tenant,
            database,
            ["PUBLISH news alone"],
            ["MULTI", "SET published v", "PUBLISH news together", "EXEC"],
            [f"SELECT {1 - database}", """EVAL "return redis.call('PUBLISH', 'news', 'last')" 0"""],
            ["PUBSUB CHANNELS n*", "PUBSUB NUMSUB news other", "PUBSUB NUMPAT"],
        )
        subscriber.read_until("last")


def announce(cluster: Cluster, tenant: str, database: int) -> None:
    """Changes of collections while a client awaits their keyspace notifications, and a write with a receipt."""
    with contextlib.closing(cluster.connect(tenant, node=2)) as subscriber:
        subscriber.send(f"PSUBSCRIBE __keyspace@{database}__:*")
        subscriber.read_until(":1")
        cluster.redis(tenant, database, ["HSET told a 1"], ["MULTI", "HINCRBY told a 1", "XADD told/s * a 1", "EXEC"])
        subscriber.read_until("xadd")
    commands = [["HDEL", "told", "a"], ["GET", "absent"]]
    cluster.expect(200, Request(tenant, f"/redis/{database}/pipeline", commands, {"Idempotency-Key": "told"}))


def pop(cluster: Cluster, tenant: str, database: int) -> None:
    """Each blocking pop waits at a follower, until a client of the other follower adds an element."""
    pops = ["BLPOP {} 0", "BRPOP {} 20", "BLMOVE {} taken LEFT RIGHT 0", "BZPOPMIN {} 0", "BZPOPMAX {} 0"]
    pops += ["BLMPOP 0 1 {} LEFT", "BZMPOP 0 1 {} MIN"]
    for number, command in enumerate(pops):
        name = f"awaited/{database}/{number}"
        with contextlib.closing(cluster.connect(tenant, database)) as waiter:
            waiter.send(command.format(name))
            await_answer(cluster, name.encode())
            push = ["ZADD", name, 1, "job"] if command.startswith("BZ") else ["RPUSH", name, "job"]
            cluster.expect(200, Request(tenant, f"/redis/{database}", push), node=2)
            waiter.read_until("job")


def await_answer(cluster: Cluster, text: bytes) -> None:
    wait_for(lambda: any(message.type == "Told" and text in message.question for message in cluster.tap.messages))


def forward(cluster: Cluster, tenant: str) -> None:
    """The other forms of a request to the executor, and of its response."""
    cluster.redis(
        tenant,
        0,
        ["WATCH published absent"],
        ["MULTI", "CLIENT GETNAME", "APPEND published w", "SELECT 1", "EXEC"],
        ["SELECT 0", "MULTI", "SELECT 1", "APPEND published w", "EXEC"],
        ["HELLO 3", "HSET hash a 1", "HGETALL hash", "HGET absent a"],
        ["""EVAL "return redis.call('APPEND', KEYS[1], ARGV[1])" 1 published x"""],
        ["MULTI", "KEYS *", "FLUSHDB", "EXEC"],
    )
    cluster.expect(200, Request(ROOT, "/redis/1", ["SADD", "of root", "a"]))
    cluster.expect(400, Request(tenant, "/redis/0", ["SADD", "published", "a"]))


def label(type: str, body: bytes) -> str:
    return f"{type}::{VARIANTS[type].split()[body[0]]}" if type in VARIANTS else type


def contents(body: bytes) -> bytes:
    """The bytes of an `Opaque`, which follow the variant and their length, a varint."""
    return body[next(at for at in range(1, len(body)) if body[at] < 0x80) + 1 :]


def lines(messages: list[Message]) -> list[str]:
    """One line for each forwarded write and its answer, and for each other variant and length.

    Opaque contents get lines of their own, whose labels name the variant of the question's contents.
    """
    found: dict[object, str] = {}
    for type, body, question in messages:
        name = label(type, body)
        if len(body) >= (REPORT_BYTES_MAX if name == "Told::Report" else BYTES_MAX):
            continue
        variant = body[1] if type in FORWARDED else None
        is_forwarded = type in FORWARDED and variant == FORWARDED[type]
        if name in OPAQUE:
            inner = f"{OPAQUE[name]}::{CONTENTS[label('Ask', question)][contents(question)[0]]}"
            # The first messages are those of `send_all_kinds`, which differ in more than their length.
            is_early = sum(line.startswith(inner) for line in found.values()) < 60
            found.setdefault((inner, body if is_early else len(body)), f"{inner} {contents(body).hex()}\n")
            found.setdefault(inner + name, f"{name} {body.hex()}\n")
        else:
            found.setdefault(body if is_forwarded else (name, variant, len(body)), f"{name} {body.hex()}\n")
    return sorted(found.values())
