"""An import from Valkey or Redis, and the move of a tenant between two clusters of three while its clients write"""

import contextlib
import json
import os
import subprocess
import threading
import time
from typing import Any

import admin
from local import Cluster
from pipelines import Rival
from processes import ENVIRONMENT, end_with_parent, output, program
from report import Table
from resp import Target

needs = ("insic",)
KEYS, STEP, WRITERS = 1_000_000, 1_000, 4
FILL = "for n = ARGV[1], ARGV[2] do redis.call('SET', string.format('key:%012d', n), string.rep('v', 100)) end return 1"


def estimate(arguments: Any) -> float:
    return sum(arguments.keys or [KEYS]) / 50_000 + 60 * arguments.rounds


def run(context: Any) -> list[Table]:
    rival, counts = Rival.find(context), context.arguments.keys or [KEYS]
    imports = [import_keys(context, rival, count) for count in counts]
    moves = [move(context, counts[0], number) for number in range(context.arguments.rounds)]
    return [Table(f"`insic import` from {rival.name} into one node, values of 100 bytes",
                  [("keys", "keys", 0), ("seconds", "seconds", 1), ("peak MiB of insic", "mib", 1)], imports),
            Table(f"`insic keys move` while {WRITERS} clients write",
                  [("keys", "keys", 0), ("seconds", "seconds", 1), ("writes meanwhile", "writes", 0), ("pause by insic, ms", "pause", 0),
                   ("longest write across the move, ms", "gap", 0)], moves)]


def fill(target: Target, count: int) -> None:
    client = target.connect(target.addresses[0], 0)
    for first in range(0, count, STEP):
        client.ask("EVAL", FILL, "0", str(first), str(first + STEP - 1))


def import_keys(context: Any, rival: Rival, count: int) -> dict[str, Any]:
    with contextlib.ExitStack() as stack:
        source = rival.start(stack, context, f"source{count}")
        fill(source, count)
        cluster = stack.enter_context(new_cluster(context, f"import{count}", 1))
        command = [program("insic"), "--json", "--url", f"http://{cluster.nodes[0].public}", "import", f"redis://{source.addresses[0]}"]
        start = time.perf_counter()
        child = subprocess.Popen(command, stdout=subprocess.PIPE, env=ENVIRONMENT | {"INSIDB_API_KEY": cluster.key},
                                 preexec_fn=end_with_parent)  # noqa: PLW1509 - no other thread runs now
        peak_kib = 0
        while child.poll() is None:
            with contextlib.suppress(OSError, IndexError), open(f"/proc/{child.pid}/status") as status:
                peak_kib = int(status.read().split("VmHWM:")[1].split()[0])
            time.sleep(0.05)
        seconds, printed = time.perf_counter() - start, child.communicate()[0]
        if child.returncode or json.loads(printed)["keys"] != count:
            raise SystemExit(f"the import has failed: {printed!r}")
        return {"keys": count, "seconds": seconds, "mib": peak_kib / 1024}


def new_cluster(context: Any, name: str, nodes: int) -> Cluster:
    (context.scratch / name).mkdir()
    return Cluster(context.scratch / name, nodes)


def move(context: Any, count: int, number: int) -> dict[str, Any]:
    with new_cluster(context, f"from{number}", 3) as source, new_cluster(context, f"to{number}", 3) as target:
        fill(Target([source.leader().resp], [], source.key), count)
        config = context.scratch / f"config{number}"
        (config / "insidb").mkdir(parents=True)
        (config / "insidb/profiles.toml").write_text(profile("default", source) + profile("target", target))
        done, longest = threading.Event(), [(0, 0.0)] * WRITERS

        def write(writer: int) -> None:
            """Writes to the source until it refers to the target, and notes the longest write."""
            node = source.nodes[writer % 3]
            while not done.is_set():
                body, began = {"key": f"key:{int.from_bytes(os.urandom(4)) % count:012}", "value": "w" * 100}, time.perf_counter()
                while (status := admin.request(node.public, "POST", "/vs", source.key, body)[0]) != 200:
                    node = target.nodes[writer % 3] if status == 421 else node
                longest[writer] = (longest[writer][0] + 1, max(longest[writer][1], time.perf_counter() - began))

        writers = [threading.Thread(target=write, args=(writer,), daemon=True) for writer in range(WRITERS)]
        for writer in writers:
            writer.start()
        start = time.perf_counter()
        moved = json.loads(output([program("insic"), "--json", "keys", "move", source.key, "--to", "target"], 3_600,
                                  ENVIRONMENT | {"XDG_CONFIG_HOME": str(config)}))
        seconds = time.perf_counter() - start
        done.set()
        for writer in writers:
            writer.join()
        return {"keys": moved["keys"], "seconds": seconds, "pause": moved["pause_ms"], "writes": sum(writes for writes, _ in longest),
                "gap": 1000 * max(gap for _, gap in longest)}


def profile(name: str, cluster: Cluster) -> str:
    urls = {field: json.dumps([f"http://{getattr(node, listener)}" for node in cluster.nodes])
            for field, listener in (("url", "public"), ("admin_url", "private"))}
    return f'[{name}]\nurl = {urls["url"]}\nadmin_url = {urls["admin_url"]}\nkey = "{cluster.root}"\n'
