"""Restores of each kind, and the moments that later versions must restore from the archive."""

import record_collections
from record_cluster import ROOT, Cluster, Json, Request, wait_for
from record_tenants import in_database

READ = "GET state; HLEN large/hash; ZRANK large/zset member-007; DBSIZE"


def position(cluster: Cluster, tenant: str) -> str:
    return str(cluster.admin("history", key_uuid=tenant)["windows"][-1]["to"]["position"])


def await_window(cluster: Cluster) -> None:
    wait_for(lambda: (cluster.expect(200, Request(ROOT, "/admin/cluster/status")).get("history") or {}).get("windows"))


def restores(cluster: Cluster) -> list[Json]:
    return list(cluster.expect(200, Request(ROOT, "/admin/history/restores"))["restores"])


def restore(cluster: Cluster, body: Json, stage: str = "done") -> Json:
    """Returns the answer that began it, once it has reached the stage."""
    begun: Json = cluster.admin("history/restore", **body)
    if stage == "cancelled":
        cluster.admin("history/cancel", id=begun["id"])
    wait_for(lambda: any((job["id"], job["stage"]) == (begun["id"], stage) for job in restores(cluster)))
    return begun


def await_archive(cluster: Cluster, tenant: str) -> None:
    restore(cluster, {"key_uuid": tenant, "at": "now", "dry_run": True})


def run(cluster: Cluster) -> tuple[list[Request], list[Request], list[Json]]:
    """Returns the requests that show the restored tenants, those that go on, and the moments of `restored`."""
    tenant = cluster.tenant("restored", databases=3)
    moments: list[Json] = []

    def mark(state: str) -> None:
        cluster.redis(tenant, 2, [f"APPEND state {state}"])
        read = in_database(tenant, 2, READ)
        answer = cluster.expect(200, read)
        moments.append({"at": position(cluster, "restored"), "path": read.path, "body": read.body, "answer": answer})

    record_collections.write_large(cluster, tenant, 2, "large")
    mark("good")
    cluster.redis(tenant, 2, ["FLUSHDB"])
    mark("spoiled")
    good = {"key_uuid": "restored", "at": moments[0]["at"]}
    restore(cluster, good | {"at": "now"}, "cancelled")
    cluster.admin("limits/set", key_uuid="restored", limits={"bytes_on_disk": 100})
    restore(cluster, good, "failed")
    cluster.admin("limits/set", key_uuid="restored", limits={"bytes_on_disk": 1 << 20})
    copy = restore(cluster, good | {"as": "its copy"})["new_key"]
    restore(cluster, good)
    mark("-and-restored")
    requests = [in_database(key, 2, READ) for key in (tenant, copy)] + [Request(tenant, "/databases/2?key=state")]
    later = [in_database(key, 2, f"HDEL large/hash member-001; {READ}") for key in (tenant, copy)]
    return requests, later, moments
