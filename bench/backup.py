"""A backup of ten million keys: how long it takes, how large it is, and what others notice; and its restore"""

import json
import random
import shutil
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

import peers
from expiry import resp_port
from fill import fill_redis, settle
from processes import OutOfTime, output, program
from report import Table

KEYS, VALUE_BYTES = 10_000_000, 100
# What others write meanwhile.
OTHERS_RATE, BEFORE_S = 2_000, 15
TIME_MAX_S = 3_600
needs = ("insic",)


def keys(arguments: Any) -> int:
    return max(arguments.keys or [KEYS])


def estimate(arguments: Any) -> float:
    return 30 + keys(arguments) / 20_000


def run(context: Any) -> list[Table]:
    rows: list[dict[str, Any]] = []
    home = context.scratch
    try:
        with peers.One("insid", home) as node:
            root_key = peers.root_key(home / "insid")
            fill_redis(resp_port(home), keys(context.arguments), VALUE_BYTES, context.deadline, root_key, make_value=hex_digits)
            settle(node, context.deadline)
            before, resident = Others(node).stop_after(BEFORE_S), node.resident_bytes("VmHWM")
            others, began = Others(node), time.monotonic()
            take(node, root_key, home / "backup")
            took_s = time.monotonic() - began
            meanwhile = others.stop()
            rows.append({"what": "backup", "seconds": took_s, "mib": (home / "backup").stat().st_size / (1 << 20),
                         "more": (node.resident_bytes("VmHWM") - resident) / (1 << 20), "before": before, "meanwhile": meanwhile})
        began = time.monotonic()
        output([program("insid"), "restore", home / "backup", "--data-dir", home / "restored"], TIME_MAX_S)
        rows.append({"what": "restore", "seconds": time.monotonic() - began, "mib": size(home / "restored")})
    except OutOfTime:
        context.note("The time was over before all was measured.")
    finally:
        shutil.rmtree(home / "restored", ignore_errors=True)
    columns = [("what", "what", None), ("seconds", "seconds", 1), ("MiB written", "mib", 0), ("more memory at most, MiB", "more", 0),
               ("p99 of sets before, ms", "before", 2), ("meanwhile, ms", "meanwhile", 2)]
    return [Table(f"{keys(context.arguments):,} keys with values of {VALUE_BYTES} bytes", columns, rows)]


def hex_digits() -> bytes:
    """A value that compresses to about half."""
    return random.randbytes(VALUE_BYTES // 2).hex().encode()


def take(node: Any, root_key: str, file: Path) -> None:
    command = [program("insic"), "--admin-url", f"http://{node.private}", "--key", "-", "backup", file]
    subprocess.run([str(word) for word in command], input=root_key, text=True, check=True, capture_output=True, timeout=TIME_MAX_S)


def size(directory: Path) -> float:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file()) / (1 << 20)


class Others:
    """Sets that are due at their time, so many a second, until they are stopped."""

    def __init__(self, node: Any) -> None:
        command = [program("insic"), "--json", "--url", f"http://{node.address}", "--key", "-", "bench", "--op", "set",
                   "--connections", "16", "--rate", str(OTHERS_RATE), "--duration", "1h"]
        self.child = subprocess.Popen([str(word) for word in command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.child.stdin
        self.child.stdin.write(node.api_keys[0])
        self.child.stdin.close()

    def stop(self) -> float:
        """Their p99 in milliseconds."""
        self.child.send_signal(2)
        assert self.child.stdout
        found = json.loads(self.child.stdout.read())
        self.child.wait()
        return float(found["latency_us"]["p99"] / 1e3)

    def stop_after(self, seconds: float) -> float:
        threading.Event().wait(seconds)
        return self.stop()
