"""Three nodes that are far apart: the latency at the preferred leader, and at another node"""

import asyncio
import contextlib
from statistics import median
from typing import Any

import admin
from heavy import connect, time_ms
from local import Cluster, await_within
from processes import free_port
from report import Table

ROUND_TRIPS_MS, SAMPLES = (2, 30, 80), 25
COMMANDS = (("SET", "key", "value"), ("GET", "key"))
needs = ()


class Network:
    """A proxy in front of each peer port, which delays both directions."""

    round_trip_ms = 0

    async def copy(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        def deliver(data: bytes) -> None:
            if not target.is_closing():
                target.write(data)

        later = asyncio.get_running_loop().call_later
        with contextlib.suppress(OSError):
            while data := await source.read(1 << 20):
                later(self.round_trip_ms / 2000, deliver, data)
        later(self.round_trip_ms / 2000, target.close)

    async def serve(self, node: Any) -> asyncio.Server:
        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                far_reader, far_writer = await asyncio.open_connection(*node.behind_proxy.split(":"))
                await asyncio.gather(self.copy(reader, far_writer), self.copy(far_reader, writer))
            except (OSError, asyncio.CancelledError):
                writer.close()

        node.behind_proxy = f"127.0.0.1:{free_port()}"
        return await asyncio.start_server(relay, *node.peer.split(":"))


def estimate(_arguments: Any) -> float:
    return 30 + 4 * SAMPLES * sum(ROUND_TRIPS_MS) / 1000


def measure(context: Any, cluster: Cluster, network: Network) -> list[dict[str, float]]:
    other, _, preferred = cluster.nodes
    cluster.environment["INSIDB_PREFERRED_LEADER"] = preferred.peer
    rows = []
    with cluster:
        admin.set_limits(other.private, cluster.root, cluster.key, admin.FOR_REDIS)
        await_within(120, "the preferred leader", lambda: cluster.leader() is cluster.leader("cache") is preferred)
        clients = {"at the leader": connect(preferred.resp, cluster.key), "elsewhere": connect(other.resp, cluster.key)}
        for network.round_trip_ms in ROUND_TRIPS_MS:
            times = {f"{command[0]} {place}": median(time_ms(client, *command) for _ in range(SAMPLES))
                     for place, client in clients.items() for command in COMMANDS}
            rows.append({"round trip": network.round_trip_ms, **times})
            if cluster.leader() is not preferred:
                context.fail(f"the leader has changed at {network.round_trip_ms} ms")
    return rows


def run(context: Any) -> list[Table]:
    async def behind_proxies() -> list[dict[str, float]]:
        cluster, network = Cluster(context.scratch, 3), Network()
        async with contextlib.AsyncExitStack() as stack:
            for node in cluster.nodes:
                await stack.enter_async_context(await network.serve(node))
            return await asyncio.to_thread(measure, context, cluster, network)

    rows = asyncio.run(behind_proxies())
    return [Table("The median latency of one client, in ms", [(name, name, 1) for name in rows[0]], rows)]
