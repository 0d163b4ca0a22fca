"""The cost of the relay: a moved tenant's Redis commands through the source, beside the same commands at the target"""

import contextlib
import ssl
import statistics
from dataclasses import replace
from typing import Any

import pipelines
import resp
from local import Cluster
from pipelines import COMMANDS, CONNECTIONS, VALUE_BYTES
from processes import ENVIRONMENT, output, program
from report import Table
from resp import KEYS, Series, Target

needs = ("insic",)
RATES = ("get", "get, pipelines of 16", "durable set", "durable set, pipelines of 16")
LATENCIES = ("get", "durable set")
TRANSPORTS = {"plain": False, "TLS": True}


def estimate(arguments: Any) -> float:
    return 10 + arguments.rounds * (1 + 2 * len(TRANSPORTS) * len(RATES + LATENCIES) * (arguments.seconds + 0.2))


def run(context: Any) -> list[Table]:
    with contextlib.ExitStack() as stack:
        paths = {transport: moved_tenant(stack, context, transport) for transport in TRANSPORTS}

        def pairs(loads: tuple[str, ...], connections: int) -> dict[str, list[Series]]:
            return {f"{what}, {transport}": [Series(f"{what}, {transport}, {path}, {connections} connections", target, COMMANDS[what], connections)
                                             for path, target in targets.items()]
                    for transport, targets in paths.items() for what in loads}

        rates, latencies = pairs(RATES, CONNECTIONS), pairs(LATENCIES, 1)
        resp.rounds(context, [series for pair in (*rates.values(), *latencies.values()) for series in pair])
    return [Table(f"{CONNECTIONS} connections, {KEYS:,} keys, values of {VALUE_BYTES} bytes",
                  [("what", "what", None), ("direct /s", "theirs", 0), ("relayed /s", "ours", 0), ("ratio", "ratio", 2),
                   ("ratio by round", "spread", None), ("direct CPU us", "theirs_cpu_us", 1), ("relayed CPU us", "ours_cpu_us", 1),
                   ("generator % direct", "theirs_generator", 0), ("generator % relayed", "ours_generator", 0)],
                  [pipelines.compare(what, *pair) for what, pair in rates.items()]),
            Table("One connection: the mean time of a command",
                  [("what", "what", None), ("direct us", "direct", 0), ("relayed us", "relayed", 0), ("added us", "added", 0)],
                  [latency(what, *pair) for what, pair in latencies.items()])]


def moved_tenant(stack: contextlib.ExitStack, context: Any, transport: str) -> dict[str, Target]:
    """Moves a tenant between two new nodes, and returns both paths to it. With TLS, both legs of the relay have TLS."""
    home, has_tls = context.scratch / transport, TRANSPORTS[transport]
    certificate, secure, settings = home / "tls.crt", "s" if has_tls else "", {}
    home.mkdir()
    if has_tls:
        # This command is run only for its certificate.
        output([program("insid"), "init", "--data-dir", home, "--certificate-for", "127.0.0.1"], 30)
        settings = {"public_tls_certificate": certificate, "public_tls_key": home / "tls.key"}
    environment, clusters = ENVIRONMENT | {"XDG_CONFIG_HOME": str(home)}, []
    for profile in ("source", "target"):
        (home / profile).mkdir()
        clusters.append(cluster := stack.enter_context(Cluster(home / profile, 1, settings)))
        output([program("insic"), "login", "--profile", profile, "--key", cluster.root, "--url", f"http{secure}://{cluster.nodes[0].public}",
                "--admin-url", f"http://{cluster.nodes[0].private}", *(("--ca", certificate) if has_tls else ())], 30, environment)
    source, target = clusters
    output([program("insic"), "--profile", "source", "keys", "move", source.key, "--to", "target",
            "--to-redis-url", f"redis{secure}://{target.nodes[0].resp}"], 60, environment)
    direct = Target([target.nodes[0].resp], source.processes() + target.processes(), source.key,
                    ssl.create_default_context(cafile=certificate) if has_tls else None)
    pipelines.fill(direct)
    return {"relayed": replace(direct, addresses=[source.nodes[0].resp]), "direct": direct}


def latency(what: str, relayed: Series, direct: Series) -> dict[str, Any]:
    """The medians over the rounds. One connection sends one command at a time, so the mean time is the inverse of the rate."""
    times = [(1e6 / far.rate, 1e6 / near.rate) for far, near in zip(relayed.runs, direct.runs)]
    if not times:
        return {"what": f"{what}: no result"}
    return {"what": what, "relayed": statistics.median(far for far, _ in times), "direct": statistics.median(near for _, near in times),
            "added": statistics.median(far - near for far, near in times)}
