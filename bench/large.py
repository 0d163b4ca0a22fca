"""A large store beside a small one: rates, disk, bytes written, latency, an orderly stop, and a start after SIGKILL"""

import json, os, pathlib, signal, subprocess, time

import load, peers
from expiry import resp_port
from fill import fill_redis, settle
from operations import named
from processes import ENVIRONMENT, OutOfTime, end_with_parent, output, program
from report import Table
from startup import start

KEYS, KEY_BYTES, VALUE_BYTES, CONNECTIONS = [10_000, 10_000_000], 20, 100, 64
# Sets at full speed, until what is written to the disk for them has become steady.
CHURN_S = 120
OPEN_LOOP_S = 60
BEFORE_END_S = 10
READS = {"get": "get", "page": "iterate 100 after"}
needs = ("wrk", "insic")
COLUMNS = [("keys", "keys", 0), ("sets/s", "set", 0), ("gets/s", "get", 0), ("pages of 100 keys/s", "page", 0),
           ("disk, of the data", "disk", 2), ("bytes written for each byte set", "written", 1), ("p99.9 ms of sets at half the rate", "p999", 2),
           ("stop after SIGTERM, s", "stop", 2), ("start after that, s", "start", 2), ("start after SIGKILL, s", "restart", 2),
           ("resident, MiB", "resident_mib", 0)]


def estimate(arguments):
    counts = arguments.keys or KEYS
    return sum(count / 100_000 + CHURN_S + 2 * arguments.seconds + OPEN_LOOP_S + 4 * BEFORE_END_S for count in counts)


def run(context):
    rows = []
    try:
        for count in context.arguments.keys or KEYS:
            rows.append({"keys": count})
            measure(context, count, rows[-1])
    except OutOfTime:
        context.note("The time was over before all was measured.")
    ratios = {field: rows[-1][field] / rows[0][field] for _, field, _ in COLUMNS if all(row.get(field) for row in (rows[0], rows[-1]))}
    columns = [(heading, field, digits) for heading, field, digits in COLUMNS]
    return [Table(f"{CONNECTIONS} connections, values of {VALUE_BYTES} bytes", columns, rows),
            Table("The last to the first", [(heading, field, 2) for heading, field, _ in columns], [ratios])]


def measure(context, count, row):
    """Adds what it finds to `row` one by one."""
    scratch = context.scratch / str(count)
    scratch.mkdir()
    client = load.Client(scratch, context.deadline)
    with peers.One("insid", scratch) as node:
        fill_redis(resp_port(scratch), count, VALUE_BYTES, context.deadline, node.api_keys[0])
        settle(node, context.deadline)
        written_before = device_written_bytes(scratch)
        churn = client.run(node, named("set"), count, VALUE_BYTES, CONNECTIONS, CHURN_S)
        settle(node, context.deadline)
        row["set"] = churn["rate"]
        given = churn["requests"] * (KEY_BYTES + VALUE_BYTES)
        row["written"] = (device_written_bytes(scratch) - written_before) / given
        data = scratch / "insid"
        row["disk"] = disk_bytes(data / "store") / (count * (KEY_BYTES + VALUE_BYTES))
        for field, name in READS.items():
            row[field] = client.run(node, named(name), count, VALUE_BYTES, CONNECTIONS, context.arguments.seconds)["rate"]
        row["resident_mib"] = node.resident_bytes() / (1 << 20)
        print(f"  {row}", flush=True)
        row["p999"] = open_loop_ms(context, node, count, int(row["set"] / 2))
        row["stop"] = ended_under_load(context, node, scratch, count, signal.SIGTERM)
        row["start"] = start(node, data, {})
        ended_under_load(context, node, scratch, count, signal.SIGKILL)
        row["restart"] = start(node, data, {})
    print(f"  {row}", flush=True)


def open_loop_ms(context, node, count, rate):
    """The p99.9 of sets that are due at this rate. They go to as many keys of their own."""
    if context.deadline.is_past(OPEN_LOOP_S):
        raise OutOfTime
    keys = context.scratch / "insic.keys"
    keys.write_text("\n".join(node.api_keys) + "\n")
    command = [program("insic"), "--json", "--url", f"http://{node.address}", "bench", "--op", "set", "--no-fill", "--keys", count,
               "--value-size", VALUE_BYTES, "--connections", CONNECTIONS, "--api-keys-file", keys, "--duration", f"{OPEN_LOOP_S}s",
               "--rate", rate]
    return json.loads(output(command, 10 * OPEN_LOOP_S))["latency_us"]["p99_9"] / 1e3


def device_written_bytes(folder):
    """What was written to the disk under this folder so far, by anybody. What the kernel counts for a process is too much where
    the page cache has large folios: each write then counts as a whole one."""
    device = os.stat(folder).st_dev
    sectors_written = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    return int(sectors_written) * 512


def disk_bytes(folder):
    """What the files take, in whole blocks."""
    return sum(path.stat().st_blocks * 512 for path in pathlib.Path(folder).iterdir())


def ended_under_load(context, node, scratch, count, kind):
    """Ends the node while it takes sets. Answers how many seconds that took."""
    path = load.script(scratch, node, named("set"), count, VALUE_BYTES)
    wrk = subprocess.Popen([str(word) for word in load.wrk_command(node.address, path, CONNECTIONS, 86_400)], env=ENVIRONMENT,
                           stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=end_with_parent)
    try:
        time.sleep(BEFORE_END_S)
        if context.deadline.is_past():
            raise OutOfTime
        began = time.monotonic()
        node.processes[0].child.send_signal(kind)
        node.processes[0].child.wait(120)
        return time.monotonic() - began
    finally:
        wrk.kill()
        wrk.wait()
