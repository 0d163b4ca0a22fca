"""Redis clients on three nodes: one busy key beside many keys, and durable writes beside Valkey with two replicas and WAITAOF"""

import contextlib
import statistics
from dataclasses import replace
from typing import Any

import pipelines
import resp
from local import Cluster
from pipelines import (
    CACHE,
    LIMITER,
    LIMITER_ONE_KEY,
    SET,
    SYNC_ALWAYS,
    VALUE_BYTES,
    VALUE_STORE,
    Rival,
)
from report import Table
from resp import KEYS, Command, Load, Series, Target

NODES = 3
CONNECTIONS = 21 * NODES
needs = ()

# Each store's database, and its name in `Cluster.leader`.
STORES = {"Value Store": (VALUE_STORE, "vs"), "Cache": (CACHE, "cache")}
KEY_SETS = {"many keys": LIMITER, "one key": LIMITER_ONE_KEY}
WRITES = {"set": SET, "limiter script": LIMITER}
# With a timeout of 0, both reply only when their condition holds. The primary and one replica are a majority.
WAITAOF, WAIT = Command(("WAITAOF", "1", "1", "0"), lines=3), Command(("WAIT", "1", "0"))
WAITAOF_SINCE = (7, 2)


def estimate(arguments: Any) -> float:
    return 15 + arguments.rounds * (1 + (len(STORES) * len(KEY_SETS) + 4 * len(WRITES)) * (arguments.seconds + 0.3))


def run(context: Any) -> list[Table]:
    rival = Rival.find(context)
    waits = supported_waits(context, rival)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(context.scratch, NODES))
        leaders = {store: cluster.leader(group) for store, (_, group) in STORES.items()}
        everywhere = {store: leader_first(cluster, leader) for store, leader in leaders.items()}
        busy = {(store, keys): Series(f"{store}, {keys}", everywhere[store], Load(database, (script,)), CONNECTIONS)
                for store, (database, _) in STORES.items() for keys, script in KEY_SETS.items()}

        three, primary = everywhere["Value Store"], primary_with_replicas(stack, context, rival, waits[0])
        for target in (three, primary):
            pipelines.fill(target)
        clients = {"at the leader": replace(three, addresses=three.addresses[:1]), "at all nodes": three}
        ours = {(what, where): Series(f"{what}, InsiDB, clients {where}", target, Load(VALUE_STORE, (write,)), CONNECTIONS)
                for what, write in WRITES.items() for where, target in clients.items()}
        theirs = {(what, wait): Series(f"{what}, {rival.name}, {wait.words[0]}", primary, Load(VALUE_STORE, (write, wait)), CONNECTIONS)
                  for what, write in WRITES.items() for wait in waits}

        # Series that are compared run one after the other.
        writes = sorted([*ours.values(), *theirs.values()], key=lambda series: series.load.commands[0].words)
        resp.rounds(context, [*busy.values(), *writes])
        for store, (_, group) in STORES.items():
            if cluster.leader(group) is not leaders[store]:
                context.fail(f"the leader of the {store} changed, so the figures for leader and followers are invalid")

    def beside(wait: Command, title: str) -> Table:
        rows = [pipelines.compare(f"{what}, clients {where}", series, theirs.get((what, wait))) for (what, where), series in ours.items()]
        return Table(f"{title}: three nodes beside {rival.name} with two replicas and `{' '.join(wait.words)}`", pipelines.columns(rival), rows)

    return [busy_key(busy), beside(WAITAOF, "Equal promises"), beside(WAIT, "For reference")]


def supported_waits(context: Any, rival: Rival) -> list[Command]:
    """The commands that the rival has for awaiting its replicas, the strongest first."""
    context.note(f"{CONNECTIONS} connections, {KEYS:,} keys, values of {VALUE_BYTES} bytes. CPU time is the sum over three servers.")
    context.note(f"All {rival.name} servers run with `appendfsync always`. Clients send each write together with WAITAOF or WAIT, and "
                 "the write counts when both replies have arrived. WAIT does not promise that a replica has synced the write.")
    if tuple(map(int, rival.version.split("."))) >= WAITAOF_SINCE:
        context.note(f"WAITAOF can wait for a replica's periodic acknowledgement, which leaves {rival.name} idle. Compare the CPU times too.")
        return [WAITAOF, WAIT]
    context.note(f"NOT MEASURED: {rival.name} {rival.version} has no WAITAOF, so the comparison at equal promises shows only InsiDB. "
                 "Install Valkey as bench/README.md explains.")
    return [WAIT]


def leader_first(cluster: Cluster, leader: Any) -> Target:
    nodes = sorted(cluster.nodes, key=lambda node: node is not leader)
    return Target([node.resp for node in nodes], cluster.processes(), cluster.key)


def primary_with_replicas(stack: contextlib.ExitStack, context: Any, rival: Rival, wait: Command) -> Target:
    """Returns when both replicas have acknowledged a write."""
    primary = rival.start(stack, context, "primary", *SYNC_ALWAYS, "--repl-diskless-sync-delay", "0")
    [address] = primary.addresses
    replicas = [rival.start(stack, context, f"replica{number}", *SYNC_ALWAYS, "--replicaof", *address.split(":")) for number in range(1, NODES)]
    client = primary.connect(address, VALUE_STORE)
    client.set("ready", "1")
    try:
        client.ask(*wait.words[:-2], str(len(replicas)), "0")
    except TimeoutError:
        raise SystemExit(f"the replicas of {rival.name} acknowledged no write within {resp.REPLY_TIMEOUT_S} s") from None
    return Target([address], [process for server in (primary, *replicas) for process in server.processes])


def busy_key(busy: dict[tuple[str, str], Series]) -> Table:
    rows = []
    for (store, keys), series in busy.items():
        row: dict[str, Any] = {"what": f"{store}, {keys}" + (": FAILED" if series.has_failed else "")}
        if runs := series.runs:
            fairness = [min(run.rates) / max(run.rates) for run in runs]
            row |= {"rate": statistics.median(run.rate for run in runs), "fairness": statistics.median(fairness),
                    "fairness_lowest": min(fairness), "cpu_us": statistics.median(run.cpu_us for run in runs),
                    "generator": statistics.median(run.generator for run in runs)}
            for place, node in enumerate(("leader", "follower_1", "follower_2")):
                row[node] = statistics.median(run.rates[place] for run in runs)
        if keys == "one key" and (ratios := [one.rate / many.rate for one, many in zip(runs, busy[store, "many keys"].runs)]):
            row["ratio"] = statistics.median(ratios)
        rows.append(row)
    columns = [("what", "what", None), ("/s", "rate", 0), ("one key / many keys", "ratio", 2), ("leader /s", "leader", 0),
               ("follower 1 /s", "follower_1", 0), ("follower 2 /s", "follower_2", 0), ("slowest / fastest node", "fairness", 2),
               ("in the worst round", "fairness_lowest", 2), ("CPU us", "cpu_us", 1), ("generator %", "generator", 0)]
    return Table(f"The limiter script, with {CONNECTIONS // NODES} connections at each of three nodes", columns, rows)
