"""Watchers beside etcd and subscribers beside Valkey or Redis: latency, 10,000 watchers, fan-out, and readers that read nothing"""

import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import resource
import select
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

import admin
import load
import peers
from local import SECRET, Cluster, await_within
from operations import Operation
from pipelines import CACHE, Rival
from processes import ENVIRONMENT, OutOfTime, Process, free_port, output, program
from readers import TIMEOUT_S, Channels, Ended, Endpoint, Etcd, Reader, Store, replies
from report import Table
from resp import Command, Failed

needs = ("wrk",)

STORES = {"Value Store": "vs", "Cache": "cache"}
NAME, VALUE_BYTES, NODES = "flags/checkout", 100, 3
# The pause before each timed write, in which the servers become idle.
PAUSE_S = 0.002
WATCHERS, WRITERS, KEYS, BATCH_WRITES, CHANGES_PER_ROUND = 10_000, 64, 10_000, 1_000, 3
# The connections and file descriptors that the watchers leave for everything else.
SPARE_CONNECTIONS = 200
SUBSCRIBERS, PUBLISHERS, PIPELINE = (1, 50), 16, 16
# The default of `write_timeout_ms` is 30 s, which would double the suite's duration.
WRITE_TIMEOUT_S, STALL_MAX_S = 4, 20
HEAVY_VALUE_BYTES, HEAVY_PIPELINE = 4_096, 64
KIB, MIB = 1 << 10, 1 << 20

Row = dict[str, Any]


def estimate(arguments: Any) -> float:
    return 45 + arguments.rounds * (2 + 16 * arguments.seconds)


def run(context: Any) -> list[Table]:
    rival = Rival.find(context)
    tables = []
    try:
        for measure in (latency, idle_watchers, unrelated_writes, fan_out, stalled_readers):
            print(f"  {measure.__name__.replace('_', ' ')}", flush=True)
            with context.deadline.alarm():
                tables.append(measure(context, rival))
    except OutOfTime:
        context.note("The time was over before all was measured.")
    return tables


@contextlib.contextmanager
def measuring(context: Any, row: Row) -> Iterator[contextlib.ExitStack]:
    """Provides a stack for the servers and connections of one row. A failure marks the row, and the suite goes on."""
    try:
        with contextlib.ExitStack() as stack:
            yield stack
    except (Failed, OSError, http.client.HTTPException) as error:
        context.fail(f"{row['what']}: {error}")
        row["what"] += ": FAILED"
        row["has_failed"] = True


def numbered(number: int, length: int = VALUE_BYTES) -> str:
    return f"{number:012}".ljust(length, "v")


class Node:
    """A fresh single node with one tenant. `insid dev` always has a Redis port, which takes a share of the file descriptors."""

    def __init__(self, stack: contextlib.ExitStack, context: Any, **settings: Any) -> None:
        home = pathlib.Path(tempfile.mkdtemp(dir=context.scratch))
        config, environment = home / "insid.toml", ENVIRONMENT | SECRET
        settings |= {"data_dir": "data", "public_address": "127.0.0.1:0", "private_address": "127.0.0.1:0", "log_format": "json"}
        config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
        self.process = Process("insid", [program("insid"), "run", "--config", config], home / "insid.log", environment)
        stack.callback(self.process.kill)
        self.addresses = self.process.wait_for("insid", lambda: peers.read_json(home / "data" / "addresses.json"))
        self.process.wait_for("insid to be ready", lambda: admin.is_ready(self.addresses["private"]))
        root = output([program("insid"), "root-key", "--config", config], 10, environment).strip()
        [self.api_key] = admin.create_keys(self.addresses["private"], root, 1)

    def store(self, store: str) -> Store:
        return Store(self.addresses["public"], self.api_key, store)

    def channels(self) -> Channels:
        return Channels(self.addresses["resp"], self.api_key)


def redis_node(stack: contextlib.ExitStack, context: Any, **settings: Any) -> Node:
    return Node(stack, context, resp_address="127.0.0.1:0", **settings)


def rival_channels(stack: contextlib.ExitStack, context: Any, rival: Rival) -> tuple[Channels, Process]:
    target = rival.start(stack, context, f"rival-{time.monotonic_ns()}")
    return Channels(target.addresses[0]), target.processes[0]


def latency(context: Any, rival: Rival) -> Table:
    context.note(f"Latency: one write of {VALUE_BYTES} bytes at a time, after a pause of {PAUSE_S * 1e3:g} ms. The percentiles cover "
                 "all rounds. On three nodes, the writer is at the leader and the reader is at a follower.")
    with contextlib.ExitStack() as stack:
        paths = latency_paths(stack, context, rival)
        rows: dict[str, Row] = {what: {"what": what} for what in paths}
        samples: dict[str, list[float]] = {what: [] for what in paths}
        for _ in range(context.arguments.rounds):
            for what, (source, sink) in paths.items():
                if not rows[what].get("has_failed"):
                    with measuring(context, rows[what]) as connections:
                        samples[what] += delays_ms(connections, source, sink, context.arguments.seconds)
            context.sync()
    for what, row in rows.items():
        if not row.get("has_failed"):
            ordered = sorted(samples[what])
            row |= {"writes": len(ordered), "p50": statistics.median(ordered), "p99": ordered[len(ordered) * 99 // 100], "max": ordered[-1]}
    columns = [("what", "what", None), ("writes", "writes", 0), ("p50 ms", "p50", 2), ("p99 ms", "p99", 2), ("highest ms", "max", 2)]
    return Table("From sending a write to its arrival on a reader's socket", columns, list(rows.values()))


def latency_paths(stack: contextlib.ExitStack, context: Any, rival: Rival) -> dict[str, tuple[Endpoint, Endpoint]]:
    """Starts the servers. Returns the writer's and the reader's endpoint for each row."""
    node, cluster = redis_node(stack, context), stack.enter_context(Cluster(context.scratch, NODES))
    one: dict[str, Endpoint] = {f"watch, {title}": node.store(store) for title, store in STORES.items()}
    three: dict[str, tuple[Endpoint, Endpoint]] = {}
    for title, store in STORES.items():
        leader = cluster.leader(store)
        follower = next(other for other in cluster.nodes if other is not leader)
        three[f"watch, {title}"] = Store(leader.public, cluster.key, store), Store(follower.public, cluster.key, store)
    if program("etcd"):
        context.note("etcd is written and watched through its JSON gateway (`/v3/kv/put`, `/v3/watch`), which adds a step to its gRPC "
                     "interface. Its writes are durable, like those of the Value Store.")
        one["watch, etcd"] = Etcd(stack.enter_context(peers.One("etcd", context.scratch)).address)
        three["watch, etcd"] = etcd_cluster(stack, context)
    else:
        context.note("NOT MEASURED: etcd is not installed.")
    one |= {"PUBLISH, InsiDB": node.channels(), f"PUBLISH, {rival.name}": rival_channels(stack, context, rival)[0]}
    return ({f"{what}, one node": (endpoint, endpoint) for what, endpoint in one.items()}
            | {f"{what}, follower of three": path for what, path in three.items()})


def etcd_cluster(stack: contextlib.ExitStack, context: Any) -> tuple[Etcd, Etcd]:
    """Starts three members, and returns the leader and a follower."""
    members = {f"etcd{number}": (f"127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}") for number in range(NODES)}
    for name, (address, peer) in members.items():
        command = [program("etcd"), "--name", name, "--data-dir", context.scratch / name, "--listen-client-urls", f"http://{address}",
                   "--advertise-client-urls", f"http://{address}", "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                   "--initial-cluster", ",".join(f"{other}={url}" for other, (_, url) in members.items())]
        stack.callback(Process(name, command, context.scratch / f"{name}.log").kill)

    def leads(address: str) -> bool:
        with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(connection.getresponse())
            return "leader" in status and status["leader"] == status["header"]["member_id"]
        return False

    addresses = [address for address, _ in members.values()]
    leader = await_within(60, "a leader of etcd", lambda: next(filter(leads, addresses), None))
    return Etcd(leader), Etcd(next(address for address in addresses if address != leader))


def delays_ms(stack: contextlib.ExitStack, source: Endpoint, sink: Endpoint, seconds: float) -> list[float]:
    writer = source.writer(stack)
    reader, delays, until = sink.follow(stack, NAME), list[float](), time.monotonic() + seconds
    while time.monotonic() < until:
        value = numbered(len(delays))
        request, wanted = source.write(NAME, value), reader.on_wire(value)
        time.sleep(PAUSE_S)
        start = time.perf_counter()
        writer.sendall(request)
        reader.wait_for(wanted)
        delays.append((time.perf_counter() - start) * 1e3)
        source.acknowledge(writer)
        reader.expect(value)
    return delays


def crowded_node(stack: contextlib.ExitStack, context: Any) -> tuple[Node, int]:
    """Starts a node for many watchers. Returns their number too, which is below `WATCHERS` if the limit of open files demands it."""
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    node = Node(stack, context, watches_max=WATCHERS, connections_max=WATCHERS + SPARE_CONNECTIONS)
    # The node logs a warning if it accepts fewer connections than its setting says.
    lowered = re.search(r'"connections_max":(\d+)', node.process.log.read_text())
    if not lowered:
        return node, WATCHERS
    if (count := int(lowered[1]) - SPARE_CONNECTIONS) < 1:
        raise Failed(f"the hard limit of {files:,} open files leaves no connections for watchers: raise it to 32,768")
    context.note(f"NOT MEASURED with {WATCHERS:,} watchers, but with {count:,}: at a hard limit of {files:,} open files, a node accepts "
                 f"{int(lowered[1]):,} connections. Raise the limit (`ulimit -Hn`) to 32,768.")
    return node, count


def idle_watchers(context: Any, _: Rival) -> Table:
    context.note("Memory is the growth of the node's resident memory, and excludes the kernel's socket buffers. One client thread "
                 "reads all watchers' sockets, so the time to reach the last one includes a system call of the client for each.")
    rows: list[Row] = [{"what": f"{title}, one prefix"} for title in STORES]
    for row, store in zip(rows, STORES.values()):
        with measuring(context, row) as stack:
            node, count = crowded_node(stack, context)
            endpoint = node.store(store)
            writer = endpoint.writer(stack)
            writer.sendall(endpoint.write(NAME, numbered(0)))
            endpoint.acknowledge(writer)
            before = node.process.resident_bytes()
            watchers = [endpoint.follow(stack, NAME) for _ in range(count)]
            idle = node.process.resident_bytes()
            changes = range(1, 1 + CHANGES_PER_ROUND * context.arguments.rounds)
            times = [reach_all_ms(endpoint, writer, watchers, numbered(number)) for number in changes]
            row |= {"watchers": count, "idle_kib": (idle - before) / count / KIB,
                    "used_kib": (node.process.resident_bytes() - before) / count / KIB,
                    "all_ms": statistics.median(times), "all_ms_max": max(times)}
    columns = [("what", "what", None), ("watchers", "watchers", 0), ("KiB each, idle", "idle_kib", 1),
               ("KiB each, after the changes", "used_kib", 1), ("one change reaches all, median ms", "all_ms", 1), ("highest ms", "all_ms_max", 1)]
    return Table("Many watchers on one node", columns, rows)


def reach_all_ms(endpoint: Endpoint, writer: socket.socket, watchers: list[Reader], value: str) -> float:
    waiting, wanted = {watcher.socket.fileno(): watcher for watcher in watchers}, value.encode()
    with select.epoll() as poll:
        for descriptor in waiting:
            poll.register(descriptor, select.EPOLLIN)
        request, start = endpoint.write(NAME, value), time.perf_counter()
        writer.sendall(request)
        reached = set[int]()
        while len(reached) < len(waiting):
            if time.perf_counter() - start > TIMEOUT_S:
                raise Failed(f"{len(waiting) - len(reached):,} watchers did not receive a change within {TIMEOUT_S} s")
            for descriptor, _ in poll.poll(1):
                waiting[descriptor].receive()
                if wanted in waiting[descriptor].received:
                    reached.add(descriptor)
        elapsed = time.perf_counter() - start
    endpoint.acknowledge(writer)
    for watcher in watchers:
        watcher.expect(value)
    return elapsed * 1e3


def unrelated_writes(context: Any, _: Rival) -> Table:
    context.note(f"Unrelated writes: `wrk` sets {KEYS:,} keys on {WRITERS} connections, in turn on a node without watchers and on a "
                 "node whose watchers belong to the writing tenant. Each watcher has its own prefix, which sorts between two of the keys.")
    rows: list[Row] = [{"what": title} for title in STORES]
    for row, store in zip(rows, STORES.values()):
        with measuring(context, row) as stack:
            # A scope's changes are still recorded after its last watcher has left, so the baseline needs its own node.
            (plain, _count), (watched, count) = crowded_node(stack, context), crowded_node(stack, context)
            nodes = {"plain": plain, "watched": watched}
            for node in nodes.values():
                sets(context, node, store, 1)
            endpoint, before = watched.store(store), watched.process.resident_bytes()
            watchers = {prefix: endpoint.follow(stack, prefix) for prefix in (f"key:{number:016}/" for number in range(count))}
            idle = watched.process.resident_bytes()
            runs: dict[str, list[Row]] = {side: [] for side in nodes}
            for number in range(context.arguments.rounds):
                # The position within a round affects the rate, so the order alternates.
                for side in sorted(nodes, reverse=bool(number % 2)):
                    runs[side].append(sets(context, nodes[side], store, context.arguments.seconds))
            check_each(stack, endpoint, watchers)
            ratios = [ours["rate"] / base["rate"] for ours, base in zip(runs["watched"], runs["plain"])]
            row |= {f"{side}_{field}": statistics.median(run[field] for run in runs[side]) for side in runs for field in ("rate", "cpu_us")}
            row |= {"watchers": count, "idle_kib": (idle - before) / count / KIB, "ratio": row["watched_rate"] / row["plain_rate"],
                    "spread": f"{min(ratios):.2f} to {max(ratios):.2f}"}
    columns = [("what", "what", None), ("watchers", "watchers", 0), ("KiB each, idle", "idle_kib", 1), ("sets /s without", "plain_rate", 0),
               ("sets /s with", "watched_rate", 0), ("ratio", "ratio", 2), ("ratio by round", "spread", None),
               ("CPU us without", "plain_cpu_us", 1), ("CPU us with", "watched_cpu_us", 1)]
    return Table("Writes that match no watcher", columns, rows)


def sets(context: Any, node: Node, store: str, seconds: int) -> Row:
    peer = peers.Peer("insid", [node.process], "http", node.addresses["public"], [node.api_key])
    return load.Client(context.scratch, context.deadline).run(peer, Operation("set", store), KEYS, VALUE_BYTES, WRITERS, seconds)


def check_each(stack: contextlib.ExitStack, endpoint: Store, watchers: dict[str, Reader]) -> None:
    """Writes under every prefix. That write must be each watcher's first change, so none was dropped or got an unrelated event."""
    writer, prefixes = endpoint.writer(stack), list(watchers)
    for first in range(0, len(prefixes), BATCH_WRITES):
        writer.sendall(endpoint.batch({prefix: prefix for prefix in prefixes[first:first + BATCH_WRITES]}))
        endpoint.acknowledge(writer)
    for prefix, watcher in watchers.items():
        watcher.expect(prefix)


def fan_out(context: Any, rival: Rival) -> Table:
    context.note(f"Pub/sub: {PUBLISHERS} publishers each send a pipeline of {PIPELINE} messages of {VALUE_BYTES} bytes to one channel. "
                 "The next pipelines follow when every subscriber has received all of them. A delivery is one message to one subscriber.")
    rows: list[Row] = [{"what": f"{count} subscriber{'s' * (count > 1)}"} for count in SUBSCRIBERS]
    for row, count in zip(rows, SUBSCRIBERS):
        with measuring(context, row) as stack:
            node = redis_node(stack, context)
            servers = {"ours": (node.channels(), node.process), "theirs": rival_channels(stack, context, rival)}
            runs: dict[str, list[Row]] = {side: [] for side in servers}
            for _, side in itertools.product(range(context.arguments.rounds), servers):
                runs[side].append(deliveries(*servers[side], count, context.arguments.seconds))
            ratios = [ours["rate"] / theirs["rate"] for ours, theirs in zip(runs["ours"], runs["theirs"])]
            row |= {f"{side}_{field}": statistics.median(run[field] for run in runs[side]) for side in runs for field in runs[side][0]}
            row |= {"ratio": row["ours_rate"] / row["theirs_rate"], "spread": f"{min(ratios):.2f} to {max(ratios):.2f}"}
    columns = [("what", "what", None), ("InsiDB /s", "ours_rate", 0), (f"{rival.name} /s", "theirs_rate", 0), ("ratio", "ratio", 2),
               ("ratio by round", "spread", None), ("InsiDB CPU us", "ours_cpu_us", 2), (f"{rival.name} CPU us", "theirs_cpu_us", 2),
               ("generator % at InsiDB", "ours_generator", 0), (f"generator % at {rival.name}", "theirs_generator", 0)]
    return Table("Deliveries of published messages on one node", columns, rows)


def deliveries(channels: Channels, server: Process, count: int, seconds: float) -> Row:
    """Publishes for this long, and checks that each subscriber receives each publisher's messages once and in order."""
    turn_mark = b"#" * 12
    values = [[f"{publisher:02} {turn_mark.decode()} {place:02}".ljust(VALUE_BYTES, "v") for place in range(PIPELINE)]
              for publisher in range(PUBLISHERS)]
    pipelines = [b"".join(channels.write(NAME, value) for value in pipeline) for pipeline in values]
    # The messages of one turn, by publisher. `head` is the part of a message before its value.
    messages = b"".join(Command(("message", NAME, value)).encode() for pipeline in values for value in pipeline)
    head = messages[:messages.index(values[0][0].encode())]
    with contextlib.ExitStack() as stack:
        subscribers = [stack.enter_context(channels.follow(stack, NAME).socket.makefile("rb")) for _ in range(count)]
        publishers = [channels.writer(stack) for _ in pipelines]
        turns, cpu, own_cpu, start = 0, server.cpu_seconds(), time.process_time(), time.monotonic()
        while (elapsed := time.monotonic() - start) < seconds:
            turn = b"%012d" % turns
            for publisher, pipeline in zip(publishers, pipelines):
                publisher.sendall(pipeline.replace(turn_mark, turn))
            for publisher in publishers:
                replies(publisher, PIPELINE)
            expected, checked = messages.replace(turn_mark, turn), None
            for subscriber in subscribers:
                if (received := subscriber.read(len(expected))) != checked:
                    # The sort is stable, so it keeps each publisher's order.
                    if head.join(sorted(received.split(head), key=lambda value: value[:2])) != expected:
                        raise Failed(f"{server.name}: a subscriber was disconnected, or its messages were lost, repeated or out of order")
                    checked = received
            turns += 1
        delivered = turns * PUBLISHERS * PIPELINE * count
        return {"rate": delivered / elapsed, "cpu_us": (server.cpu_seconds() - cpu) / delivered * 1e6,
                "generator": (time.process_time() - own_cpu) / elapsed * 100}


def stalled_readers(context: Any, rival: Rival) -> Table:
    context.note(f"Readers that read nothing: one connection sends pipelines of {HEAVY_PIPELINE} writes of {HEAVY_VALUE_BYTES:,} bytes, "
                 f"for {WRITE_TIMEOUT_S} s without a reader, and then until the server closes the reader's socket. InsiDB runs with "
                 f"`write_timeout_ms` = {WRITE_TIMEOUT_S * 1000}, and {rival.name} with its defaults. Memory is the highest resident memory "
                 "in each phase. For the watcher, the growth includes the scope's history, which any watcher causes.")
    rows: list[Row] = [{"what": what} for what in ("watcher of the Cache", "subscriber, InsiDB", f"subscriber, {rival.name}")]
    with measuring(context, rows[0]) as stack:
        node = redis_node(stack, context, write_timeout_ms=WRITE_TIMEOUT_S * 1000)
        rows[0] |= stall(stack, node.process, node.channels(), "SET", node.store("cache"))
    with measuring(context, rows[1]) as stack:
        node = redis_node(stack, context, write_timeout_ms=WRITE_TIMEOUT_S * 1000)
        rows[1] |= stall(stack, node.process, node.channels(), "PUBLISH", node.channels())
    with measuring(context, rows[2]) as stack:
        channels, process = rival_channels(stack, context, rival)
        rows[2] |= stall(stack, process, channels, "PUBLISH", channels)
    columns = [("what", "what", None), ("closed after s", "seconds", 2), ("MiB written by then", "written_mib", 0),
               ("MiB without the reader", "before_mib", 1), ("MiB with it", "during_mib", 1), ("growth MiB", "growth_mib", 1),
               ("events that it could still read", "events", 0), ("then", "end", None)]
    return Table("A reader that reads nothing, under heavy writes", columns, rows)


def stall(stack: contextlib.ExitStack, server: Process, source: Channels, command: str, sink: Endpoint) -> Row:
    writer = source.writer(stack)
    writer.sendall(Command(("SELECT", str(CACHE))).encode())
    source.acknowledge(writer)

    def write_while(condition: Callable[[float], bool]) -> tuple[int, float, float]:
        """Returns the number of writes, their seconds, and the server's highest resident memory in MiB."""
        written, resident, start = 0, 0, time.monotonic()
        while condition(elapsed := time.monotonic() - start):
            numbers = range(written, written := written + HEAVY_PIPELINE)
            writer.sendall(b"".join(Command((command, NAME, numbered(number, HEAVY_VALUE_BYTES))).encode() for number in numbers))
            replies(writer, HEAVY_PIPELINE)
            resident = max(resident, server.resident_bytes())
        return written, elapsed, resident / MIB

    _, _, before = write_while(lambda elapsed: elapsed < WRITE_TIMEOUT_S)
    # The end of the stream waits behind the unread data, so only the server's file descriptors show when it closes the socket.
    others = sockets(server)
    reader = sink.follow(stack, NAME)
    its_socket = sockets(server) - others
    written, seconds, during = write_while(lambda elapsed: elapsed < STALL_MAX_S and bool(its_socket & sockets(server)))
    if seconds >= STALL_MAX_S:
        raise Failed(f"the reader was still connected after {STALL_MAX_S} s, and memory grew by {during - before:.0f} MiB")
    events = 0
    try:
        while events < written:
            reader.expect(numbered(events, HEAVY_VALUE_BYTES))
            events += 1
    except Ended as end:
        return {"seconds": seconds, "written_mib": written * HEAVY_VALUE_BYTES / MIB, "before_mib": before, "during_mib": during,
                "growth_mib": during - before, "events": events, "end": str(end)}
    raise Failed(f"the reader's socket was closed although it held all {written:,} events")


def sockets(process: Process) -> set[str]:
    found = set()
    for descriptor in pathlib.Path(f"/proc/{process.child.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found.add(os.readlink(descriptor))
    return {name for name in found if name.startswith("socket:")}
