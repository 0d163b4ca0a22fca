"""A single node with `INSIDB_PASSWORD`, a budget and its own history. password.rs knows its keys."""

import contextlib
import json
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from record_cluster import Json, Redis, wait_for

PASSWORD, MEMORY = "a-password-for-the-stored-directory-alone", "512MiB"
# The node had these before. An operator has revoked the first, and the variable has replaced the second while it worked.
REVOKED, REPLACED = "a-revoked-password-of-the-stored-directory", "a-replaced-password-of-the-stored-directory"
# The largest value that the release takes in this budget.
LARGEST_BYTES = 16 << 20
LIBRARY = r"#!lua name=shop\nredis.register_function('greet', function() return redis.call('GET', 'greeting') end)"


@contextlib.contextmanager
def running(insid: Path, data: Path, password: str) -> Iterator[dict[str, str]]:
    """Gives the addresses of a node, and stops it in order."""
    environment = {"INSIDB_PASSWORD": password, "INSIDB_MEMORY": MEMORY, "RUST_LOG": "error"}
    listeners = [f"--{name}=127.0.0.1:0" for name in ("public", "private", "resp")]
    (data / "addresses.json").unlink(missing_ok=True)
    node = subprocess.Popen([insid, "dev", "--data-dir", data, *listeners], env=environment, stdout=subprocess.DEVNULL)
    try:
        wait_for((data / "addresses.json").exists)
        yield json.loads((data / "addresses.json").read_text())
    finally:
        node.terminate()
        assert node.wait(60) == 0


def ask(address: str, key: str, path: str, body: Json | None = None) -> Any:
    encoded = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{address}/db/api/v1{path}", encoded, {"Authorization": key})
    with urllib.request.urlopen(request) as answer:
        return json.load(answer)


def run(insid: Path, data: Path) -> Json:
    """Leaves the directory of a node that has stopped in order. Returns the contents of `password.json`."""

    def admin(path: str, **body: Any) -> Any:
        return ask(addresses["private"], (data / "root.key").read_text().strip(), f"/admin/{path}", body or None)

    with running(insid, data, REVOKED) as addresses:
        admin("api/rotate", key_uuid="default", grace_ms=0)
    with running(insid, data, REPLACED) as addresses:
        ask(addresses["public"], REPLACED, "/limits")
    with running(insid, data, PASSWORD) as addresses, contextlib.closing(Redis(addresses["resp"])) as redis:
        wait_for(lambda: (admin("cluster/status").get("history") or {}).get("windows"))
        redis.run(f"AUTH {PASSWORD}", "SET greeting hello", "HSET hash a 1", f'FUNCTION LOAD "{LIBRARY}"')
        redis.run("SELECT 3", "SET flushed back")
        before_flush = str(admin("history", key_uuid="default")["windows"][-1]["to"]["position"])
        redis.run("FLUSHDB", "SELECT 15", "RPUSH list a b")
        # An inline command cannot be this long.
        redis.run("*3", "$3", "SET", "$7", "largest", f"${LARGEST_BYTES}", "v" * LARGEST_BYTES)
        limits = ask(addresses["public"], PASSWORD, "/limits")
    # These follow the budget and the disk.
    limits["max_limits"] |= dict.fromkeys(["max_value_size", "bytes_on_disk", "bytes_in_memory"], "<number>")
    return {
        "password": PASSWORD,
        "memory": MEMORY,
        "largest_bytes": LARGEST_BYTES,
        "limits": limits,
        "past": {"revoked": REVOKED, "replaced": REPLACED, "before_flush": before_flush, "stopped_unix_s": int(time.time())},
    }
