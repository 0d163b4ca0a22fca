"""Forwards the traffic between nodes, so that one node can be cut off from the others while clients still reach it."""

import os
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from kill_queues import Forwarder

if TYPE_CHECKING:
    from sentinel.clusters import Node


class Links:
    def __init__(self) -> None:
        self.nodes: set[Node] = set()
        self.cut_off: Node | None = None

    def add(self, node: "Node", port: int) -> int:
        """Returns the port of a new forwarder to this port of the node."""
        self.nodes.add(node)
        return Link(self, node, port).port

    def owner(self, port: int) -> "Node | None":
        """The node that has dialed from this port. All connections come from one address, so only Linux can tell."""
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
        for node in self.nodes:
            for file in (file for process in node.processes for file in Path(f"/proc/{process.pid}/fd").glob("*")):
                with suppress(OSError):
                    if os.readlink(file) in sockets:
                        return node
        return None


class Link(Forwarder):
    def __init__(self, links: Links, node: "Node", port: int) -> None:
        self.links, self.node = links, node
        super().__init__([port])

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        """Holds data back during a cut, as TCP does."""
        with suppress(OSError):
            accepted = source if source.getsockname()[1] == self.port else sink
            ends = {self.node, self.links.owner(accepted.getpeername()[1]) or self.node}
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                while len(ends) == 2 and self.links.cut_off in ends:
                    time.sleep(0.05)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
