"""What the archive costs durable writes, how fast a tenant comes back, and what a lost site loses"""

import json
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import islice, pairwise
from typing import Any

import admin
import pipelines
import resp
from isolation import Row, table
from local import Cluster, await_within
from processes import output, program
from replicated import CONNECTIONS, leader_first
from report import Table
from resp import Failed, Series
from tenants import Quiet, Tenant, encode, exchange

needs = ()

WRITES = {what: load for what, load in pipelines.LOADS.items() if what.startswith("durable") and "set" in what.lower()}
# Each tenant's number of values of VALUE_BYTES.
SIZES, VALUE_BYTES = {"small": 5_000, "medium": 100_000, "large": 895_000}, 2_000
LATER_WRITES, QUIET_TENANTS, LOAD_S = 5_000_000, 20, 12


def estimate(arguments: Any) -> float:
    return 400 + arguments.rounds * 2 * len(WRITES) * (arguments.seconds + 0.3)


def settings(context: Any, name: str) -> Row:
    return {"backup_every": "365d", "backup_history": "1d", "backup_directory": context.scratch / name}


def new_cluster(context: Any, name: str, chosen: Row | None = None) -> Cluster:
    (context.scratch / name).mkdir()
    return Cluster(context.scratch / name, 1, chosen)


def ask(cluster: Cluster, path: str, body: Row | None = None) -> Row:
    status, text = admin.request(cluster.nodes[0].private, "POST" if body else "GET", f"/admin/{path}", cluster.root, body)
    if status != 200:
        raise SystemExit(f"{path} was answered {status}: {text.decode(errors='replace')}")
    return json.loads(text or b"{}")


def create(cluster: Cluster, name: str) -> Tenant:
    key = ask(cluster, "api/create", {"key_name": name})["key"]
    ask(cluster, "limits/set", {"key_uuid": name, "limits": admin.LIMITS})
    return Tenant(cluster.nodes[0].resp, encode("AUTH", key))


def send(tenant: Tenant, commands: Iterable[bytes]) -> None:
    rest = iter(commands)
    with tenant.connect() as connection:
        while pipeline := b"".join(islice(rest, 1_000)):
            exchange(connection, pipeline)


def cost(context: Any) -> Table:
    with new_cluster(context, "with", settings(context, "costs")) as ours, new_cluster(context, "without") as theirs:
        targets = {name: leader_first(cluster, cluster.nodes[0]) for name, cluster in (("with", ours), ("without", theirs))}
        pairs = {what: [Series(f"{what}, {name}", target, load, CONNECTIONS) for name, target in targets.items()]
                 for what, load in WRITES.items()}
        resp.rounds(context, [series for pair in pairs.values() for series in pair])
    columns = [("what", "what", None), ("with history /s", "ours", 0), ("without /s", "theirs", 0), ("ratio", "ratio", 2),
               ("ratio by round", "spread", None), ("CPU us with", "ours_cpu_us", 1), ("CPU us without", "theirs_cpu_us", 1)]
    return Table("Durable writes", columns, [pipelines.compare(what, first, second) for what, (first, second) in pairs.items()])


def repeat(tenant: Tenant, request: Callable[[int], bytes], stop: threading.Event) -> list[float]:
    """Sends numbered requests until it is stopped or its server has ended. Returns when each was acknowledged."""
    times: list[float] = []
    with tenant.connect() as connection:
        while not stop.wait(0.005):
            try:
                exchange(connection, request(len(times)))
            except Failed:
                continue
            except OSError:
                break
            times.append(time.monotonic())
    return times


def restore(cluster: Cluster, name: str, tenant: Tenant, neighbours: list[Tenant]) -> Row:
    quiet, stop, began = Quiet(), threading.Event(), time.monotonic()
    both_stores = b"".join(encode("SELECT", database) + encode("SET", "probe", "1") for database in "01")
    with quiet.sending(neighbours), ThreadPoolExecutor(1) as pool:
        probe = pool.submit(repeat, tenant, lambda _: both_stores, stop)
        try:
            ask(cluster, "history/restore", {"key_uuid": name, "at": "now"})
            while (job := ask(cluster, "history/restores")["restores"][0])["stage"] not in ("done", "failed"):
                time.sleep(0.1)
        finally:
            stop.set()
        seconds, times = time.monotonic() - began, probe.result()
    if job["stage"] == "failed":
        raise SystemExit(f"the restore has failed: {job['failure']}")
    sets = sorted(quiet.latencies_ms["SET"])
    return {"what": f"{job['past']['bytes'] / 1e6:.0f} MB", "seconds": seconds, "quiet errors": len(quiet.errors),
            "longest pause ms": 1_000 * max(later - earlier for earlier, later in pairwise(times)),
            "quiet SET p99 ms": sets[len(sets) * 99 // 100]}


def lose_site(context: Any, cluster: Cluster, tenant: Tenant) -> Row:
    node = cluster.nodes[0]
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(repeat, tenant, lambda number: encode("SET", "count", str(number + 1)), threading.Event())
        time.sleep(LOAD_S)
        cluster.kill(node)
        times = writer.result()
    shutil.rmtree(node.data)
    began = time.monotonic()
    output([program("insid"), "restore", context.scratch / "archive", "--data-dir", node.data], 1_200)
    cluster.spawn(node)
    cluster.await_ready(node, 600)
    seconds = time.monotonic() - began
    with tenant.connect() as connection, connection.makefile("rb") as replies:
        connection.sendall(encode("INCRBY", "count", "0"))
        count = int([replies.readline(), replies.readline()][1][1:])
    return {"what": "the whole cluster", "lost seconds": times[-1] - times[min(count, len(times) - 1)], "seconds to serve": seconds}


def run(context: Any) -> list[Table]:
    costs = cost(context)
    with new_cluster(context, "large") as cluster:
        node, tenants = cluster.nodes[0], {name: create(cluster, name) for name in SIZES}
        neighbours = [create(cluster, f"quiet-{number}") for number in range(QUIET_TENANTS)]
        for name, count in SIZES.items():
            send(tenants[name], (encode("SET", str(number), os.urandom(VALUE_BYTES // 2).hex()) for number in range(count)))
        cluster.kill(node)
        cluster.environment |= {f"INSIDB_{name.upper()}": str(value) for name, value in settings(context, "archive").items()}
        cluster.spawn(node)
        cluster.await_ready(node, 600)
        await_within(600, "the first backup", lambda: ((cluster.status() or {}).get("history") or {}).get("windows"))
        for name, count in (("small", LATER_WRITES // 100), ("large", LATER_WRITES * 99 // 100)):
            send(tenants[name], (encode("SET", f"k{number % (count // 50)}", f"{number:0100}") for number in range(count)))
        restores = [restore(cluster, name, tenants[name], neighbours) for name in ("small", "medium")]
        loss = lose_site(context, cluster, tenants["small"])
    if errors := sum(row["quiet errors"] for row in restores):
        context.fail(f"quiet tenants got {errors} errors")
    return [costs, table(f"Restores in place, from a store of 2 GB with {LATER_WRITES:,} writes since its backup",
                         {"seconds": 1, "longest pause ms": 0, "quiet errors": 0, "quiet SET p99 ms": 0}, restores),
            table("A lost site", {"lost seconds": 1, "seconds to serve": 1}, [loss])]
