#!/usr/bin/env python3
"""Stores a node on which d26d81f has left restores stuck, with its archive. Needs root. README.md describes the files."""

import argparse
import collections
import http.client
import json
import tempfile
import time
from pathlib import Path

from record import HOSTS, change_boot_id, pack
from record_cluster import SECRET, Cluster, Json, wait_for
from record_history import await_archive, await_window, position, restores


def begin_together(cluster: Cluster, names: list[str], at: str) -> None:
    connections = [http.client.HTTPConnection(cluster.address(0, "private"), timeout=30) for _ in names]
    for connection in connections:
        connection.connect()
    for name, connection in zip(names, connections, strict=True):
        body = json.dumps({"key_uuid": name, "at": at}).encode()
        connection.request("POST", "/db/api/v1/admin/history/restore", body, {"Authorization": cluster.root_key})
    assert all(connection.getresponse().status == 200 for connection in connections)


def record(cluster: Cluster, folder: Path) -> None:
    cluster.start()
    await_window(cluster)
    cluster.tenant("bystander")
    keys = {f"shop{number}": cluster.tenant(f"shop{number}") for number in range(8)}
    positions: Json = {}

    def write(moment: str, command: str) -> None:
        for key in keys.values():
            cluster.redis(key, 0, [command])
        positions[moment] = position(cluster, "bystander")

    write("good", "SET state good")
    write("spoiled", "SET state spoiled")
    begin_together(cluster, list(keys), positions["good"])

    def has_settled() -> bool:
        """One restore of each id is done, and the others of that id stick."""
        ids = collections.defaultdict(set)
        for job in restores(cluster):
            ids[job["stage"]].add(job["id"])
        return set(ids) == {"done", "switching"} and ids["switching"] <= ids["done"]

    wait_for(has_settled)
    jobs = {job["key_uuid"]: job for job in restores(cluster)}
    write("later", "SET later acknowledged")
    await_archive(cluster, "bystander")
    assert all(job in restores(cluster) for job in jobs.values()), "a restore has gone on: run this again"
    tenants = []
    for name, key in keys.items():
        job = jobs[cluster.admin("history", key_uuid=name)["key_uuid"]]
        tenants.append({"name": name, "key": key} | {field: job[field] for field in ("key_uuid", "id", "stage")})
    cluster.kill()
    change_boot_id(cluster.home / "data/node0/time")
    (cluster.home / "archive").rename(cluster.home / "data/archive")
    pack(cluster.home / "data", folder / "stuck.tar.gz")
    stuck = {"secret": SECRET, "stopped_unix_s": int(time.time()), "positions": positions, "tenants": tenants}
    (folder / "stuck.json").write_text(json.dumps(stuck, indent=1) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--insid", type=Path, required=True)
    with tempfile.TemporaryDirectory() as home:
        cluster = Cluster(parser.parse_args().insid.resolve(), Path(home, "stored"), HOSTS[:1])
        try:
            record(cluster, Path(__file__).resolve().parent / "d26d81f")
        finally:
            cluster.kill()


if __name__ == "__main__":
    main()
