"""Moves a tenant between two clusters with TLS, and kills nodes, while its clients keep the source's addresses.

README.md lists the steps and the checks.
"""

import argparse
import itertools
import json
import os
import random
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import Any

from redis import Redis
from redis.exceptions import AuthenticationError, ConnectionError, ResponseError, TimeoutError

CLIENTS = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(CLIENTS), str(CLIENTS / "python")]
from load.nodes import PACE_SECONDS, PATIENCE_SECONDS, Nodes, Outcome, outcome_of  # noqa: E402
from sentinel import clusters  # noqa: E402

HOST, TENANT, CHANNEL = "127.0.0.1", "shop", "news"
REGISTERS, COUNTER = ("a", "b", "c"), "counter"
# These keys make the copy take many requests, so that it can be interrupted.
BALLAST = {f"ballast:{number}": str(number) * 100 for number in range(5_000)}


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waited {PATIENCE_SECONDS} s for {what}"
        time.sleep(PACE_SECONDS)


def output(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == 0, f"{command[1:]} exited with {done.returncode}: {done.stderr}"
    return done.stdout


class Node:
    """A node as its clients reach it, over TLS."""

    def __init__(self, machine: clusters.Node) -> None:
        self.machine, self.settings, self.ca = machine, machine.settings, machine.log.with_suffix("") / "tls.crt"
        self.resp: str = self.settings["resp_address"]
        self.start, self.kill = machine.start, machine.end
        self.start()

    def is_ready(self) -> bool:
        assert self.machine.processes[0].poll() is None, f"a node has exited:\n{self.machine.log.read_text()[-2000:]}"
        return self.metric("insidb_ready") == 1

    def metric(self, name: str) -> int | None:
        url, tls = f"https://{self.settings['private_address']}/metrics", ssl.create_default_context(cafile=self.ca)
        with suppress(OSError), urllib.request.urlopen(url, timeout=PATIENCE_SECONDS, context=tls) as response:
            if found := re.search(rf"^{name} (\d+)", response.read().decode(), re.MULTILINE):
                return int(found[1])
        return None

    def url(self, key: str) -> str:
        return f"rediss://:{key}@{self.resp}/0"


class Cluster:
    """Three nodes, and a profile of `insic` with the name of their directory."""

    def __init__(self, stack: ExitStack, insid: Path, directory: Path) -> None:
        machines, self.root = clusters.initialize(insid, directory, ["--certificate-for", HOST])
        self.nodes = [Node(machine) for machine in machines]
        for node in self.nodes:
            stack.callback(node.kill)
        self.ca = self.nodes[0].ca
        self.command = [str(insid.with_name("insic")), "--profile", directory.name]

    def log_in(self) -> None:
        wait_for("the nodes to be ready", lambda: all(node.is_ready() for node in self.nodes))
        urls = [
            f"--{option}=https://{node.settings[setting]}"
            for option, setting in (("url", "public_address"), ("admin-url", "private_address"))
            for node in self.nodes
        ]
        self.insic("login", f"--key={self.root}", f"--ca={self.ca}", *urls)
        wait_for("three voters", self.has_three_voters)

    def has_three_voters(self) -> bool:
        members = [node[group] for node in self.json("cluster", "status")["nodes"] for group in ("values", "cache")]
        return [bool(member) and member["role"] in ("leader", "voter") for member in members] == [True] * 6

    def insic(self, *arguments: str) -> str:
        return output(*self.command, *arguments)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.insic("--json", *arguments))

    def leader(self) -> Node:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (status := self.json("cluster", "status"))["leader"]:
            assert time.monotonic() < deadline, "no leader"
        address = next(node["address"] for node in status["nodes"] if node["node"] == status["leader"])
        return next(node for node in self.nodes if node.settings["peer_address"] == address)

    def relayed(self) -> int:
        found = re.search(r"^relayed +(\d+)", shown := self.insic("keys", "show", TENANT), re.MULTILINE)
        assert found, shown
        return int(found[1])


class Application:
    """The tenant's clients. Each is a thread that yields, after a success, the time at which that attempt began."""

    def __init__(self, key: str) -> None:
        self.key, self.is_over = key, False
        self.threads: dict[str, threading.Thread] = {}
        self.succeeded: dict[str, int] = {}
        self.failures: list[Exception] = []
        self.history: list[dict[str, Any]] = []
        self.acknowledged: dict[str, str] = {}
        self.errors: Counter[str] = Counter()
        self.numbers = itertools.count(1)

    def start(self, name: str, client: Iterator[int]) -> None:
        def run() -> None:
            try:
                for began_ns in client:
                    self.succeeded[name] = began_ns
            except Exception as error:
                self.failures.append(error)

        self.succeeded[name], self.threads[name] = 0, threading.Thread(target=run, daemon=True)
        self.threads[name].start()

    def await_progress(self, when: str, names: list[str] | None = None) -> None:
        """Waits until each client has succeeded with an attempt that began after this call."""
        now_ns = time.monotonic_ns()
        for name in names or self.threads:
            wait_for(f"{name} {when}", partial(self.has_succeeded, name, now_ns))
        print(f"The clients work {when}.", flush=True)

    def has_succeeded(self, name: str, since_ns: int) -> bool:
        if self.failures:
            raise self.failures[0]
        return self.succeeded[name] > since_ns

    def stop(self) -> None:
        self.is_over = True
        wait_for("the clients to stop", lambda: not any(thread.is_alive() for thread in self.threads.values()))
        if self.failures:
            raise self.failures[0]

    def rounds(self) -> Iterator[int]:
        while not self.is_over:
            yield time.monotonic_ns()
            time.sleep(PACE_SECONDS)

    def record(self, nodes: Nodes, key: str, is_write: bool) -> bool:
        """Sends one command once, adds it to the history, and returns whether it was answered."""
        request: str | dict[str, int]
        if not is_write:
            request, command = "get", methodcaller("get", key)
        elif key == COUNTER:
            request, command = {"bump": 1}, methodcaller("incr", key)
        else:
            number = next(self.numbers)
            request, command = {"set": number}, methodcaller("set", key, number)
        nodes.answering_client()
        called_ns = time.monotonic_ns()
        outcome, reply = nodes.attempt(command)
        operation: dict[str, Any] = {"store": "vs", "key": key, "request": request, "called_ns": called_ns}
        if outcome is Outcome.ACKNOWLEDGED:
            answer = {"content": reply and int(reply)} if not is_write else {"sum": reply} if key == COUNTER else "done"
            operation["outcome"] = {"known": {"returned_ns": time.monotonic_ns(), "answer": answer}}
        else:
            operation["outcome"] = outcome.value
            self.errors[f"recorded commands: {outcome.value}"] += 1
        self.history.append(operation)
        return outcome is Outcome.ACKNOWLEDGED

    def recorder(self, url: str) -> Iterator[int]:
        with closing(Nodes([url], 0)) as nodes:
            for began_ns in self.rounds():
                if self.record(nodes, random.choice((*REGISTERS, COUNTER)), is_write=random.random() < 0.5):
                    yield began_ns

    def connect(self, node: Node) -> Redis:
        """A client with default settings, which resends a command after a lost connection."""
        return Redis(HOST, int(node.resp.split(":")[1]), password=self.key, ssl=True)

    @contextmanager
    def counting_errors(self, client: str) -> Iterator[None]:
        """Counts the errors that the loss of a node explains, and raises all others."""
        try:
            yield
        except AuthenticationError:  # redis-py takes it for a connection error
            raise
        except (ConnectionError, TimeoutError):
            self.errors[f"{client}: no connection"] += 1
        except ResponseError as error:
            self.errors[f"{client}: {outcome_of(error).value}"] += 1

    def writer(self, node: Node) -> Iterator[int]:
        with self.connect(node) as client:
            for began_ns in self.rounds():
                with self.counting_errors("writers"):
                    key, value = f"order:{next(self.numbers)}", str(began_ns)
                    client.set(key, value)
                    self.acknowledged[key] = value
                    assert client.get(key) == value.encode(), f"{key} was acknowledged, and is lost"
                    client.publish(CHANNEL, value)
                    yield began_ns

    def subscriber(self, node: Node) -> Iterator[int]:
        with self.connect(node) as client, closing(client.pubsub()) as subscription:
            subscription.subscribe(CHANNEL)
            while not self.is_over:
                with self.counting_errors("subscriber"):
                    if message := subscription.get_message(ignore_subscribe_messages=True, timeout=0.1):
                        yield int(message["data"])

    def sidekiq(self, stack: ExitStack, node: Node) -> Iterator[int]:
        environment = os.environ | {"REDIS_URL": node.url(self.key)}
        command = ["ruby", str(CLIENTS / "ruby/rounds.rb")]
        ruby = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        # On SIGTERM the program kills its worker.
        stack.callback(ruby.wait)
        stack.callback(ruby.terminate)
        assert ruby.stdout
        for began_ns in self.rounds():
            assert ruby.stdout.readline() == b"done\n", "the Sidekiq program has exited"
            yield began_ns
        ruby.terminate()


def restart(*nodes: Node) -> None:
    for node in nodes:
        node.start()
    wait_for("the restarted nodes to be ready", lambda: all(node.is_ready() for node in nodes))


def move(stack: ExitStack, source: Cluster, target: Cluster) -> list[Node]:
    """Moves the tenant, and kills both leaders before the handover. Returns the killed nodes."""
    urls = ",".join(f"rediss://{node.resp}" for node in target.nodes)
    insic = subprocess.Popen([*source.command, "keys", "move", TENANT, "--to", "target", "--to-redis-url", urls])
    stack.callback(insic.kill)

    def has_begun() -> bool:
        """Lets `insic` run only between two polls, so that a slow poll cannot miss the copy."""
        assert insic.poll() is None, f"the move exited with {insic.returncode} before the kills"
        insic.send_signal(signal.SIGCONT)
        time.sleep(0.01)
        insic.send_signal(signal.SIGSTOP)
        return source.json("keys", "show", TENANT).get("move_state") in ("leaving", "frozen")

    wait_for("the move to begin", has_begun)
    leaders = [source.leader(), target.leader()]
    for leader in leaders:
        leader.kill()
    insic.send_signal(signal.SIGCONT)
    assert insic.wait(2 * PATIENCE_SECONDS) == 0, "the move failed"
    return leaders


def check_at_target(application: Application, target: Cluster) -> None:
    with closing(Nodes([f"{node.url(application.key)}?ssl_ca_certs={target.ca}" for node in target.nodes], 0)) as nodes:
        for key in (*REGISTERS, COUNTER):
            for is_write in (False, True, False):
                wait_for("an answer at the target", partial(application.record, nodes, key, is_write))
        for batch in (BALLAST, application.acknowledged):
            for keys in (list(batch)[first : first + 500] for first in range(0, len(batch), 500)):
                values = nodes.insist(methodcaller("mget", keys))
                lost = [key for key, value in zip(keys, values, strict=True) if value != batch[key].encode()]
                assert not lost, f"acknowledged writes are lost: {lost}"


def run(stack: ExitStack, insid: Path, directory: Path, history: Path) -> None:
    os.environ["XDG_CONFIG_HOME"] = str(directory)
    source, target = Cluster(stack, insid, directory / "source"), Cluster(stack, insid, directory / "target")
    source.log_in()
    target.log_in()
    # The clients trust only the source's certificate.
    os.environ["SSL_CERT_FILE"] = str(source.ca)
    application = Application(source.json("keys", "create", TENANT)["key"])
    stack.callback(lambda: history.write_text("".join(f"{json.dumps(line)}\n" for line in application.history[:])))
    source.insic("limits", "set", TENANT, "--rate-per-second", "1000000")
    first = source.nodes[0]
    application.start("Sidekiq", application.sidekiq(stack, first))
    with closing(Nodes([first.url(application.key)], 0)) as nodes:
        for start in range(0, len(BALLAST), 500):
            nodes.insist(methodcaller("mset", dict(itertools.islice(BALLAST.items(), start, start + 500))))
    application.start("the subscriber", application.subscriber(first))
    for number, node in enumerate(source.nodes, 1):
        application.start(f"recorder {number}", application.recorder(node.url(application.key)))
        application.start(f"writer {number}", application.writer(node))
    application.await_progress("before the move")

    restart(*move(stack, source, target))
    application.await_progress("after the move")
    wait_for("the source to count each client", lambda: source.relayed() >= len(application.threads))

    first.kill()
    application.await_progress("while a node of the source is down", ["recorder 2", "writer 3"])
    restart(first)
    application.await_progress("after that node's restart")

    connections = {node: node.metric("insidb_redis_connections") or 0 for node in target.nodes}
    busiest = max(connections, key=connections.__getitem__)
    assert connections[busiest] > 0, "no node of the target has a relayed connection"
    busiest.kill()
    application.await_progress("while a node of the target is down")
    restart(busiest)
    application.await_progress("after that node's restart")

    application.stop()
    wait_for("the source to count no connection", lambda: source.relayed() == 0)
    source.insic("keys", "delete", "--if-moved", TENANT)
    check_at_target(application, target)
    counts = {"recorded": len(application.history), "acknowledged keys": len(application.acknowledged)}
    print(json.dumps(counts | {"errors": application.errors}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--insid", type=Path, required=True, help="the server; insic must be beside it")
    parser.add_argument("--history", type=Path, required=True, help="the file to write for insidb-oracle")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        run(stack, arguments.insid.resolve(), Path(directory), arguments.history)


if __name__ == "__main__":
    main()
