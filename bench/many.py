"""Many tenants on one node, beside a Valkey for each, and beside one tenant with as many connections"""

import contextlib
from dataclasses import replace
from typing import Any

import admin
import peers
import pipelines
import resp
from pipelines import GET, KEY, LIMITER, SET, SYNC_ALWAYS, VALUE, VALUE_STORE, Rival
from report import Table
from resp import NUMBER, Command, Load, Series, Target

needs = ()

TENANTS, KEYS = 200, 1_000
COMMANDS = {"durable set": SET, "get": GET, "durable HSET": Command(("HSET", f"user:{NUMBER}", "seen", "v" * 20)),
            "durable limiter script": LIMITER}
LOADS = {what: Load(VALUE_STORE, (command,), keys=KEYS) for what, command in COMMANDS.items()}


def estimate(arguments: Any) -> float:
    return 30 + arguments.rounds * (2 + len(LOADS) * 3 * (arguments.seconds + 0.5))


def run(context: Any) -> list[Table]:
    rival, count = Rival.find(context), (context.arguments.connections or [TENANTS])[0]
    context.note(f"{count} tenants, each with one connection and {KEYS:,} keys. Each {rival.name} syncs every write.")
    with contextlib.ExitStack() as stack:
        ours, single = (start_node(stack, context, name, tenants) for name, tenants in (("many", count), ("single", 1)))
        single = replace(single, tenants=list(single.tenants) * count)
        servers = [rival.start(stack, context, f"tenant{number}", *SYNC_ALWAYS) for number in range(count)]
        theirs = Target([server.addresses[0] for server in servers], [server.processes[0] for server in servers])
        for target in (ours, single, theirs):
            fill(target, 1 if target is single else count)
        sides = {what: [Series(f"{what}, {name}", target, load, count)
                        for name, target in (("InsiDB", ours), (rival.name, theirs), ("one tenant", single))]
                 for what, load in LOADS.items()}
        resp.rounds(context, [series for side in sides.values() for series in side])
    rows = [pipelines.compare(what, mine, others) | {"to_one": pipelines.compare(what, mine, one).get("ratio")}
            for what, (mine, others, one) in sides.items()]
    return [Table(f"{count} tenants", [*pipelines.columns(rival), ("ratio to one tenant", "to_one", 2)], rows)]


def start_node(stack: contextlib.ExitStack, context: Any, name: str, tenants: int) -> Target:
    process, addresses = peers.insid_dev(context.scratch / name, needs_resp=True)
    stack.callback(process.kill)
    keys = admin.create_keys(addresses["private"], peers.root_key(context.scratch / name), tenants)
    return Target([addresses["resp"]], [process], tenants=keys)


def fill(target: Target, tenants: int) -> None:
    pairs = [word for number in range(KEYS) for word in (KEY.replace(NUMBER, f"{number:012}"), VALUE)]
    for number in range(tenants):
        client = target.connect(target.addresses[number % len(target.addresses)], VALUE_STORE, number)
        with client.socket, client.answers:
            client.ask("MSET", *pairs)
