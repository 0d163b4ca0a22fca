import argparse
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import sentinel
from sentinel import haproxy, links
from sentinel.clusters import Cluster, InsiDB, Valkey, call
from sentinel.faults import FAULTS, await_work
from sentinel.libraries import DISTURBED, INSTALLED, KINDS, LOST, PASSED, Library

LOG_LINES = 8


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("sentinel", None, sentinel.__doc__, formatter_class=argparse.RawTextHelpFormatter)
    servers, add = parser.add_mutually_exclusive_group(required=True), parser.add_argument
    servers.add_argument("--insid", type=Path, metavar="PROGRAM")
    servers.add_argument("--valkey", metavar="PROGRAM", help="measure this valkey-server, which may lose writes")
    add("faults", nargs="+", choices=FAULTS, help="kill -9, SIGSTOP, a cut from the other nodes, a rolling restart")
    add("--haproxy", action="store_true", help="give the clients a plain URL instead of Sentinels")
    add("--timeouts", action="store_true", help="give the clients the settings for a silent master")
    add("--library", action="append", choices=KINDS, help="only these libraries")
    add("--node", type=Path, default=Path(sys.prefix).parent / "node", help="the installed copy of the folder `node`")
    arguments = parser.parse_args()
    if arguments.valkey and arguments.haproxy:
        parser.error("--haproxy needs --insid")
    return arguments


def report(cluster: Cluster, library: Library, fault: str, start: float, end: float) -> int:
    """Prints what the library has seen of a fault, and returns the exit code for that."""
    written = [f"{library.name}:{line.text}" for line in library.lines["wrote"] if start <= line.arrival < end]
    found = call(cluster.master().resp, cluster.password, "EXISTS", *written)
    lost = len(written) - found
    errors = [line.text for line in library.lines["error"] if start <= line.arrival < end]
    pauses = ", ".join(f"{event} {library.pause(event, start, end):.1f} s" for event in library.kind.events)
    example = f", such as: {errors[0]:.100}" if errors else ""
    print(f"{fault} {library.name}: pauses {pauses}; {lost} of {len(written)} lost; {len(errors)} errors{example}")
    return LOST if lost else DISTURBED if errors and fault == "restart" and library.kind.retries else PASSED


def run(stack: ExitStack, arguments: argparse.Namespace, directory: Path) -> int:
    if "cut" in arguments.faults:
        links.enter_namespace()
    cluster: Cluster
    if arguments.valkey:
        cluster = Valkey(stack, arguments.valkey, directory)
    else:
        cluster = InsiDB(arguments.insid, directory, haproxy.DRAIN_MS if arguments.haproxy else 0)
    if "cut" in arguments.faults:
        links.mark(cluster.nodes)
    cluster.start(stack)
    master = cluster.master()
    # The worst case: clients first ask the Sentinel that fails with the master.
    nodes = sorted(cluster.nodes, key=lambda node: node is not master)
    settings = {"REDIS_PASSWORD": cluster.password, "REDIS_TIMEOUTS": "1" if arguments.timeouts else ""}
    settings["REDIS_PORTS"] = ",".join(str(node.resp) for node in nodes)
    if arguments.haproxy:
        port = haproxy.start(stack, cluster, directory)
        settings |= {"REDIS_SENTINELS": "", "REDIS_URL": f"redis://:{cluster.password}@127.0.0.1:{port}/0"}
    else:
        settings |= {"REDIS_SENTINELS": ",".join(f"127.0.0.1:{node.sentinel}" for node in nodes), "REDIS_URL": ""}
    libraries = [Library(stack, name, settings, arguments.node, directory) for name in arguments.library or INSTALLED]
    await_work(libraries)
    times = [time.time()]
    for fault in arguments.faults:
        await_work(libraries)
        FAULTS[fault](cluster, libraries)
        cluster.master()
        await_work(libraries)
        times.append(time.time())
    periods = zip(arguments.faults, times, times[1:], strict=False)
    results = [report(cluster, library, *period) for period in periods for library in libraries]
    return PASSED if arguments.valkey else max(results)


def main() -> int:
    arguments, code = parse(), DISTURBED
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory() as directory:
        try:
            with ExitStack() as stack:
                code = run(stack, arguments, Path(directory))
        finally:
            for log in [] if code == PASSED else sorted(Path(directory).glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-LOG_LINES:], sep="\n", file=sys.stderr)
    return code


sys.exit(main())
