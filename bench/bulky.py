"""A tenant that writes and publishes 16 MiB without pause, beside a hundred quiet ones on three nodes"""

import contextlib
import socket
import threading
from typing import Any

from isolation import (
    ALONE_S_MAX,
    MEMORY_BYTES,
    NODES,
    QUIET_TENANTS,
    Measurement,
    SmallCluster,
    table,
)
from report import Table
from tenants import MIB, Careless, Load, Tenant, encode, sending

needs = ()

VALUE_BYTES, SECONDS_MAX = 16 * MIB, 60


def estimate(arguments: Any) -> float:
    return 30 + 1.5 * min(arguments.isolation_seconds, SECONDS_MAX)


def listen(tenant: Tenant, stop: threading.Event) -> None:
    while not stop.is_set():
        with contextlib.suppress(OSError), tenant.connect() as connection:
            connection.sendall(encode("SUBSCRIBE", "news"))
            while connection.recv(MIB, socket.MSG_WAITALL) and not stop.is_set():
                pass


def run(context: Any) -> list[Table]:
    seconds, value, stop = min(context.arguments.isolation_seconds, SECONDS_MAX), "v" * VALUE_BYTES, threading.Event()
    with SmallCluster(context.scratch / "cluster") as cluster:
        found = Measurement(context, MEMORY_BYTES)
        quiet = [cluster.tenant(f"quiet-{n}", cluster.nodes[n % NODES]) for n in range(QUIET_TENANTS)]
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        at_leader = cluster.tenant("bulky", leader)
        at_follower = Tenant(follower.resp, at_leader.login)
        cluster.await_whole()
        cluster.set_limits("bulky", {"max_value_size": VALUE_BYTES})
        loads = [Careless(at_leader, Load("SET of 16 MiB at the leader", 2, encode("SET", "large", value))),
                 Careless(at_follower, Load("PUBLISH of 16 MiB at a follower", 2, encode("PUBLISH", "news", value)))]
        found.phase("alone", quiet, cluster.processes(), min(seconds // 2, ALONE_S_MAX), context.fail)
        terms = cluster.terms()
        with sending(loads):
            threading.Thread(target=listen, args=(at_follower, stop), daemon=True).start()
            found.phase("beside values of 16 MiB", quiet, cluster.processes(), seconds, context.fail)
            stop.set()
        if elections := cluster.terms() - terms:
            context.fail(f"elections raised the Raft terms by {elections}")
    latencies = {f"{command} p{percent} ms": 1 for command in ("GET", "SET") for percent in (50, 99)}
    return [table(f"{QUIET_TENANTS} quiet tenants", {"seconds": 0, "done": 0, "errors": 0, **latencies}, found.quiet),
            table("The large values", {"done": 0, "refused": 0, "last error": None}, [load.row() for load in loads]),
            table("Resident memory", {"peak MiB": 0, "cap MiB": 0}, list(found.memory.values()))]
