"""How many writes of a slow disk a durable command waits for, on one node and on three. Needs root"""

import asyncio
import random
import time
from collections.abc import Callable
from statistics import mean, median
from typing import Any

import slow_disk
from capacity import PASSWORD
from local import Cluster
from report import Table
from tenants import encode
from volume import SETTINGS

LATENCY_US, CLIENTS, PAUSE_S_MAX = 2_000, 16, 0.001
# A new node first prepares the next segment of its log.
SETTLE_S = 10
LOADS: dict[str, Callable[[int], bytes]] = {
    "SET": lambda number: encode("SET", f"string:{number % 1_000}", "v" * 100),
    "HSET": lambda number: encode("HSET", f"hash:{number % 1_000}", "field", f"{number:100}"),
}
needs = slow_disk.needs


def estimate(arguments: Any) -> float:
    return 2 * (SETTLE_S + 10 + len(LOADS) * arguments.rounds * 2 * arguments.seconds)


async def client(address: str, command: Callable[[int], bytes], until: float) -> list[float]:
    """The latencies of one client, which pauses between its commands so that the clients do not fall into step."""
    host, port = address.rsplit(":", 1)
    reader, writer = await asyncio.open_connection(host, int(port))
    latencies, request = [], encode("AUTH", PASSWORD)
    while (began := time.monotonic()) < until:
        writer.write(request)
        if not (reply := await reader.readline()).startswith((b"+", b":")):
            raise SystemExit(f"a write was answered {reply!r}")
        latencies.append(time.monotonic() - began)
        request = command(random.getrandbits(32))
        await asyncio.sleep(random.uniform(0, PAUSE_S_MAX))
    writer.close()
    return latencies[1:]


async def latency_ms(address: str, command: Callable[[int], bytes], clients: int, seconds: float) -> float:
    until = time.monotonic() + seconds
    latencies = await asyncio.gather(*(client(address, command, until) for _ in range(clients)))
    return 1_000 * mean(latency for of_client in latencies for latency in of_client)


def run(context: Any) -> list[Table]:
    context.note(f"Each request of the disk takes {LATENCY_US} us. Clients use the leader.")
    rows = []
    with slow_disk.mounted(context.scratch, LATENCY_US) as disk:
        for nodes in (1, 3):
            (disk / str(nodes)).mkdir()
            with Cluster(disk / str(nodes), nodes, SETTINGS, has_tenant=False) as cluster:
                time.sleep(SETTLE_S)
                for what, command in LOADS.items():
                    rounds = [[asyncio.run(latency_ms(cluster.leader().resp, command, clients, context.arguments.seconds))
                               for clients in (1, CLIENTS)] for _ in range(context.arguments.rounds)]
                    alone, among = (median(each) for each in zip(*rounds, strict=True))
                    rows.append({"nodes": nodes, "what": what, "alone": alone, "among": among, "multiple": among / alone})
    columns = [("nodes", "nodes", 0), ("command", "what", None), ("alone ms", "alone", 2), (f"among {CLIENTS} clients ms", "among", 2),
               ("multiple", "multiple", 2)]
    return [Table("The mean latency of a durable write on a slow disk", columns, rows)]
