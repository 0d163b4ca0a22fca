"""Cuts one node off from the others, while clients still reach it. That needs root and iptables.

All processes share one loopback address, in a network namespace of this program. So each node runs under a group id of
its own, and the firewall marks the connections that it dials with that id.
"""

import ctypes
import os
import subprocess
import sys
from itertools import permutations

from sentinel.clusters import Node

CLONE_NEWNET, FIRST_GROUP = 0x40000000, 70_001


def iptables(rule: str) -> None:
    subprocess.run(["/usr/sbin/iptables", *rule.split()], check=True)


def enter_namespace() -> None:
    """Only the threads and processes that start later are in it."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        sys.exit(f"`cut` needs a network namespace: {os.strerror(ctypes.get_errno())}; run it as root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def mark(nodes: list[Node]) -> None:
    for group, node in enumerate(nodes, FIRST_GROUP):
        node.group = group
        iptables(f"-A OUTPUT -p tcp --syn -m owner --gid-owner {group} -j CONNMARK --set-mark {group}")


def cut_off(node: Node, nodes: list[Node]) -> None:
    for caller, called in permutations(nodes, 2):
        if node in (caller, called):
            ports = ",".join(str(port) for port in (called.resp, called.sentinel, called.peer) if port)
            iptables(f"-A INPUT -p tcp -m connmark --mark {caller.group} -m multiport --ports {ports} -j DROP")


def heal() -> None:
    iptables("-F INPUT")
