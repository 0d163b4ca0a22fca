"""Job libraries and the shapes of real clients, on a disk that takes 1 ms for a request: one node and three, beside Valkey. Needs root"""

import os
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

import admin
import peers
import slow_disk
from hits import Redis
from local import Cluster
from processes import ENVIRONMENT, ROOT, output, program
from report import Table

needs = (*slow_disk.needs, "node", "redis-server")

PROGRAMS = ROOT / "crates/server/tests/redis/clients"
LIBRARIES = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "redis-clients"
NODE: list[str | Path] = ["node", PROGRAMS / "node/pace.mjs"]
LOADS: dict[str, list[str | Path]] = {
    "BullMQ, 50 jobs at a time": [*NODE, "bullmq"],
    "Sidekiq, 25 threads": ["ruby", PROGRAMS / "ruby/pace.rb"],
    "Celery, 4 processes": [LIBRARIES / "python/bin/python", "-B", PROGRAMS / "python/pace.py"],
    "one client that waits for each SET": [*NODE, "single"],
    "pipelines over two databases": [*NODE, "databases"],
    "INCR, then EXPIRE, on busy keys": [*NODE, "counters"],
    "bursts for 50 workers in BRPOP": [*NODE, "bursts"],
    "a script with 1,000 calls": [*NODE, "script"],
}
LATENCY_US = 1_000


def estimate(arguments: Any) -> float:
    return 20 + arguments.rounds * 4 * len(LOADS) * (arguments.seconds + 2)


def client(command: list[str | Path], address: str, password: str) -> str:
    """What a program with a real library prints."""
    settings = {"REDIS_URL": f"redis://:{password}@{address}/0", "NODE_PATH": str(LIBRARIES / "node/node_modules")}
    return output(command, 600, ENVIRONMENT | settings)


def start(scratch: Path, stack: ExitStack) -> dict[str, tuple[str, str]]:
    """The address and the password of each server."""
    servers, disk = {}, stack.enter_context(slow_disk.mounted(scratch, LATENCY_US))
    for name, nodes in {"one": 1, "three": 3}.items():
        (disk / name).mkdir()
        cluster = stack.enter_context(Cluster(disk / name, nodes))
        admin.set_limits(cluster.nodes[0].private, cluster.root, cluster.key, admin.FOR_REDIS)
        servers[name] = cluster.leader().resp, cluster.key
    for sync in ("always", "everysec"):
        settings = "--appendonly", "yes", "--appendfsync", sync, "--requirepass", sync
        [peer] = peers.redis(sync, disk, *settings, server=peers.valkey_or_redis())
        stack.callback(peer.processes[0].kill)
        servers[sync] = peer.address, sync
    return servers


def rate(command: list[str | Path], address: str, password: str) -> float:
    redis = Redis(address)
    redis.ask("AUTH", password)
    redis.ask("FLUSHALL")
    return float(client(command, address, password))


def run(context: Any) -> list[Table]:
    if not LIBRARIES.is_dir() or not program("sidekiq"):
        raise SystemExit(f"the libraries are missing: install Debian's ruby-sidekiq, and run {PROGRAMS}/install.sh {LIBRARIES}")
    context.note(f"The peer is {peers.valkey_or_redis()}. Each request of the disk takes {LATENCY_US} us. Clients use the leader.")
    rows = []
    with ExitStack() as stack:
        servers = start(context.scratch, stack)
        for what, command in LOADS.items():
            rounds = [{name: rate([*command, context.arguments.seconds], *server) for name, server in servers.items()}
                      for _ in range(context.arguments.rounds)]
            rates = {name: median(each[name] for each in rounds) for name in servers}
            rows.append({"what": what, **rates, **{f"{name}_ratio": rates[name] / rates["always"] for name in ("one", "three")}})
    columns = [("what", "what", None), ("one node /s", "one", 0), ("three /s", "three", 0), ("always /s", "always", 0),
               ("everysec /s", "everysec", 0), ("one to always", "one_ratio", 2), ("three to always", "three_ratio", 2)]
    return [Table("Applications on a slow disk", columns, rows)]
