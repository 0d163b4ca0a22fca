"""Half an hour at the quota of a small volume, with overwrites, flushes, undos, backups and a node that stays away. Needs root"""

import contextlib
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import admin
import peers
from capacity import ask
from local import Cluster, await_within
from processes import ENVIRONMENT, output, program
from report import Table
from resp import Failed
from tenants import MIB
from volume import SETTINGS, Tenant, ext4

# The number of nodes, and the MiB of each node's volume.
SHAPES = {"1x256M": (1, 256), "1x1G": (1, 1_024), "3x256M": (3, 256), "3x1G": (3, 1_024)}
OVERWRITE_S, WAIT_MAX_S = 45, 600
needs = ("insic", "mkfs.ext4")


def estimate(arguments: Any) -> float:
    return float((arguments.unattended_seconds + 200) * len(arguments.operations or SHAPES))


class Run:
    """One node with its default history, or three with theirs in a shared directory."""

    def __init__(self, stack: contextlib.ExitStack, home: Path, nodes: int, size_mib: int) -> None:
        home.mkdir()
        stack.callback(shutil.rmtree, home)
        volumes = [stack.enter_context(ext4(home / f"volume{number}", size_mib)) for number in range(nodes)]
        self.home, self.fifth_mib = home, shutil.disk_usage(volumes[0]).free / 5 / MIB
        self.cluster: Cluster | None = None
        if nodes == 1:
            process, addresses = peers.insid_dev(volumes[0] / "data", SETTINGS)
            stack.callback(process.kill)
            self.private, self.resp, self.root = addresses["private"], addresses["resp"], peers.root_key(volumes[0] / "data")
        else:
            history = {"backup_directory": home / "history", "backup_every": "5m", "backup_keep": 1, "history": "2m"}
            self.cluster = Cluster(home, nodes, SETTINGS | history, has_tenant=False)
            for node, volume in zip(self.cluster.nodes, volumes, strict=True):
                node.data = volume / "data"
            stack.enter_context(self.cluster)
            self.private, self.resp, self.root = self.cluster.nodes[0].private, self.cluster.nodes[0].resp, self.cluster.root
        self.tenant, self.rounds = Tenant(self.resp), 0
        self.written_mib = self.stored_mib = self.undo_s = self.return_s = self.freed_s = 0.0

    def insic(self, *words: str | Path) -> None:
        output([program("insic"), *words], WAIT_MAX_S, ENVIRONMENT | {"INSIDB_ADMIN_URL": f"http://{self.private}", "INSIDB_API_KEY": self.root})

    def back_up(self) -> bool:
        """Returns False while the node makes a scheduled backup."""
        try:
            self.insic("backup", self.home / "backup.zst")
        except SystemExit as failure:
            if "one backup at a time" not in str(failure):
                raise
            time.sleep(1)
            return False
        (self.home / "backup.zst").unlink()
        return True

    def has_undo(self) -> bool:
        status, body = admin.request(self.private, "GET", "/admin/cluster/status", self.root)
        return status == 200 and b"no_undo" not in body and b'"windows":[{' in body

    def undo_a_flush(self) -> None:
        await_within(WAIT_MAX_S, "a history", self.has_undo)
        self.tenant.fill(self.fifth_mib - 1)
        ask(self.tenant.client, "FLUSHDB")
        began = time.monotonic()
        self.insic("keys", "undo", "default", "--yes")
        self.undo_s = max(self.undo_s, time.monotonic() - began)
        self.tenant.verify(self.resp)

    def overwrite_during(self, job: Any, *arguments: Any) -> None:
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(job, *arguments)
            while not done.done():
                self.written_mib += self.tenant.overwrite(1)
            done.result()

    def stay_away(self, cluster: Cluster) -> None:
        node = cluster.nodes[1 + self.rounds % 2]
        cluster.kill(node)
        self.written_mib += self.tenant.overwrite(OVERWRITE_S)
        began = time.monotonic()
        cluster.spawn(node)
        self.overwrite_during(cluster.await_whole, WAIT_MAX_S, False)
        self.return_s = max(self.return_s, time.monotonic() - began)
        self.tenant.verify(node.resp)

    def round(self) -> None:
        self.undo_a_flush()
        self.tenant.fill()
        self.stored_mib = min(self.stored_mib or self.tenant.stored_mib(), self.tenant.stored_mib())
        self.written_mib += self.tenant.overwrite(OVERWRITE_S)
        self.overwrite_during(await_within, WAIT_MAX_S, "a backup", self.back_up)
        if self.cluster:
            self.stay_away(self.cluster)
        self.tenant.verify(self.resp)
        self.freed_s = max(self.freed_s, self.tenant.flush(self.private))
        self.rounds += 1


def run(context: Any) -> list[Table]:
    names, rows = context.arguments.operations or list(SHAPES), []
    if not set(names) <= set(SHAPES):
        raise SystemExit(f"the operations of this suite are {', '.join(SHAPES)}")
    for name in dict.fromkeys(names):
        with contextlib.ExitStack() as stack:
            it, began = Run(stack, context.scratch / name, *SHAPES[name]), time.monotonic()
            try:
                while time.monotonic() < began + context.arguments.unattended_seconds:
                    it.round()
            except (Failed, OSError, SystemExit) as error:
                context.fail(f"{name}, round {it.rounds + 1}: `{error}`")
                for log in (*it.home.glob("*.log"), *it.home.glob("*/data.log")):
                    context.picture(f"{name}-{log.name}", log.read_text(errors="replace"))
            rows.append({"name": name, "minutes": (time.monotonic() - began) / 60, "rounds": it.rounds, "stored": it.stored_mib,
                         "written": it.written_mib, "slowest": it.tenant.slowest_s, "undo": it.undo_s, "return": it.return_s or None,
                         "freed": it.freed_s})
    columns = [("nodes and volume", "name", None), ("minutes", "minutes", 0), ("rounds", "rounds", 0), ("least MiB at the quota", "stored", 0),
               ("MiB overwritten", "written", 0), ("slowest write s", "slowest", 1), ("slowest undo s", "undo", 0),
               ("slowest return s", "return", 0), ("slowest flush s", "freed", 0)]
    return [Table("Small volumes without an operator", columns, rows)]
