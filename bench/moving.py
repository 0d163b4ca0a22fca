"""An import from Valkey or Redis, idle and under writes, and the move of a tenant between two clusters of three while its clients write"""

import contextlib
import json
import os
import random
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
WRITES_PER_S, QUIET_S, WRITE_TURNS_PER_S = 5_000, 5, 100
FILL = "for n = ARGV[1], ARGV[2] do redis.call('SET', string.format('key:%012d', n), string.rep('v', 100)) end return 1"


def estimate(arguments: Any) -> float:
    return sum(arguments.keys or [KEYS]) / 10_000 + 60 * arguments.rounds


def run(context: Any) -> list[Table]:
    rival, counts = Rival.find(context), context.arguments.keys or [KEYS]
    imports = [import_keys(context, rival, count) for count in counts]
    follows = [follow(context, rival, count) for count in counts]
    moves = [move(context, counts[0], number) for number in range(context.arguments.rounds)]
    return [Table(f"`insic import` from {rival.name} into one node, values of 100 bytes",
                  [("keys", "keys", 0), ("seconds", "seconds", 1), ("peak MiB of insic", "mib", 1)], imports),
            Table(f"`insic import --follow --until-quiet {QUIET_S}s`, while the source takes {WRITES_PER_S:,} writes a second",
                  [("keys", "keys", 0), ("seconds until it follows", "seconds", 1), ("writes a second", "rate", 0),
                   ("seconds from the last write to exit code 0", "stop", 1), ("peak MiB of insic", "mib", 1)], follows),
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


def follow(context: Any, rival: Rival, count: int) -> dict[str, Any]:
    with contextlib.ExitStack() as stack:
        source = rival.start(stack, context, f"busy{count}")
        fill(source, count)
        cluster = stack.enter_context(new_cluster(context, f"follow{count}", 1))
        command = [program("insic"), "--url", f"http://{cluster.nodes[0].public}", "import", f"redis://{source.addresses[0]}",
                   "--follow", "--until-quiet", f"{QUIET_S}s"]
        child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                                 env=ENVIRONMENT | {"INSIDB_API_KEY": cluster.key},
                                 preexec_fn=end_with_parent)  # noqa: PLW1509 - no other thread runs now
        start = time.perf_counter()
        follows_at: list[float] = []
        reader = threading.Thread(target=lambda: follows_at.extend(
            time.perf_counter() for line in child.stderr or () if "following the changes" in line))
        reader.start()
        client, turns, keys = source.connect(source.addresses[0], 0), 0, []
        while child.poll() is None and not (follows_at and time.perf_counter() > follows_at[0] + QUIET_S):
            keys = [f"key:{random.randrange(count):012}" for _ in range(WRITES_PER_S // WRITE_TURNS_PER_S)]
            turns += 1
            client.ask("MSET", *(word for key in keys for word in (key, f"{turns:0100}")))
            last_write = time.perf_counter()
            time.sleep(max(0, start + turns / WRITE_TURNS_PER_S - last_write))
        with open(f"/proc/{child.pid}/status") as status:
            peak_kib = int(status.read().split("VmHWM:")[1].split()[0])
        code, stop = child.wait(), time.perf_counter() - last_write
        reader.join()
        ours = Target([cluster.nodes[0].resp], [], cluster.key).connect(cluster.nodes[0].resp, 0)
        if code or any(ours.ask(*words) != client.ask(*words) for words in [("DBSIZE",), *(("GET", key) for key in keys)]):
            raise SystemExit(f"the import has ended with {code}, or its sides differ")
        return {"keys": count, "seconds": follows_at[0] - start, "rate": turns * len(keys) / (last_write - start), "stop": stop,
                "mib": peak_kib / 1024}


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
