"""Cuts the link between one node and the Cache's leader, while a third node leads the Value Store.

The node must close its connections in database 1, and keep those in database 0. The argument is the program `insid`.
"""

import json
import signal
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import redis

from kill_queues import wait_for
from sentinel import links
from sentinel.clusters import InsiDB, Node, call

# A busy machine can cause an election, which spoils an attempt.
ATTEMPTS = 4


def leaders(cluster: InsiDB, asked: Node) -> list[Node]:
    """The leaders of the Value Store and of the Cache, as far as `asked` knows them."""
    url = f"http://127.0.0.1:{asked.private}/db/api/v1/admin/cluster/status"
    with suppress(OSError), urlopen(Request(url, headers={"Authorization": f"Bearer {cluster.password}"})) as answer:
        status = json.load(answer)
        ports = {node["node"]: int(node["address"].split(":")[1]) for node in status["nodes"]}
        found = [ports.get(status.get(leader)) for leader in ("leader", "cache_leader")]
        return [node for port in found for node in cluster.nodes if node.peer == port]
    return []


def has_two_leaders(cluster: InsiDB) -> bool:
    """Pauses a node that leads both stores. They elect independently, so their next leaders often differ."""
    master = cluster.master()
    if leaders(cluster, master) == [master, master]:
        other = next(node for node in cluster.nodes if node is not master)
        master.send(signal.SIGSTOP)
        wait_for("two elections", lambda: len([node for node in leaders(cluster, other) if node is not master]) == 2)
        master.send(signal.SIGCONT)
    return len(set(leaders(cluster, cluster.master()))) == 2


def connect(cluster: InsiDB, node: Node, *databases: int) -> Any:
    pool = redis.ConnectionPool(host="127.0.0.1", port=node.resp, password=cluster.password)
    connection: Any = pool.make_connection()
    for database in databases:
        connection.send_command("SELECT", database)
        connection.read_response()
    return connection


def is_closed(connection: Any) -> bool:
    with suppress(redis.ConnectionError):
        return bool(connection.can_read(0))
    return True


def attempt(cluster: InsiDB) -> bool:
    wait_for("two leaders", lambda: has_two_leaders(cluster))
    before = leaders(cluster, cluster.master())
    if len(set(before)) < 2:
        return False
    (lost,) = set(cluster.nodes) - set(before)
    staying = [connect(cluster, lost), connect(cluster, lost, 1, 0), connect(cluster, before[0], 1)]
    leaving = connect(cluster, lost, 1)
    links.cut_off(lost, [lost, before[1]])
    wait_for("a closed connection", lambda: is_closed(leaving) or leaders(cluster, before[0]) != before)
    # This takes as long again, so the node has had time to close the other connections.
    late = connect(cluster, lost, 1)
    wait_for("another one", lambda: is_closed(late) or leaders(cluster, before[0]) != before)
    is_right = is_closed(leaving) and is_closed(late) and not any(map(is_closed, staying))
    return is_right and call(lost.resp, cluster.password, "SET", "a", "1") == b"OK"


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    links.enter_namespace()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        cluster = InsiDB(Path(sys.argv[1]), Path(directory), drain_ms=0)
        links.mark(cluster.nodes)
        cluster.start(stack)
        for _ in range(ATTEMPTS):
            with suppress(redis.RedisError):
                if attempt(cluster):
                    return
            links.heal()
        sys.exit("the node has not closed exactly its connections in database 1")


main()
