"""What feature level 8 gave tenants: labels from a file, databases, patience, long values and sharded channels."""

import contextlib
import json
from pathlib import Path

import record_collections
from record_cluster import ROOT, Cluster, Request

# Every field but `uuid`, which the listing has.
FILE = """owner = "platform"

[tenants.application]
name = "An application"
secret_sha256 = "{0[secret_sha256]}"
for = "redis"
bytes_on_disk = "5GiB"
bytes_in_memory = 100_000
rate_per_second = 100_000
cache_when_full = "evict"
connections = 40
patience = "20s"
max_value_size = "512KiB"
databases = 8
cache_databases = [3]

[tenants.application.aliases.worker]
secret_sha256 = "{1[secret_sha256]}"
write = ["jobs/"]

[tenants.viewer]
secret_sha256 = "{2[secret_sha256]}"
expires_at = 2199-12-31T00:00:00Z
read = [""]
"""
PRUNED = '[tenants.viewer.aliases.pruned]\nsecret_sha256 = "{3[secret_sha256]}"\n'


def declare(cluster: Cluster, folder: Path) -> list[dict[str, str]]:
    """Applies and lists the file, on a cluster without tenants. Returns its secrets."""
    secrets = [json.loads(cluster.insic("--json", "keys", "secret")) for _ in range(4)]
    for text in FILE.replace("jobs/", "former/") + PRUNED, FILE:
        (folder / "tenants.toml").write_text(text.format(*secrets))
        cluster.insic("apply", str(folder / "tenants.toml"), "--prune", "--yes")
    (folder / "tenants.listed.toml").write_text(cluster.insic("keys", "list", "--format", "toml"))
    return secrets


def in_database(tenant: str, database: int, script: str) -> Request:
    return Request(tenant, f"/databases/{database}/redis/pipeline", record_collections.parse(script))


def write_patiently(cluster: Cluster, tenant: str) -> None:
    """The tenant has patience, so these commands leave the receipts of a producer."""
    for database in 0, 1, 3, 7:
        cluster.redis(
            tenant,
            database,
            [f"SET name {database}", "SET expiring v EX 86400"],
            ["INCR n", "RPUSH jobs/list a b c", "LPOP jobs/list", "XADD stream 1-1 a 1"],
            ["MULTI", "HSET hash a 1", "INCR n", "SPUBLISH shard message", "EXEC"],
        )
    for database in 1, 3:
        cluster.redis(tenant, database, ["FLUSHDB"])
    cluster.expect(200, Request(tenant, "/databases/7", {"key": "long", "value": "0123456789" * 30_000}))
    cluster.redis(tenant, 7, ["EXPIRE long 86400"], ["RENAME long renamed"])
    with contextlib.closing(cluster.connect(tenant)) as tracking:
        tracking.run("HELLO 3", "CLIENT TRACKING ON NOLOOP", """EVAL "return redis.call('INCR', 'n')" 0""")


def run(cluster: Cluster, secrets: list[dict[str, str]]) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the tenants, and those that go on from the stored state."""
    tenant, adopted = secrets[0]["key"], cluster.tenant("unlabelled", databases=4)
    write_patiently(cluster, tenant)
    cluster.admin("api/label", key_uuid="unlabelled", label="other/adopted", key_name="adopted")
    cluster.redis(adopted, 2, ["SET flushed v"], ["FLUSHALL"], ["SET kept v"])
    cluster.admin("limits/set", key_uuid="adopted", limits={"databases": 3, "cache_databases": [0]})
    cluster.expect(400, Request(ROOT, "/admin/limits/set", {"key_uuid": "adopted", "limits": {"databases": 2}}))

    operator = cluster.admin("operators/create", name="declarer", role="admin")["key"]
    spent = {"key_uuid": "viewer", "name": "back", "secret_sha256": secrets[3]["secret_sha256"]}
    read = "DBSIZE; MGET name n; LRANGE jobs/list 0 -1; HGETALL hash; XLEN stream; GETRANGE renamed 299990 -1"
    requests = [
        *(in_database(tenant, database, read) for database in (0, 1, 7)),
        *(Request(secret["key"], "/rights") for secret in secrets),
        *(Request(operator, "/admin/insight/entity", {"key_uuid": name}) for name in ("An application", "adopted")),
        Request(adopted, "/databases/2/iterate?entries=true"),
        Request(operator, "/admin/alias/declare", spent | {"rights": {"read": [""]}}),
    ]
    return requests, [in_database(tenant, 7, "APPEND renamed x; INCR n; FLUSHDB; DBSIZE"), Request(tenant, "/limits")]
