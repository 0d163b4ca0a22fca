"""HAProxy with the shipped configuration, in which only the addresses are replaced."""

import socket
from contextlib import ExitStack, suppress
from pathlib import Path

from kill_queues import wait_for
from sentinel.clusters import Cluster, Node, free_port

SHIPPED = Path(__file__).parents[6] / "deploy/haproxy.cfg"
# The value that the configuration asks for.
DRAIN_MS = 1000


def start(stack: ExitStack, cluster: Cluster, directory: Path) -> int:
    """Returns the port for clients."""
    text, port = SHIPPED.read_text(), free_port(stack)
    addresses = {"bind :6380": f"bind 127.0.0.1:{port}"}
    for number, node in enumerate(cluster.nodes, 1):
        addresses[f"192.0.2.{number}:6380 port 8080"] = f"127.0.0.1:{node.resp} port {node.public}"
        addresses[f"192.0.2.{number}:8080"] = f"127.0.0.1:{node.public}"
    for old, new in addresses.items():
        assert old in text, f"{SHIPPED} lacks {old}"
        text = text.replace(old, new)
    (directory / "haproxy.cfg").write_text(text)
    proxy = Node([["/usr/sbin/haproxy", "-db", "-f", directory / "haproxy.cfg"]], directory / "haproxy.log")
    stack.callback(proxy.end)
    proxy.start()

    def is_listening() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return True
        return False

    wait_for("HAProxy", is_listening)
    return port
