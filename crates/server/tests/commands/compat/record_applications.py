"""What feature level 9 gave applications: fields that expire, strings in pages, stored scripts and larger transactions.

The other recorders cover its tenants' records, the lines of the archive, and the nodes' declarations.
"""

import contextlib
import hashlib

from record_cluster import Cluster, Request, wait_for
from record_collections import pipeline

KEPT, FLUSHED = "return redis.call('GET', 'n')", "return 'flushed'"
# A deadline in 2199, in seconds since the Unix epoch.
FAR = 7_250_000_000


def expire_fields(cluster: Cluster, tenant: str, database: int) -> None:
    """In a hash of one row, and in one whose fields have rows of their own."""
    for name, count in ("small", 6), ("large", 200):
        cluster.redis(
            tenant,
            database,
            [f"HSET {name} " + " ".join(f"{field} v" for field in range(count))],
            [f"HEXPIREAT {name} {FAR} FIELDS 4 0 1 2 3"],
            [f"HPERSIST {name} FIELDS 1 1", f"HSET {name} 2 w", f"HGETDEL {name} FIELDS 1 3"],
            [f"HSETEX {name} EXAT {FAR + 1} FIELDS 1 n 1"],
            [f"HINCRBY {name} n 1", f"HPEXPIRE {name} 50 FIELDS 1 4"],
        )
    usage = cluster.expect(200, Request(tenant, "/limits"))["usage"]
    cluster.redis(tenant, database, ["HSETEX gone PX 100 FIELDS 1 a " + "v" * 100])
    wait_for(lambda: sum(cluster.expect(200, Request(tenant, "/limits"))["usage"].values()) <= sum(usage.values()))


def patch(cluster: Cluster, tenant: str, database: int) -> None:
    commands = ["SETRANGE paged 20000 end", "SETRANGE paged 4094 across", "SETBIT paged 7 1", "APPEND paged ing"]
    commands += ["COPY paged copy", "SETBIT copy 6 1", "RENAME copy renamed", "SETBIT whole 160000 1", "SET whole v"]
    cluster.redis(tenant, database, *([command] for command in commands))


def redirect(cluster: Cluster, tenant: str) -> None:
    """An invalidation for a connection on another node."""
    with contextlib.closing(cluster.connect(tenant, node=2)) as target, contextlib.closing(cluster.connect(tenant)) as redis:
        target.send("CLIENT ID", "SUBSCRIBE __redis__:invalidate")
        target_id = int(target.reader.readline()[1:])
        target.read_until(":1")
        redis.run(f"CLIENT TRACKING ON REDIRECT {target_id}", "GET n")
        redis.run("INCR n")
        target.read_until("n")


def change_record(cluster: Cluster) -> list[Request]:
    """A renamed alias, and the limit `scripts`."""
    tenant = cluster.tenant("scriptless", scripts=False)
    alias = {"key_uuid": "scriptless", "rights": {"read": [""]}}
    cluster.admin("alias/declare", **alias, name="former", secret_sha256="9" * 64)
    [declared] = cluster.expect(200, Request(tenant, "/rights"))["aliases"]
    cluster.admin("alias/declare", **alias, name="renamed", alias_uuid=declared["alias_uuid"])
    return [Request(tenant, "/rights"), Request(tenant, "/limits"), Request(tenant, "/redis/0", ["EVAL", KEPT, 0])]


def run(cluster: Cluster) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the writes, and those that go on from the stored state."""
    tenant = cluster.tenant("patient", patience_ms=20_000, max_value_size=1 << 16, databases=3)
    for database in 0, 1:
        expire_fields(cluster, tenant, database)
        patch(cluster, tenant, database)
    cluster.redis(tenant, 1, ["MULTI", "FLUSHDB", "EXEC"])
    # More keys than a tenant without patience may write, a flush with a receipt, and one commit for two databases.
    many = """EVAL "for i = 1, 10001 do redis.call('SET', i, '') end" 0"""
    cluster.redis(tenant, 2, [many], ["FLUSHDB"], ["RPUSH moved a", "SELECT 0", "APPEND n 1", "SELECT 2", "MOVE moved 0"])
    cluster.redis(tenant, 0, [f'SCRIPT LOAD "{FLUSHED}"'], ["SCRIPT FLUSH"], [f'SCRIPT LOAD "{KEPT}"'])
    redirect(cluster, tenant)

    kept, flushed = (hashlib.sha1(text.encode()).hexdigest() for text in (KEPT, FLUSHED))
    fields = "HLEN small; HLEN large; HGET large n; HPERSIST small FIELDS 4 1 2 3 4; HPERSIST large FIELDS 4 1 2 3 4"
    read = f"DBSIZE; {fields}; GETRANGE paged 4094 4099; GETRANGE paged 20000 -1; BITCOUNT renamed; LLEN moved"
    limits = Request(tenant, "/limits")
    requests = [pipeline(tenant, read), pipeline(tenant, f"SCRIPT EXISTS {kept} {flushed}; EVALSHA {kept} 0"), limits]
    later = f"HPERSIST small FIELDS 2 0 n; HEXPIREAT large {FAR + 86_400} GT FIELDS 2 0 1; HDEL large n; APPEND paged s"
    return requests + change_record(cluster), [pipeline(tenant, f"{later}; {read}"), limits]
