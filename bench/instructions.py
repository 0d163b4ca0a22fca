#!/usr/bin/env python3
"""How many instructions InsiDB's own code takes on its hottest paths, and whether that is more than before.

A node runs under callgrind; one client asks it, one request at a time, so that what is counted repeats itself. Counted is what is
spent in a function and in all that it calls, by the calls of one phase:

    get, set         the request's way through the HTTP layers to the answer, without hyper and without other tasks
    apply            one entry with one set, from the log into the state
    append           the sync thread's part of one set: the record, and its way to the disk
    redis get, redis set, redis script
                     the tasks of the connection and of the executor, without Raft
    redis gets       the same for a pipeline of 16 gets
    cache entry      the tasks of the Cache's group for a lone SET: the batcher, Raft's core and the state machine
    200 tenants      as `redis set`, for an HSET, which each tenant sends in turn
    bullmq job       the same for adding, fetching and completing one job, with the real library

More than 5 % above `instructions.json` is a failure, which names the function; a change that is worth its instructions changes
that file (`--update`). They are counts of the program that the tests run: less noise than any clock has.
"""

import argparse, contextlib, http.client, itertools, json, pathlib, re, socket, subprocess, sys, tempfile
from collections.abc import Callable, Iterator

import admin, applications, peers
from processes import ENVIRONMENT, ROOT, Process

BASELINE = pathlib.Path(__file__).with_name("instructions.json")
GROWTH_MAX = 0.05
REQUESTS = 300
TENANTS = 200
JOBS = 50
# By path: the phase that is looked at, and the function. What a function is called has to stay what it is here.
PATHS = {
    "get": ("get", "http::connection::Answers::answer::{{closure}}"),
    "set": ("set", "http::connection::Answers::answer::{{closure}}"),
    "apply": ("set", "consensus::apply::state_machine::Machine<E>::apply_chunk"),
    "append": ("set", "consensus::log::disk::writer::Writer::write"),
}
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], 600000) end return n"
# By phase: a Redis command, how many of it make a pipeline, and the lines of each reply.
REDIS = {
    "redis get": (("GET", "key:0000000000000001"), 1, 2),
    "redis gets": (("GET", "key:0000000000000001"), 16, 2),
    "redis set": (("SET", "key:0000000000000001", "x" * 100), 1, 1),
    "redis script": (("EVAL", LIMITER, "1", "rate"), 1, 1),
}
TASK = "<fair::task::Task<F> as core::future::future::Future>::poll"
PATHS |= {phase: (phase, TASK) for phase in (*REDIS, "200 tenants", "bullmq job")}
# The tasks that share the fixed cost of a log entry.
ENTRY_TASKS = (
    "consensus::propose::batcher::Batcher<E>::run::{{closure}}",
    "openraft::core::raft_core::RaftCore<C,NF,LS,SM>::do_main::{{closure}}::{{closure}}",
    "openraft::core::sm::worker::Worker<C,SM>::worker_loop::{{closure}}::{{closure}}",
)
# Not counted in a task, because the machine's speed decides how often they run: the change of thread when a poll outlasts its slice
# or its thread is saturated, and what a connection looks up and frees once, after a second of silence.
DEPENDING_ON_SPEED = (
    "fair::task::Running::end_slice",
    "host::listen::socket::Socket::follow",
    "service::streams::<impl service::Service>::signal_for",
    "redis::connection::Serving::release_buffers",
)


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--insid", type=pathlib.Path, default=ROOT / "target" / "debug" / "insid")
    arguments.add_argument("--update", action="store_true", help="write what was counted down as what is expected")
    arguments = arguments.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        found = count(arguments.insid, pathlib.Path(scratch))
    if arguments.update:
        BASELINE.write_text(json.dumps(found, indent=1) + "\n")
    expected = json.loads(BASELINE.read_text())
    grown = []
    print(f"{'path':12} {'expected':>10} {'found':>10}")
    for path, instructions in found.items():
        growth = instructions / expected[path] - 1
        print(f"{path:12} {expected[path]:10,} {instructions:10,} {growth:+7.1%}")
        if growth > GROWTH_MAX:
            grown.append(path)
    if grown:
        sys.exit(f"{', '.join(grown)}: more instructions than {BASELINE.name} has; find out why, or run with --update and say why")


@contextlib.contextmanager
def under_callgrind(insid: pathlib.Path, data: pathlib.Path, costs: dict) -> Iterator[tuple[dict, Callable]]:
    """Yields a node's addresses, and a function that adds a phase to `costs`. Each step of a phase gives its error, if it has one."""
    (data / "addresses.json").unlink(missing_ok=True)
    command = ["valgrind", "--tool=callgrind", "--quiet", f"--callgrind-out-file={data}.counts", f"--log-file={data}.valgrind",
               insid, "dev", "--data-dir", data, "--public", "127.0.0.1:0", "--private", "127.0.0.1:0", "--resp", "127.0.0.1:0"]
    # Under valgrind, the machine's speed would decide how many requests enter the slow log.
    node = Process("insid under valgrind", command, data.with_suffix(".log"), ENVIRONMENT | {"INSIDB_SLOW_REQUEST_MS": "60000"})
    dumps = (data.with_suffix(f".counts.{number}") for number in itertools.count(1))

    def measure(phase: str, operations: int, steps: Iterator) -> None:
        control("--zero", node.child.pid)
        if error := next(filter(None, steps), None):
            sys.exit(f"{phase} was answered {error!r}")
        control("--dump", node.child.pid)
        costs[phase] = {function: cost / operations for function, cost in inclusive(next(dumps)).items()}

    try:
        yield node.wait_for("insid under valgrind", lambda: peers.read_json(data / "addresses.json"), 120), measure
    finally:
        node.kill()


def count_alone(insid: pathlib.Path, data: pathlib.Path, costs: dict) -> None:
    with under_callgrind(insid, data, costs) as (addresses, measure):
        [key] = admin.create_keys(addresses["private"], peers.root_key(data), 1)
        client = Client(addresses["public"], key)
        for _ in range(20):
            client.set()
            client.get()
        for phase in ("get", "set"):
            measure(phase, REQUESTS, (getattr(client, phase)() for _ in range(REQUESTS)))
        redis = RedisClient(addresses["resp"], key)
        for phase, load in REDIS.items():
            redis.warm_up(*load)
            measure(phase, REQUESTS, (redis.ask(*load) for _ in range(REQUESTS)))
        cache = RedisClient(addresses["resp"], key)
        for load in ((("SELECT", "1"), 1, 1), REDIS["redis set"]):
            cache.warm_up(*load)
        measure("cache entry", REQUESTS, (cache.ask(*REDIS["redis set"]) for _ in range(REQUESTS)))
        if not applications.LIBRARIES.is_dir():
            subprocess.run([ROOT / "testing/skip.sh", "instruction-counts::bullmq", "the Redis clients are not installed"], check=True)
            return
        admin.set_limits(addresses["private"], peers.root_key(data), key, {"patience_ms": 30_000})
        runs = (applications.client([*applications.NODE, "jobs", count], addresses["resp"], key) for count in (10, JOBS))
        next(runs)
        measure("bullmq job", JOBS, runs)


def count_among_tenants(insid: pathlib.Path, data: pathlib.Path, costs: dict) -> None:
    # Creating the tenants under valgrind would take a minute.
    node, addresses = peers.insid_dev(data, insid=insid)
    keys = admin.create_keys(addresses["private"], peers.root_key(data), TENANTS)
    node.stop()
    with under_callgrind(insid, data, costs) as (addresses, measure):
        tenants, load = [RedisClient(addresses["resp"], key) for key in keys], (("HSET", "hash", "field", "x" * 100), 1, 1)
        tenants[0].warm_up(*load)
        for tenant in tenants:
            tenant.ask(*load)
        measure("200 tenants", TENANTS, (tenant.ask(*load) for tenant in tenants))


def count(insid, scratch):
    """Instructions of one operation, by path."""
    costs = {}
    count_alone(insid, scratch / "alone", costs)
    count_among_tenants(insid, scratch / "tenants", costs)
    found = {}
    for path, (phase, function) in PATHS.items():
        if phase not in costs:
            continue
        if function not in costs[phase]:
            sys.exit(f"{function} was not called in the phase {phase}, or has another name: look after PATHS")
        uncounted = sum(costs[phase].get(name, 0) for name in DEPENDING_ON_SPEED) if function == TASK else 0
        found[path] = round(costs[phase][function] - uncounted)
    return found | {"cache entry": round(sum(costs["cache entry"][task] for task in ENTRY_TASKS))}


class Client:
    """A tenant with one connection."""

    def __init__(self, address, key):
        self.connection = http.client.HTTPConnection(address, timeout=60)
        self.headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
        self.body = json.dumps({"key": "key:0000000000000001", "value": "x" * 100})

    def ask(self, method, path, body=None):
        self.connection.request(method, path, body, self.headers)
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status != 200:
            sys.exit(f"{method} {path} was answered {answer.status}: {text}")

    def get(self):
        self.ask("GET", f"{admin.BASE}/vs?key=key:0000000000000001")

    def set(self):
        self.ask("POST", f"{admin.BASE}/vs", self.body)


class RedisClient:
    """A tenant with one Redis connection."""

    def __init__(self, address: str, key: str) -> None:
        host, port = address.split(":")
        self.stream = socket.create_connection((host, int(port)), timeout=60).makefile("rwb")
        if all(self.ask(("AUTH", key), 1, 1) for _ in range(20)):
            sys.exit("AUTH is refused")

    def warm_up(self, words: tuple[str, ...], count: int, lines: int) -> None:
        """The first commands may time out, while valgrind translates their code."""
        for _ in range(20):
            self.ask(words, count, lines)

    def ask(self, words: tuple[str, ...], count: int, lines: int) -> bytes:
        """Returns the last error, which is empty if there was none."""
        self.stream.write((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode() * count)
        self.stream.flush()
        error = b""
        for _ in range(count):
            first = self.stream.readline() or b"-the connection has ended"
            if first.startswith(b"-"):
                error = first
            elif lines > 1:
                self.stream.readline()
        return error


def control(what, pid):
    subprocess.run(["callgrind_control", what, str(pid)], check=True, capture_output=True, timeout=120)


def inclusive(path):
    """Instructions by function, with those of what it calls. Of a function that calls itself, each call counts."""
    names, costs, function = {}, {}, None
    for line in path.read_text().splitlines():
        if match := re.match(r"(c?)fn=\((\d+)\)(?: (.*))?$", line):
            is_called, number, name = match.groups()
            if name:
                names[number] = re.sub(r"'\d+$", "", name)
            if not is_called:
                function = number
        elif function and re.match(r"[+*\-\d]", line):
            cost = int(line.split()[1])
            costs[function] = costs.get(function, 0) + cost
    return {names[number]: cost for number, cost in costs.items() if number in names}


if __name__ == "__main__":
    main()
