#!/usr/bin/env python3
"""Checks the programs themselves: they must pass against Redis, and must notice a server that breaks its promises.

Starts servers of its own (`redis-server` must be installed) and needs the packages of `python/requirements.txt`.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import redis

from faulty_proxy import Behaviour, Proxy

PYTHON = Path(__file__).parent / "python"
DURABLE = ["--appendonly", "yes", "--appendfsync", "always"]
KEYS_BETWEEN_KILLS = 300


def url(port: int) -> str:
    return f"redis://:x@127.0.0.1:{port}/0"


class Server:
    """A Redis on a free port, with its data in a directory of its own."""

    def __init__(self, directory: str, options: list[str], program: str = "redis-server") -> None:
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port: int = free.getsockname()[1]
        self.command = [program, "--port", str(self.port), "--bind", "127.0.0.1", "--dir", directory]
        self.command += ["--save", "", "--requirepass", "x", *options]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)
        self.wait_for_keys(0)

    def kill(self) -> None:
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def wait_for_keys(self, count: int) -> None:
        deadline = time.monotonic() + 60
        with redis.Redis.from_url(url(self.port)) as client:
            while True:
                try:
                    if client.dbsize() >= count:
                        return
                except redis.ConnectionError:
                    if self.process.poll() is not None:
                        raise
                if time.monotonic() > deadline:
                    raise TimeoutError(f"Redis did not have {count} keys after 60 s")
                time.sleep(0.02)


class Case(NamedTuple):
    what: str
    program: str
    says: str = ""  # the failure that must be found; none unless given
    options: list[str] = []
    kills: int = 0
    behaviour: Behaviour | None = None


CASES = [
    Case("the everyday jobs pass", "everyday"),
    Case("nothing is lost without a fault", "failover"),
    Case("nothing is lost by a durable server that is killed", "failover", options=DURABLE, kills=3),
    Case("refusals and unknown outcomes are told apart", "failover", behaviour=Behaviour.HONEST),
    Case("a server without persistence loses writes", "failover", "acknowledged writes", kills=1),
    Case("a refused write is done", "failover", "refused, and yet done", behaviour=Behaviour.DOES_WHAT_IT_REFUSES),
    Case("a lock is held twice", "failover", "held the lock at once", behaviour=Behaviour.GRANTS_HELD_LOCKS),
]


def passes(case: Case, command: list[str]) -> bool:
    """Runs a program against a new server, which is killed and started again as often as the case says."""
    with tempfile.TemporaryDirectory() as directory:
        server = Server(directory, case.options)
        try:
            port = server.port if case.behaviour is None else Proxy(server.port, case.behaviour).port
            program = subprocess.Popen([*command, "--url", url(port)], stdout=subprocess.PIPE, text=True)
            for kill in range(case.kills):
                # A server without persistence begins at zero each time.
                server.wait_for_keys(KEYS_BETWEEN_KILLS * (kill + 1 if case.options else 1))
                server.kill()
                server.start()
            output, _ = program.communicate(timeout=300)
        finally:
            server.kill()
    print(output, end="")
    return program.returncode == (1 if case.says else 0) and case.says in output


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, help="a copy of the folder `node` in which `npm ci` has run")
    arguments = parser.parse_args()
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
    folders = {"python": (PYTHON, ".py", sys.executable)}
    if arguments.node:
        folders["node"] = (arguments.node, ".mjs", "node")
    results = []
    for language, (folder, ending, interpreter) in folders.items():
        for case in CASES:
            results.append(passes(case, [interpreter, str(folder / f"{case.program}{ending}")]))
            print(f"{'ok  ' if results[-1] else 'FAIL'} {language}: {case.what}", flush=True)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
