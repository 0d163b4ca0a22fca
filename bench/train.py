#!/usr/bin/env python3
"""Sends the loads of the benchmarks to an instrumented `insid`, for deploy/optimize.sh. Code that they miss is optimized for size."""

import contextlib
import socket
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import admin
import members
import peers
import pipelines
import resp
from local import Cluster
from pipelines import CACHE, CONNECTIONS, GET, LIMITER, SET, VALUE, VALUE_STORE
from resp import NUMBER, Command, Load, Target

SECONDS = 1.5
XADD = Command(("XADD", f"events:{NUMBER}", "MAXLEN", "~", "100", "*", "field", VALUE), lines=2)
OTHER_LOADS = [Load(VALUE_STORE, (XADD,), keys=100), Load(VALUE_STORE, (Command(("PUBLISH", "news", VALUE)),)),
               Load(CACHE, (Command(("SET", f"page:{NUMBER}", VALUE * 200)),), keys=1_000)]
CLUSTER_LOADS = [Load(database, (command,)) for database in (VALUE_STORE, CACHE) for command in (SET, LIMITER)] + [Load(VALUE_STORE, (GET,))]


def send_http(address: str, key: str, store: str) -> None:
    """Sets and gets keys, on one connection."""
    host, port = address.rsplit(":", 1)
    until, number = time.monotonic() + 2 * SECONDS, 0
    with socket.create_connection((host, int(port)), resp.REPLY_TIMEOUT_S) as connection:
        while time.monotonic() < until:
            number += 1
            body, head = f'{{"key":"web:{number}","value":"{VALUE}"}}', f"HTTP/1.1\r\nHost: {host}\r\nAuthorization: {key}\r\n"
            for request in (f"POST {admin.BASE}/{store} {head}Content-Length: {len(body)}\r\n\r\n{body}",
                            f"GET {admin.BASE}/{store}?key=web:{number} {head}\r\n"):
                connection.sendall(request.encode())
                if not (answer := connection.recv(1 << 16)).startswith(b"HTTP/1.1 200"):
                    raise SystemExit(f"a request was refused: {answer[:300]!r}")


def train_node(scratch: Path) -> None:
    with contextlib.ExitStack() as stack:
        process, addresses = peers.insid_dev(scratch / "insid", needs_resp=True)
        # A process writes its profile only when it ends in order.
        stack.callback(process.stop)
        keys = admin.create_keys(addresses["private"], peers.root_key(scratch / "insid"), CONNECTIONS)
        one, many = Target([addresses["resp"]], [process], keys[0]), Target([addresses["resp"]], [process], tenants=keys)
        members.fill(one)
        for load in [*pipelines.LOADS.values(), *members.loads().values(), *OTHER_LOADS]:
            resp.drive(one, load, CONNECTIONS, SECONDS)
        for command in (SET, LIMITER):
            resp.drive(many, Load(VALUE_STORE, (command,)), CONNECTIONS, SECONDS)
        with ThreadPoolExecutor(16) as pool:
            for store in ("vs", "cache"):
                list(pool.map(send_http, [addresses["public"]] * 16, keys, [store] * 16))


def train_cluster(scratch: Path) -> None:
    with Cluster(scratch, 3) as cluster:
        target = Target([node.resp for node in cluster.nodes], cluster.processes(), cluster.key)
        pipelines.fill(target)
        for load in CLUSTER_LOADS:
            resp.drive(target, load, CONNECTIONS - 1, SECONDS)
        for process in cluster.processes():
            process.stop()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        train_node(Path(directory))
        train_cluster(Path(directory))
