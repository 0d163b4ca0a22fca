"""A single node with `INSIDB_PASSWORD` and a budget. password.rs knows its keys."""

import contextlib
import json
import subprocess
import urllib.request
from pathlib import Path

from record_cluster import Json, Redis, wait_for

PASSWORD, MEMORY = "a-password-for-the-stored-directory-alone", "512MiB"
# The largest value that the release takes in this budget.
LARGEST_BYTES = 4 << 20


def run(insid: Path, data: Path) -> Json:
    """Leaves the directory of a node that has stopped in order. Returns the contents of `password.json`."""
    environment = {"INSIDB_PASSWORD": PASSWORD, "INSIDB_MEMORY": MEMORY, "RUST_LOG": "error"}
    listeners = [f"--{name}=127.0.0.1:0" for name in ("public", "private", "resp")]
    node = subprocess.Popen([insid, "dev", "--data-dir", data, *listeners], env=environment, stdout=subprocess.DEVNULL)
    try:
        wait_for((data / "addresses.json").exists)
        addresses = json.loads((data / "addresses.json").read_text())
        with contextlib.closing(Redis(addresses["resp"])) as redis:
            redis.run(f"AUTH {PASSWORD}", "SET greeting hello", "HSET hash a 1", "SELECT 15", "RPUSH list a b")
            # An inline command cannot be this long.
            redis.run("*3", "$3", "SET", "$7", "largest", f"${LARGEST_BYTES}", "v" * LARGEST_BYTES)
        url = f"http://{addresses['public']}/db/api/v1/limits"
        with urllib.request.urlopen(urllib.request.Request(url, headers={"Authorization": PASSWORD})) as answer:
            limits = json.load(answer)
    finally:
        node.terminate()
        assert node.wait(60) == 0
    # The budget lowers this limit, and a later release may allow more.
    limits["max_limits"]["max_value_size"] = "<number>"
    return {"password": PASSWORD, "memory": MEMORY, "largest_bytes": LARGEST_BYTES, "limits": limits}
