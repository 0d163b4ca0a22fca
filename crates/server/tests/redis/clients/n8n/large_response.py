#!/usr/bin/env python3
"""Runs n8n in queue mode on database 3 of a tenant `--for redis`. A worker answers a webhook with 8 MB."""

import json
import os
import pwd
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

RESPONSE_BYTES, PATIENCE_SECONDS = 8_000_000, 600
NODES: list[dict[str, Any]] = [
    {"type": "webhook", "typeVersion": 2, "parameters": {"path": "large", "responseMode": "responseNode"}},
    {
        "type": "respondToWebhook",
        "typeVersion": 1.1,
        "parameters": {"respondWith": "text", "responseBody": f"={{{{ 'x'.repeat({RESPONSE_BYTES}) }}}}"},
    },
]
WORKFLOW = {
    "id": "large",
    "name": "large",
    "active": False,
    "settings": {},
    "nodes": [
        node | {"name": node["type"], "type": f"n8n-nodes-base.{node['type']}", "position": [0, 0], "webhookId": "id"}
        for node in NODES
    ],
    "connections": {"webhook": {"main": [[{"node": "respondToWebhook", "type": "main", "index": 0}]]}},
}


def free_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return str(probe.getsockname()[1])


def insist(what: str, attempt: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError, ValueError, subprocess.CalledProcessError):
            return attempt()
        time.sleep(0.5)
    sys.exit(f"timed out waiting for {what}")


def start(stack: ExitStack, *command: str | Path, **options: Any) -> None:
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, **options))
    stack.callback(process.terminate)


def start_insidb(stack: ExitStack, programs: Path, home: Path) -> dict[str, str]:
    ports = [f"--{name}=127.0.0.1:0" for name in ("public", "private", "resp")]
    start(stack, programs / "insid", "dev", "--data-dir", home, "--log-level=warn", *ports, stdout=subprocess.DEVNULL)
    addresses = insist("InsiDB", lambda: json.loads((home / "addresses.json").read_text()))
    access = {"INSIDB_ADMIN_URL": f"http://{addresses['private']}", "INSIDB_API_KEY": (home / "root.key").read_text()}
    create = [str(programs / "insic"), "--json", "keys", "create", "n8n", "--for", "redis"]
    key = json.loads(insist("an API key", lambda: subprocess.check_output(create, env=access)))["key"]
    settings = {"HOST": "127.0.0.1", "PORT": addresses["resp"].rpartition(":")[2], "PASSWORD": key, "DB": "3"}
    return {f"QUEUE_BULL_REDIS_{name}": value for name, value in settings.items()}


def start_postgres(stack: ExitStack, programs: Path, home: Path) -> dict[str, str]:
    # PostgreSQL refuses to run as root.
    user, port = os.getuid() or pwd.getpwnam("nobody").pw_uid, free_port()
    os.chown(home, user, -1)
    subprocess.run([programs / "initdb", "-U", "postgres", home], user=user, cwd=home, check=True, capture_output=True)
    start(stack, programs / "postgres", "-D", home, "-h", "127.0.0.1", "-p", port, "-k", home, user=user, cwd=home)
    insist("PostgreSQL", lambda: subprocess.check_output([programs / "pg_isready", "-h", "127.0.0.1", "-p", port]))
    settings = {"HOST": "127.0.0.1", "PORT": port, "USER": "postgres", "DATABASE": "postgres"}
    return {"DB_TYPE": "postgresdb"} | {f"DB_POSTGRESDB_{name}": value for name, value in settings.items()}


def main() -> None:
    installed, programs = map(Path, sys.argv[1:])
    n8n, port = installed / "node_modules/.bin/n8n", free_port()
    with ExitStack() as stack:
        home, postgres = (Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        env = {"PATH": os.environ["PATH"], "HOME": str(home), "EXECUTIONS_MODE": "queue", "N8N_PORT": port}
        env |= {"N8N_LISTEN_ADDRESS": "127.0.0.1", "N8N_ENCRYPTION_KEY": "only for this test"}
        # The other engine needs a native module.
        env["N8N_EXPRESSION_ENGINE"] = "legacy"
        calls_home = ("DIAGNOSTICS", "VERSION_NOTIFICATIONS", "TEMPLATES", "COMMUNITY_PACKAGES", "LICENSE_AUTO_RENEW")
        env |= {f"N8N_{feature}_ENABLED": "false" for feature in calls_home}
        env |= start_insidb(stack, programs, home / "insidb") | start_postgres(stack, installed / "pg/bin", postgres)
        (home / "workflow.json").write_text(json.dumps([WORKFLOW]))
        subprocess.run([n8n, "import:workflow", f"--input={home}/workflow.json"], env=env, check=True)
        subprocess.run([n8n, "update:workflow", "--id=large", "--active=true"], env=env, check=True)
        start(stack, n8n, "start", env=env)
        start(stack, n8n, "worker", env=env)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def call() -> None:
            # Until it is ready, n8n answers every path with a short text.
            with opener.open(f"http://127.0.0.1:{port}/webhook/large", timeout=PATIENCE_SECONDS) as response:
                if response.read() != b"x" * RESPONSE_BYTES:
                    raise ValueError("another response")

        insist("the whole response", call)
        call()
        print(f"ok: a worker has sent {RESPONSE_BYTES} bytes through InsiDB, twice")


if __name__ == "__main__":
    main()
