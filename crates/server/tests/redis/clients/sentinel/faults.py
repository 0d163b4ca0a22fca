"""The faults. Each lasts until every client works again, and then the node comes back."""

import signal
import sys
import time
from collections.abc import Callable

from kill_queues import wait_for
from sentinel import links
from sentinel.clusters import Cluster
from sentinel.libraries import Library

# A Valkey that is cut off goes on acknowledging writes, so its clients do not show when it has been replaced.
CUT_SECONDS_MIN = 10


def await_work(libraries: list[Library]) -> None:
    """Waits until each writer, subscriber and worker has done its part of a round that begins after now."""
    now = time.time()
    for library in libraries:
        for event in library.kind.events:
            wait_for(f"`{event}` from {library.name}", lambda: bool(library.first(event, now)))  # noqa: B023


def kill(cluster: Cluster, libraries: list[Library]) -> None:
    master = cluster.master()
    master.end()
    await_work(libraries)
    master.start()


def silence(cluster: Cluster, libraries: list[Library]) -> None:
    master = cluster.master()
    master.send(signal.SIGSTOP)
    await_work(libraries)
    master.send(signal.SIGCONT)


def cut(cluster: Cluster, libraries: list[Library]) -> None:
    """Clients still reach the master, but the other nodes do not."""
    links.cut_off(cluster.master(), cluster.nodes)
    time.sleep(CUT_SECONDS_MIN)
    await_work(libraries)
    links.heal()


def restart(cluster: Cluster, libraries: list[Library]) -> None:
    master = cluster.master()
    for node in sorted(cluster.nodes, key=lambda node: node is not master):
        node.end(signal.SIGTERM)
        if any(process.returncode for process in node.processes):
            sys.exit(f"{node.log.stem} has not stopped in order")
        await_work(libraries)
        node.start()
        cluster.master()


FAULTS: dict[str, Callable[[Cluster, list[Library]], None]] = {
    fault.__name__: fault for fault in (kill, silence, cut, restart)
}
