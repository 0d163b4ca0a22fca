"""Careless tenants beside a hundred quiet ones, on three nodes and on one shared Valkey"""

import contextlib
import json
import re
import resource
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import admin
from local import Cluster, await_within
from pipelines import SYNC_ALWAYS, Rival
from processes import ENVIRONMENT, Process, output, program
from report import Table
from tenants import MIB, Careless, Quiet, Tenant, encode, loads, sending

NODES, QUIET_TENANTS = 3, 100
ALONE_S_MAX, RIVAL_S_MAX, MEMORY_POLL_S = 30, 120, 0.05
SHARE_RATIO_MAX = 2
MEMORY_BYTES, RIVAL_BYTES_MAX = 512 * MIB, 4_096 * MIB
needs = ()

Row = dict[str, Any]


class InitCluster(Cluster):
    """A cluster with the configuration files that `insid init` writes."""

    def __init__(self, home: Path, *options: str | Path) -> None:
        super().__init__(home, NODES)
        self.environment = ENVIRONMENT
        addresses = [f"--{name}=127.0.0.1:0" for name in ("public", "private", "resp")]
        output([program("insid"), "init", "--data-dir", home, "--nodes", NODES, *addresses, *options], 60)
        for node in self.nodes:
            node.config = home / node.name / "insid.toml"
            self.settings = {name: json.loads(value) for name, value in re.findall(r'(?m)^(\w+) = (\d+|".*")$', node.config.read_text())}
            node.private, node.peer, node.resp = (self.settings[f"{name}_address"] for name in ("private", "peer", "resp"))

    def spawn(self, node: Any) -> None:
        node.process = Process(node.name, [program("insid"), "run", "--config", node.config], node.config.with_suffix(".log"),
                               self.environment | {"INSIDB_METRICS_TENANTS_MAX": str(2 * QUIET_TENANTS)})

    def ask(self, path: str, body: Row | None = None, is_complete: Callable[[Row], bool] = bool) -> Row:
        """Repeats an admin request, because a node under load may answer too late to be included."""
        def attempt() -> Row | None:
            status, text = admin.request(self.nodes[0].private, "POST" if body else "GET", f"/admin/{path}", self.root, body)
            return answer if status == 200 and is_complete(answer := json.loads(text)) else None
        return await_within(60, f"a complete response to {path}", attempt)

    def tenant(self, name: str, node: Any) -> Tenant:
        return Tenant(node.resp, encode("AUTH", self.ask("api/create", {"key_name": name})["key"]))

    def set_limits(self, name: str, limits: Row) -> None:
        body = {"key_uuid": name, "limits": limits}
        await_within(60, "the limits", lambda: admin.request(self.nodes[0].private, "POST", "/admin/limits/set", self.root, body)[0] == 200)

    def terms(self) -> int:
        """The sum of both groups' Raft terms, which each election raises."""
        nodes = self.ask("cluster/status")["nodes"]
        return sum(max((node.get(group) or {}).get("term") or 0 for node in nodes) for group in ("values", "cache"))

    def statistics(self, leader: Any) -> dict[str, Row]:
        """Each node shares its own processors, so the times are the leader's. Sums would count a write once for each replica."""
        answer = self.ask("insight/stats?limit=1000", is_complete=lambda answer: answer["nodes_answered"] == NODES)
        tenants = {tenant["key_name"]: tenant for tenant in answer["tenants"]}
        for name, seconds in admin.metrics(leader.private, self.root).items():
            if found := re.fullmatch(r'insidb_tenant_(processor|waiting)_seconds_total{.*key_name="(.*)"}', name):
                tenants.setdefault(found[2], {})[f"{found[1]}_us"] = seconds * 1e6
        return tenants


class SmallCluster(InitCluster):
    """The same, on nodes whose `memory` is MEMORY_BYTES."""

    def spawn(self, node: Any) -> None:
        self.environment = ENVIRONMENT | {"INSIDB_MEMORY": str(MEMORY_BYTES)}
        super().spawn(node)


class Measurement:
    """Collects the rows of the tables."""

    def __init__(self, context: Any, cap_bytes: int) -> None:
        self.context, self.cap_bytes, self.seconds = context, cap_bytes, context.arguments.isolation_seconds
        self.quiet: list[Row] = []
        self.careless: list[Row] = []
        self.memory: dict[str, Row] = {}

    def is_within_cap(self, process: Process, complain: Callable[[str], None]) -> bool:
        """Records the peak memory of a server, and kills it above the cap."""
        try:
            peak = process.resident_bytes("VmHWM")
        except (OSError, StopIteration):
            complain(f"{process.name} has ended: {process.log.read_text(errors='replace')[-500:]}")
            return False
        self.memory[process.name] = {"what": process.name, "peak MiB": peak / MIB, "cap MiB": self.cap_bytes / MIB}
        if peak > self.cap_bytes:
            process.kill()
            complain(f"{process.name} passed the memory cap, and was killed")
        return peak <= self.cap_bytes

    def phase(self, what: str, tenants: list[Tenant], processes: Any, seconds: int, complain: Callable[[str], None]) -> bool:
        """Measures the quiet tenants, and returns whether all servers survived."""
        print(f"  {what}", flush=True)
        quiet, start = Quiet(), time.monotonic()
        until = min(start + seconds, self.context.deadline.at)
        with quiet.sending(tenants):
            while (is_alive := all(self.is_within_cap(process, complain) for process in processes)) and time.monotonic() < until:
                time.sleep(MEMORY_POLL_S)
            row: Row = {"what": what, "seconds": time.monotonic() - start}
        for command, times in quiet.latencies_ms.items():
            times.sort()
            row |= {f"{command} p{percent} ms": times[len(times) * percent // 100] for percent in (50, 99)}
        self.quiet.append(row | {"done": sum(map(len, quiet.latencies_ms.values())), "errors": len(quiet.errors)})
        for error, count in Counter(quiet.errors).most_common(3):
            complain(f"{what}: quiet tenants got `{error}` {count:,} times")
        return is_alive

    def insidb(self, cluster: InitCluster) -> None:
        leader, fail = cluster.leader(), self.context.fail
        quiet = [cluster.tenant(f"quiet-{n}", cluster.nodes[n % NODES]) for n in range(QUIET_TENANTS)]
        # Shares are comparable only among tenants that compete for the same node.
        careless = [Careless(cluster.tenant(load.name, leader), load) for load in loads()]
        for each in careless:
            each.prepare()
        cluster.await_whole()
        if not self.phase("InsiDB, alone", quiet, cluster.processes(), min(self.seconds, ALONE_S_MAX), fail):
            return
        terms, before = cluster.terms(), cluster.statistics(leader)
        with sending(careless):
            is_alive = self.phase("InsiDB, beside careless tenants", quiet, cluster.processes(), self.seconds, fail)
            self.careless = [each.row() for each in careless]
            if not is_alive:
                return
            self.shares(before, cluster.statistics(leader))
        self.quiet[-1]["elections"] = elections = cluster.terms() - terms
        if elections:
            fail(f"elections raised the Raft terms by {elections}")

    def rival(self, rival: Rival) -> None:
        with contextlib.ExitStack() as stack:
            server = rival.start(stack, self.context, rival.name, *SYNC_ALWAYS, "--databases", str(2 * QUIET_TENANTS))
            tenants = [Tenant(server.addresses[0], encode("SELECT", str(n))) for n in range(2 * QUIET_TENANTS)]
            quiet, careless, note = tenants[:QUIET_TENANTS], list(map(Careless, tenants[QUIET_TENANTS:], loads())), self.context.note
            for each in careless:
                each.prepare()
            self.phase(f"{rival.name}, alone", quiet, server.processes, min(self.seconds, ALONE_S_MAX), note)
            with sending(careless):
                self.phase(f"{rival.name}, beside careless tenants", quiet, server.processes, min(self.seconds, RIVAL_S_MAX), note)

    def shares(self, before: dict[str, Row], after: dict[str, Row]) -> None:
        if not any("processor_us" in tenant for tenant in after.values()):
            self.context.note("NOT MEASURED: this release reports no processor time.")
            return
        for row in self.careless:
            old, new = before.get(row["what"], {}), after.get(row["what"], {})
            row |= {f"{kind} s": (new.get(f"{kind}_us", 0) - old.get(f"{kind}_us", 0)) / 1e6 for kind in ("processor", "waiting")}
            row |= {"MiB held": new.get("memory_bytes", 0) / MIB, "open connections": new.get("connections")}
        times = [row["processor s"] for row in self.careless if row["busy connections"]]
        ratio = max(times) / min(times) if min(times) > 0 else float("inf")
        tell = self.context.note if ratio <= SHARE_RATIO_MAX else self.context.fail
        tell(f"The largest processor time of a busy tenant is {ratio:.2f} times the smallest. The goal is at most {SHARE_RATIO_MAX}.")


def estimate(arguments: Any) -> float:
    seconds = arguments.isolation_seconds
    return 30 + seconds + 2 * min(seconds, ALONE_S_MAX) + min(seconds, RIVAL_S_MAX)


def run(context: Any) -> list[Table]:
    rival = Rival.find(context)
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with SmallCluster(context.scratch / "cluster") as cluster:
        found = Measurement(context, MEMORY_BYTES)
        found.insidb(cluster)
    found.cap_bytes = RIVAL_BYTES_MAX
    found.rival(rival)
    latencies = {f"{command} p{percent} ms": 1 for command in ("GET", "SET", "connect") for percent in (50, 99)}
    costs = {"busy connections": 0, "done": 0, "refused": 0, "processor s": 2, "waiting s": 2, "MiB held": 0, "open connections": 0}
    return [table(f"{QUIET_TENANTS} quiet tenants", {"seconds": 0, "done": 0, "errors": 0, "elections": 0, **latencies}, found.quiet),
            table("Careless tenants on InsiDB", {**costs, "last error": None}, found.careless),
            table("Resident memory", {"peak MiB": 0, "cap MiB": 0}, list(found.memory.values()))]


def table(title: str, decimals: dict[str, int | None], rows: list[Row]) -> Table:
    return Table(title, [(name, name, places) for name, places in {"what": None, **decimals}.items()], rows)
