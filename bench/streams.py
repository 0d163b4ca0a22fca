"""Producers and consumers of one stream on one node, beside Valkey or Redis"""

import os
from typing import Any

import pipelines
from pipelines import CONNECTIONS, VALUE, VALUE_BYTES, VALUE_STORE, Rival
from report import Table
from resp import READ_BYTES, Command, Connections, Failed, Load, Target

needs = ()
# The backlog lasts for this many deliveries a second.
DELIVERY_RATE_MAX, FILL_ENTRIES = 80_000, 200
FILL = "for n = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'job', ARGV[2]) end return 1"
XACK, ID_LINE = b"*4\r\n$4\r\nXACK\r\n$4\r\njobs\r\n$7\r\nworkers\r\n$%d\r\n%b\r\n", 7


class Consumers(Connections):
    """Answers each delivery with its XACK. An operation is complete when that has succeeded."""

    def receive(self, descriptor: int) -> bool:
        reply = self.partial[descriptor] + (data := os.read(descriptor, READ_BYTES))
        self.partial[descriptor] = b""
        if reply == b":1\r\n":
            return True
        if not data or reply.startswith((b"-", b":0", b"*-1")):
            raise Failed(f"expected a delivery or its acknowledgement, but got {reply!r}")
        if len(lines := reply.split(b"\r\n")) > self.lines:
            os.write(descriptor, XACK % (len(lines[ID_LINE]), lines[ID_LINE]))
        else:
            self.partial[descriptor] = reply
        return False


XREADGROUP = Command(("XREADGROUP", "GROUP", "workers", "worker", "COUNT", "1", "STREAMS", "jobs", ">"), lines=13)
LOADS = {
    "durable set": Load(VALUE_STORE, (pipelines.SET,)),
    "durable XADD": Load(VALUE_STORE, (Command(("XADD", "log", "*", "job", VALUE), lines=2),)),
    "durable XADD with MAXLEN ~ 10000": Load(VALUE_STORE, (Command(("XADD", "capped", "MAXLEN", "~", "10000", "*", "job", VALUE), lines=2),)),
    "durable XREADGROUP, then XACK": Load(VALUE_STORE, (XREADGROUP,), driver=Consumers),
}


def estimate(arguments: Any) -> float:
    return arguments.rounds * (1 + 2 * arguments.seconds + len(LOADS) * 2 * (arguments.seconds + 0.3))


def run(context: Any) -> list[Table]:
    def fill(target: Target) -> None:
        client = target.connect(target.addresses[0], VALUE_STORE)
        client.ask("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")
        for _ in range(DELIVERY_RATE_MAX * context.arguments.rounds * context.arguments.seconds // FILL_ENTRIES):
            client.ask("EVAL", FILL, "1", "jobs", str(FILL_ENTRIES), VALUE)

    rival = Rival.find(context)
    plain, *rows = pipelines.measure(context, rival, LOADS, fill).values()
    for row in rows:
        if "ratio" in row and "ratio" in plain:
            row["of_set"] = row["ratio"] / plain["ratio"]
    return [Table(f"{CONNECTIONS} connections, values of {VALUE_BYTES} bytes (goal: at least 0.7 of the set's ratio)",
                  [*pipelines.columns(rival), ("of the set's ratio", "of_set", 2)], [plain, *rows])]
