"""Three nodes on loopback, each of which serves Redis clients and answers as a Sentinel."""

import re
import signal
import socket
import subprocess
import tomllib
from abc import ABC, abstractmethod
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from kill_queues import wait_for

NAME = "mymaster"


def free_port(reserved: ExitStack) -> int:
    """A port that Linux gives to no other program that asks for a free one, until `reserved` is closed."""
    holder = reserved.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])


def call(port: int, password: str | None, *command: str) -> Any:
    """The unparsed reply to a command, or None after an error."""
    client = redis.Redis("127.0.0.1", port, password=password, protocol=2, retry=Retry(NoBackoff(), 0))
    with client, suppress(redis.RedisError):
        client.response_callbacks.clear()
        return client.execute_command(*command)  # type: ignore[no-untyped-call]
    return None


@dataclass(eq=False)
class Node:
    """The processes of one machine, which fail together."""

    commands: list[list[str | Path]]
    log: Path
    settings: dict[str, Any] = field(default_factory=dict)
    resp: int = 0
    sentinel: int = 0
    public: int = 0
    private: int = 0
    peer: int = 0
    group: int | None = None
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def start(self) -> None:
        with self.log.open("a") as log:
            self.processes = [subprocess.Popen(it, stdout=log, stderr=log, group=self.group) for it in self.commands]

    def send(self, number: signal.Signals) -> None:
        for process in self.processes:
            process.send_signal(number)

    def end(self, number: signal.Signals = signal.SIGKILL) -> None:
        self.send(number)
        wait_for(f"the end of {self.log.stem}", lambda: all(process.poll() is not None for process in self.processes))


def initialize(insid: Path, directory: Path, arguments: list[str], drain_ms: int = 0) -> tuple[list[Node], str]:
    """Configures three nodes with `insid init`. Returns them, not yet started, and their root key."""
    ports = [f"--{listener}=127.0.0.1:0" for listener in ("public", "private", "resp")]
    subprocess.check_output([insid, "init", "--nodes=3", "--data-dir", directory, *ports, *arguments])
    files, nodes = sorted(directory.glob("node*/insid.toml")), []
    for file in files:
        text = re.sub(r"(?m)^(drain_ms|new_key_cache_databases) =.*", "", file.read_text())
        file.write_text(f"drain_ms = {drain_ms}\nnew_key_cache_databases = [1]\n{text}")
        node = Node([[insid, "run", "--config", file]], file.parent.with_suffix(".log"), tomllib.loads(text))
        for name in ("resp", "sentinel", "public", "private", "peer"):
            setattr(node, name, int(node.settings[f"{name}_address"].partition(":")[2] or 0))
        nodes.append(node)
    return nodes, subprocess.check_output([insid, "root-key", "--config", files[0]], text=True).strip()


class Cluster(ABC):
    nodes: list[Node]
    password: str

    @abstractmethod
    def is_ready(self, node: Node) -> bool:
        """Whether the node could do its part in a failover."""

    def start(self, stack: ExitStack) -> None:
        for node in self.nodes:
            stack.callback(node.end)
            node.start()

    def master(self) -> Node:
        """Waits until all nodes are ready and name the same master."""
        masters: list[Node] = []

        def is_settled() -> bool:
            told = [call(node.sentinel, None, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) for node in self.nodes]
            masters[:] = [node for node in self.nodes if told == [[b"127.0.0.1", b"%d" % node.resp]] * 3]
            return bool(masters) and all(map(self.is_ready, self.nodes))

        wait_for("three ready nodes with one master", is_settled)
        return masters[0]


class InsiDB(Cluster):
    def __init__(self, insid: Path, directory: Path, drain_ms: int) -> None:
        self.nodes, self.password = initialize(insid, directory, ["--sentinel=127.0.0.1:0"], drain_ms)

    def is_ready(self, node: Node) -> bool:
        with suppress(OSError), urlopen(f"http://127.0.0.1:{node.public}/readyz", timeout=5):
            return True
        return False


class Valkey(Cluster):
    """A primary and two replicas that sync every write to disk, each with a Sentinel beside it."""

    # A Sentinel pings once a second, so a shorter time would leave no allowance for a late reply.
    DOWN_AFTER_MS, FAILOVER_TIMEOUT_MS = 1000, 3000

    def __init__(self, stack: ExitStack, program: str, directory: Path) -> None:
        self.nodes, self.password = [], "x"
        for number in (1, 2, 3):
            home = directory / f"node{number}"
            home.mkdir()
            server, sentinel = home / "valkey.conf", home / "sentinel.conf"
            node = Node([[program, server], [program, sentinel, "--sentinel"]], home.with_suffix(".log"))
            self.nodes.append(node)
            node.resp, node.sentinel = free_port(stack), free_port(stack)
            primary = f"127.0.0.1 {self.nodes[0].resp}"
            server.write_text(f"""
                bind 127.0.0.1
                port {node.resp}
                dir {home}
                requirepass {self.password}
                masterauth {self.password}
                appendonly yes
                appendfsync always
                repl-diskless-sync-delay 0
                {f"replicaof {primary}" if number > 1 else ""}
            """)
            sentinel.write_text(f"""
                bind 127.0.0.1
                port {node.sentinel}
                dir {home}
                sentinel monitor {NAME} {primary} 2
                sentinel auth-pass {NAME} {self.password}
                sentinel down-after-milliseconds {NAME} {self.DOWN_AFTER_MS}
                sentinel failover-timeout {NAME} {self.FAILOVER_TIMEOUT_MS}
            """)

    def is_ready(self, node: Node) -> bool:
        role = call(node.resp, self.password, "ROLE")
        is_replicating = role and (len(role[2]) == 2 if role[0] == b"master" else role[3] == b"connected")
        others = [call(node.sentinel, None, "SENTINEL", kind, NAME) or [] for kind in ("REPLICAS", "SENTINELS")]
        flags = [entry[entry.index(b"flags") + 1] for entries in others for entry in entries]
        # A Sentinel keeps this flag of another long after the failover.
        flags = [each.removesuffix(b",master_down") for each in flags]
        is_in_tilt = b"sentinel_tilt:0" not in (call(node.sentinel, None, "INFO") or b"")
        return bool(is_replicating) and flags == [b"slave"] * 2 + [b"sentinel"] * 2 and not is_in_tilt
