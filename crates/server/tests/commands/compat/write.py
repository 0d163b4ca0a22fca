#!/usr/bin/env python3
"""Writes data directories with a given `insid`, and what is in them, for the tests of later versions.

    write.py --insid PATH --version NAME

makes the folder NAME beside this script:

    node.tar.gz      one node, stopped in order
    killed.tar.gz    one node, killed with SIGKILL while clients wrote
    cluster.tar.gz   three nodes, killed the same way
    contents.json    what each of them holds

The directories hold instance secrets and API keys that were made for them alone.
"""

import argparse, http.client, json, os, pathlib, subprocess, tarfile, tempfile, threading, time

HERE = pathlib.Path(__file__).resolve().parent
BASE = "/db/api/v1"
# Small segments and early checkpoints: a directory of few megabytes has rows in the store file and in the log.
SETTINGS = {
    "INSIDB_LOG_SEGMENT_BYTES": str(1 << 20),
    "INSIDB_MAX_VALUE_SIZE": str(256 << 10),
    "INSIDB_CHECKPOINT_BYTES": str(1 << 16),
}
# Where the cluster's nodes take one another. Nobody listens there later, when a test starts the nodes elsewhere and they still
# look for one another at the old place. Port 1 needs root.
PEER = "127.77.0.{}:1"
CLUSTER_SECRET = "a secret for the stored directories alone"
WRITERS = 4
WRITES_BEFORE_KILL = 200

VALUES = {
    "greeting": "hello",
    "empty": "",
    "replaced": "second",
    "swapped": "new",
    "counter": "42",
    "odd/ä€😀\u0000\t\"'\\%2F&=+ \u007f\uffff\U0010ffff": "line 1\r\nline 2\u0000\u2028\"\\u0041\" ä€😀\U0010ffff ",
}
# Keys and values that are long: the text, and how often it is repeated.
LONG = [(["long key ", 300], ["v", 1]), (["large value", 1], ["0123456789abcde\n", 16_000])]
# How often the long ones are written, so that the log has several segments.
LONG_WRITES = 20
# How many numbered keys there are besides.
NUMBERED = 120


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--insid", type=pathlib.Path, required=True)
    arguments.add_argument("--version", required=True, help="the folder's name: a release, or a commit")
    arguments = arguments.parse_args()
    target = HERE / arguments.version
    target.mkdir(exist_ok=True)
    contents = {"cluster_secret": CLUSTER_SECRET}
    with tempfile.TemporaryDirectory() as scratch:
        for name, nodes, is_killed in [("node", 1, False), ("killed", 1, True), ("cluster", 3, True)]:
            directory = pathlib.Path(scratch) / name
            server = Server(arguments.insid.resolve(), directory, nodes)
            try:
                contents[name] = fill(server)
                if is_killed:
                    contents[name]["interrupted"] = write_until_killed(server, contents[name]["api_keys"][0]["key"])
                else:
                    server.stop()
            finally:
                server.kill()
            pack(directory, target / f"{name}.tar.gz")
    text = json.dumps(contents, indent=1, ensure_ascii=True)
    (target / "contents.json").write_text(text + "\n")


class Server:
    """One node by `insid dev`, or a cluster by `insid run`."""

    def __init__(self, insid, directory, nodes):
        self.children = []
        environment = {name: value for name, value in os.environ.items() if not name.startswith("INSIDB_")}
        self.insid, self.environment = insid, environment | SETTINGS | {"RUST_LOG": "error"}
        if nodes == 1:
            self.start("dev", "--data-dir", directory, *("--public", "127.0.0.1:0", "--private", "127.0.0.1:0"))
            self.addresses = [addresses(directory)]
            self.root_key = (directory / "root.key").read_text().strip()
        else:
            self.start_cluster(directory, nodes)

    def start(self, *arguments):
        command = [self.insid, *arguments]
        self.children.append(subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL))

    def start_cluster(self, directory, nodes):
        self.environment["INSIDB_INSTANCE_SECRET"] = CLUSTER_SECRET
        peers = [PEER.format(number + 1) for number in range(nodes)]
        self.addresses = []
        for number, peer in enumerate(peers):
            data = directory / f"node{number}"
            config = directory.with_name(f"{data.name}.toml")
            settings = {"data_dir": str(data), "public_address": "127.0.0.1:0", "private_address": "127.0.0.1:0", "peer_address": peer}
            # The first one founds the cluster.
            settings["join"] = peers if number > 0 else []
            directory.mkdir(exist_ok=True)
            config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
            self.start("run", "--config", config)
            self.addresses.append(addresses(data))
        root_key = subprocess.run([self.insid, "root-key", "--config", config], env=self.environment, capture_output=True, check=True)
        self.root_key = root_key.stdout.decode().strip()
        wait_for(lambda: self.voters() == nodes)

    def voters(self):
        """How many nodes vote in both groups."""
        status = ask(self.addresses[0]["private"], self.root_key, "GET", "/admin/cluster/status")
        roles = [{node[group]["role"] if node[group] else None for group in ("values", "cache")} for node in status["nodes"]]
        return sum(both <= {"leader", "voter"} for both in roles)

    def admin(self, path, body):
        return ask(self.addresses[0]["private"], self.root_key, "POST", f"/admin/{path}", body)

    def public(self, key, method, path, body=None):
        return ask(self.addresses[0]["public"], key, method, path, body)

    def stop(self):
        for child in self.children:
            child.terminate()
            assert child.wait(30) == 0

    def kill(self):
        for child in self.children:
            child.kill()
        for child in self.children:
            child.wait()


def addresses(directory):
    """Where a node listens, once it is ready."""
    found = json.loads(wait_for(lambda: read(directory / "addresses.json")))
    wait_for(lambda: is_ready(found["private"]))
    return found


def fill(server):
    """Two tenants with data, an expired API key, and keys, aliases and values that were deleted. Answers what is there."""
    full = create(server, "full")
    limits = {"bytes_on_disk": 5_000_000, "bytes_in_memory": 3_000_000, "rate_per_second_data_limit": 100_000}
    server.admin("limits/set", {"key_uuid": full["key_uuid"], "limits": limits})
    write = lambda path, **body: server.public(full["key"], "POST", path, body)
    for key, value in VALUES.items():
        if key == "counter":
            write("/vs/bump", key=key, value="45")
            write("/vs/bump", key=key, value="-3")
        elif key == "swapped":
            write("/vs/setnx", key=key, value="old")
            write("/vs/cas", key=key, old_value="old", new_value=value)
        else:
            write("/vs", key=key, value="first")
            write("/vs", key=key, value=value)
    for key, value in LONG * LONG_WRITES:
        write("/vs", key=key[0] * key[1], value=value[0] * value[1])
    for number in range(NUMBERED):
        write("/vs", **numbered("numbered/", number))
    write("/vs", key="deleted", value="x")
    server.public(full["key"], "DELETE", "/vs", {"key": "deleted"})
    aliases = [server.public(full["key"], "POST", "/alias/set")["alias"] for _ in range(3)]
    server.public(full["key"], "POST", "/alias/delete", {"alias": aliases[2]})

    small = create(server, "small ä€😀", expires_at="2199-12-31T23:59:59Z")
    server.public(small["key"], "POST", "/vs", {"key": "greeting", "value": "of another tenant"})
    deleted = create(server, "deleted")
    server.public(deleted["key"], "POST", "/vs", {"key": "greeting", "value": "x"})
    server.admin("api/delete", {"key_uuid": deleted["key_uuid"]})
    expired = create(server, "expired", expires_at="2020-01-01T00:00:00Z")

    full |= {"aliases": aliases[:2], "values": VALUES, "long": LONG, "numbered": {"numbered/": NUMBERED}}
    small |= {"aliases": [], "values": {"greeting": "of another tenant"}, "long": [], "numbered": {}}
    for tenant in (full, small):
        tenant["entity"] = server.admin("insight/entity", {"key_uuid": tenant["key_uuid"]})["entity"]
    return {"api_keys": [full, small], "refused_keys": [deleted["key"], expired["key"], aliases[2]]}


def numbered(prefix, number):
    return {"key": f"{prefix}{number:05}", "value": str(number) * 50}


def create(server, name, **options):
    made = server.admin("api/create", {"key_name": name} | options)
    return {"key": made["key"], "key_uuid": made["key_uuid"]}


def write_until_killed(server, key):
    """One client bumps a counter, and the others write numbered keys. Answers how many writes were acknowledged to each: one more
    may have been done."""
    acknowledged = [0] * WRITERS

    def write(writer):
        public = server.addresses[writer % len(server.addresses)]["public"]
        try:
            while True:
                number = acknowledged[writer]
                if writer == 0:
                    ask(public, key, "POST", "/vs/bump", {"key": "interrupted", "value": "1"})
                else:
                    ask(public, key, "POST", "/vs", numbered(f"interrupted/{writer}/", number))
                acknowledged[writer] += 1
        except (OSError, http.client.HTTPException, AssertionError):
            return

    threads = [threading.Thread(target=write, args=[writer]) for writer in range(WRITERS)]
    for thread in threads:
        thread.start()
    wait_for(lambda: min(acknowledged) >= WRITES_BEFORE_KILL)
    server.kill()
    for thread in threads:
        thread.join()
    written = {f"interrupted/{writer}/": count for writer, count in enumerate(acknowledged) if writer > 0}
    return {"bumps": acknowledged[0], "numbered": written}


def ask(address, key, method, path, body=None):
    """One request that must succeed; the answer's JSON."""
    host, port = address.rsplit(":", 1)
    connection = http.client.HTTPConnection(host, int(port), timeout=30)
    try:
        connection.request(method, BASE + path, json.dumps(body or {}), {"Authorization": f"Bearer {key}"})
        answer = connection.getresponse()
        text = answer.read()
    finally:
        connection.close()
    assert answer.status == 200, f"{method} {path}: {answer.status} {text[:200]}"
    return json.loads(text) if text else None


def is_ready(address):
    try:
        ask(address, "", "GET", "/readyz")
        return True
    except json.JSONDecodeError:
        return True
    except (OSError, http.client.HTTPException, AssertionError):
        return False


def read(path):
    return path.read_text() if path.exists() else ""


def wait_for(condition):
    deadline = time.monotonic() + 60
    while not (found := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)
    return found


def pack(directory, archive):
    def anonymous(member):
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(archive, "w:gz", compresslevel=9) as tar:
        tar.add(directory, arcname=".", filter=anonymous)


if __name__ == "__main__":
    main()
