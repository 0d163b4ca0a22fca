"""Starts a node, and checks openapi.json against it: `run.py INSID [OPTION...]`.

1. The clients that test.sh has generated make their calls.
2. The public listener's operations run with a tenant's API key.
3. The private listener's operations run with the root key. They come later, because they may delete that tenant.
4. Each operation must have succeeded at least once. Otherwise only its errors were compared with the description.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import requests

HERE = Path(__file__).resolve().parent
DESCRIPTION = HERE.parents[3] / "openapi.json"
TIMEOUT_SECONDS = 120
# A single node has no peer to add or remove, and none to lead in its place.
NEVER_SUCCEED = {f"POST /db/api/v1/admin/cluster/{change}" for change in ("add", "remove", "transfer")}
# The restore of so small a tenant ends before it can be cancelled. Both respond with the same type.
NEVER_SUCCEED.add("POST /db/api/v1/admin/history/cancel")


@contextlib.contextmanager
def node(insid, directory, env):
    """Yields the URLs of a new node's listeners, and its root key."""
    data, log = directory / "node", directory / "node.log"
    addresses = ["--public", "127.0.0.1:0", "--private", "127.0.0.1:0"]
    subprocess.run([insid, "init", "--data-dir", data, *addresses], env=env, check=True, stdout=subprocess.DEVNULL)
    config = ["--config", data / "insid.toml"]
    root_key = subprocess.check_output([insid, "root-key", *config], env=env, text=True).strip()
    command = [insid, "run", *config, "--stop-with-stdin", "--log-level", "warn"]
    (archive := directory / "archive").mkdir()
    env = env | {"INSIDB_BACKUP_EVERY": "1d", "INSIDB_BACKUP_HISTORY": "1d", "INSIDB_BACKUP_DIRECTORY": str(archive)}
    with log.open("w") as output, subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stderr=output) as process:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (urls := ready_urls(data)):
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"The node did not become ready:\n{log.read_text()}")
            time.sleep(0.2)
        yield urls, root_key
        if process.poll() is not None:
            sys.exit(f"The node ended during the run:\n{log.read_text()}")


def ready_urls(data):
    with contextlib.suppress(FileNotFoundError, requests.RequestException):
        addresses = json.loads((data / "addresses.json").read_text())
        urls = {listener: f"http://{addresses[listener]}" for listener in ("public", "private")}
        requests.get(f"{urls['private']}/readyz", timeout=TIMEOUT_SECONDS).raise_for_status()
        return urls
    return None


def post(url, key, route, **body):
    for _ in range(TIMEOUT_SECONDS):
        response = requests.post(f"{url}/db/api/v1{route}", json=body, headers={"Authorization": key}, timeout=60)
        if response.status_code != 503:
            break
        time.sleep(1)
    response.raise_for_status()
    return response.json()


def part_of_description(listener, url):
    """One listener's operations. `url` replaces all servers, so that no request goes to a default address."""
    description = json.loads(DESCRIPTION.read_text())
    paths = {}
    for path, operations in description["paths"].items():
        for method, operation in operations.items():
            if ("private" if operation.pop("servers", None) else "public") == listener:
                paths.setdefault(path, {})[method] = operation
    return description | {"servers": [{"url": url}], "paths": paths}


def check(listener, url, directory, env, options):
    """Returns whether the listener agrees with its part of the description."""
    description = part_of_description(listener, url)
    file, succeeded = directory / f"{listener}.json", directory / f"{listener}.succeeded"
    file.write_text(json.dumps(description))
    succeeded.touch()
    command = [Path(sys.executable).with_name("schemathesis"), "--config-file", HERE / "schemathesis.toml"]
    env = env | {"SCHEMATHESIS_HOOKS": "hooks", "PYTHONPATH": str(HERE), "CHECK_SUCCEEDED_FILE": str(succeeded)}
    run = subprocess.run([*command, "run", file, "--url", url, *options], cwd=directory, env=env)
    labels = {f"{method.upper()} {path}" for path, operations in description["paths"].items() for method in operations}
    unproven = sorted(labels - NEVER_SUCCEED - set(succeeded.read_text().splitlines()))
    for label in unproven:
        print(f"{label} never succeeded. Give it a valid request in examples.py", flush=True)
    return run.returncode == 0 and not unproven


def main(insid, *options):
    os.environ["no_proxy"] = "127.0.0.1"
    env = {name: value for name, value in os.environ.items() if not name.startswith("INSIDB_")}
    with tempfile.TemporaryDirectory() as name, socket.socket() as held, node(insid, Path(name), env) as (urls, root):
        # The only peer address that the node is ever told. It refuses connections.
        held.bind(("127.0.0.1", 0))
        env |= {"CHECK_PEER_ADDRESS": f"127.0.0.1:{held.getsockname()[1]}", "PYTHONDONTWRITEBYTECODE": "1"}
        tenant, other = (post(urls["private"], root, "/admin/api/create", key_name=it)["key"] for it in ("a", "b"))
        env |= {"CHECK_ALIAS": post(urls["public"], other, "/alias/set")["alias"]}
        for calls in [sys.executable, "calls.py"], ["node", "calls.js"]:
            subprocess.run([*calls, urls["public"], urls["private"], root], cwd=HERE / "generated", env=env, check=True)
        keys = {"public": tenant, "private": root}
        results = [
            check(listener, urls[listener], Path(name), env | {"CHECK_API_KEY": key}, options)
            for listener, key in keys.items()
        ]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
