"""The cluster that record.py writes to, and its clients."""

import contextlib
import http.client
import json
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from peer_tap import Tap

SECRET = "a secret for the stored directories alone"
# No checkpoint is due during the run, so a killed node must re-apply its whole log.
SETTINGS = {
    "checkpoint_interval_ms": 3_600_000,
    "log_segment_bytes": 1 << 20,
    "max_value_size": 1 << 14,
    "cache_bytes_max": 1 << 20,
    "slow_request_ms": 1,
}
DAY_MS = 86_400_000
# Stands for the root key. No recorded request uses it, because it differs after a restore.
ROOT = "root"

Json = dict[str, Any]


@dataclass
class Request:
    """A GET, or with a body a POST."""

    key: str
    path: str
    body: Json | list[Any] | None = None
    headers: dict[str, str] | None = None
    method: str | None = None
    needs_cluster_id: bool = False

    def verb(self) -> str:
        return self.method or ("GET" if self.body is None else "POST")


class Cluster:
    """One node for each host. Requests go to a follower, so that writes and their outcomes pass between the nodes."""

    def __init__(self, insid: Path, home: Path, hosts: list[str]) -> None:
        self.insid, self.home, self.hosts = insid, home, hosts
        home.mkdir()
        self.environment = {"INSIDB_INSTANCE_SECRET": SECRET, "RUST_LOG": "error"}
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.addresses: list[dict[str, str]] = []
        self.root_key = ""
        self.encryption: Json = {}
        self.tap = Tap()
        for host in hosts:
            self.tap.forward((host, 1), (host, 2))

    def encrypt(self) -> None:
        """Makes the identity `backup.key`, for a cluster that has not started."""
        identity = str(self.home / "backup.key")
        subprocess.run(["age-keygen", "-o", identity], check=True, capture_output=True)
        recipient = subprocess.check_output(["age-keygen", "-y", identity], text=True).strip()
        self.encryption = {"backup_identity_file": identity, "backup_recipients": [recipient]}

    def start(self) -> None:
        """Founds the cluster at node 0, and lets the others join one after another."""
        for number, host in enumerate(self.hosts):
            settings: Json = SETTINGS | {
                "data_dir": str(self.home / f"data/node{number}"),
                **{f"{listener}_address": "127.0.0.1:0" for listener in ("public", "private", "sentinel")},
                # A relay's URL is stored, so it must be one at which nobody listens later.
                "resp_address": f"{host}:3",
                "peer_address": f"{host}:2",
                "peer_advertise": f"{host}:1",
                "join": [f"{other}:1" for other in self.hosts if number > 0],
                "backup_every": "1d",
                "backup_directory": str(self.home / "archive"),
                "backup_history": "1d",
                **self.encryption,
            }
            config = self.home / f"node{number}.toml"
            config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
            self.spawn(number)
            self.addresses.append(self.await_addresses(number))
        print_key = [str(self.insid), "root-key", "--config", str(config)]
        self.root_key = subprocess.check_output(print_key, env=self.environment, text=True).strip()
        wait_for(self.is_in_step)

    def restart(self) -> None:
        """Starts all nodes at once, since none is ready without a majority."""
        for number in range(len(self.hosts)):
            self.spawn(number)
        self.addresses = [self.await_addresses(number) for number in range(len(self.hosts))]
        wait_for(self.is_in_step)

    def spawn(self, number: int) -> None:
        (self.home / f"data/node{number}/addresses.json").unlink(missing_ok=True)
        run = [str(self.insid), "run", "--config", str(self.home / f"node{number}.toml")]
        self.nodes.append(subprocess.Popen(run, env=self.environment, stdout=subprocess.DEVNULL))

    def await_addresses(self, number: int) -> dict[str, str]:
        file = self.home / f"data/node{number}/addresses.json"
        wait_for(file.exists)
        addresses: dict[str, str] = json.loads(file.read_text())
        return addresses

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()
            node.wait()

    def is_in_step(self) -> bool:
        """Whether all nodes vote in both groups, and have applied the same entries."""
        answer, body = self.send(Request(ROOT, "/admin/cluster/status"))
        nodes = json.loads(body)["nodes"] if answer.status == 200 else []
        members = [node.get(group) or {} for node in nodes for group in ("values", "cache")]
        voters = [member for member in members if member.get("role") in ("leader", "voter")]
        has_all_voters = len(voters) == 2 * len(self.hosts)
        return has_all_voters and len({node["values"]["applied_index"] for node in nodes}) == 1

    def address(self, node: int, listener: str) -> str:
        """A cluster of one node answers for every number."""
        return self.addresses[node % len(self.hosts)][listener]

    def send(self, request: Request, node: int = 1) -> tuple[http.client.HTTPResponse, bytes]:
        listener = "private" if request.path.startswith("/admin") else "public"
        connection = http.client.HTTPConnection(self.address(node, listener), timeout=30)
        headers = {"Authorization": self.root_key if request.key == ROOT else request.key} | (request.headers or {})
        body = None if request.body is None else json.dumps(request.body)
        connection.request(request.verb(), "/db/api/v1" + request.path, body, headers)
        answer = connection.getresponse()
        return answer, answer.read()

    def expect(self, status: int, request: Request, node: int = 1) -> Any:
        answer, body = self.send(request, node)
        assert answer.status == status, f"{request}: {answer.status} {body[:200]!r}"
        return json.loads(body) if body.startswith((b"{", b"[")) else body

    def admin(self, path: str, **body: Any) -> Any:
        return self.expect(200, Request(ROOT, f"/admin/{path}", body))

    def insic(self, *arguments: str) -> str:
        """Runs the `insic` that is beside `insid`."""
        environment = {"INSIDB_ADMIN_URL": f"http://{self.address(1, 'private')}", "INSIDB_API_KEY": self.root_key}
        return subprocess.check_output([self.insid.with_name("insic"), *arguments], env=environment, text=True)

    def tenant(self, name: str, **limits: Any) -> str:
        key: str = self.admin("api/create", key_name=name)["key"]
        self.admin("limits/set", key_uuid=name, limits={"rate_per_second_data_limit": 100_000} | limits)
        return key

    def connect(self, key: str, database: int = 0, node: int = 1) -> "Redis":
        redis = Redis(self.address(node, "resp"))
        redis.run(f"AUTH {key}", f"SELECT {database}")
        return redis

    def redis(self, key: str, database: int, *pipelines: list[str]) -> None:
        """Sends each list of inline commands at once. None may fail."""
        with contextlib.closing(self.connect(key, database)) as redis:
            for commands in pipelines:
                redis.run(*commands)


class Redis:
    """A connection that sends inline commands."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=30)
        self.reader = self.socket.makefile("rb")

    def send(self, *commands: str) -> None:
        self.socket.sendall("".join(f"{command}\r\n" for command in commands).encode())

    def read_until(self, last: str) -> None:
        """Reads up to a line with this text. No line may be an error."""
        while (line := self.reader.readline()) != f"{last}\r\n".encode():
            assert line and not line.startswith(b"-"), f"{line!r} before {last}"

    def run(self, *commands: str) -> None:
        self.send(*commands, "ECHO end")
        self.read_until("end")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
