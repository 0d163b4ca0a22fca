"""Moves tenants between the stored cluster and another one, and leaves a tenant in each state of a move."""

from dataclasses import dataclass

import record_collections
import record_streams
from record_cluster import DAY_MS, ROOT, Cluster, Json, Request

# The source only names this URL in its answers.
URLS = ["https://target.example:8080"]


@dataclass
class Move:
    """The steps of `insic keys move`."""

    source: Cluster
    target: Cluster
    key: str
    uuid: str
    move_id: str
    bookmark: str

    def step(self, cluster: Cluster, step: str, **fields: object) -> Json:
        if step not in ("status", "read", "freeze", "write", "admit"):
            fields["move_id"] = self.move_id
        status: Json = cluster.admin("api/move", key_uuid=self.uuid, step=step, **fields)
        return status

    def carry(self, step: str) -> bool:
        """Carries one parcel. Returns whether the copy is current."""
        read = self.step(self.source, step, bookmark=self.bookmark)
        self.bookmark = self.step(self.target, "write", parcel=read["parcel"]).get("bookmark", "")
        return bool(read["is_current"])

    def copy(self) -> None:
        while not self.carry("read"):
            pass

    def relay(self) -> None:
        """Makes the source relay the tenant's Redis connections after the move."""
        target = {"cluster_id": self.move_id.split(":")[0], "urls": [f"redis://{self.target.address(0, 'resp')}"]}
        self.step(self.source, "probe", **target)
        self.step(self.target, "admit", relay_proof=self.step(self.source, "relay", **target)["relay_proof"])

    def freeze(self) -> str:
        """Returns the last parcel."""
        return str(self.step(self.source, "freeze", bookmark=self.bookmark)["parcel"])

    def finish(self) -> None:
        assert self.step(self.target, "write", parcel=self.freeze())["has_taken_over"]
        self.step(self.source, "finish", urls=URLS)


def begin(source: Cluster, target: Cluster, name: str, is_large: bool = False) -> Move:
    """Creates a tenant and copies it. Some of its keys change meanwhile."""
    key = source.tenant(name)
    source.expect(200, Request(key, "/alias/grant", {"name": "worker", "read": [""]}))
    source.expect(200, Request(key, "/vs", {"key": "once", "value": "v"}, {"Idempotency-Key": "moved"}))
    source.redis(key, 0, [f"SET expiring v PX {DAY_MS}", "SET deleted v", "HSET small a 1"])
    source.expect(200, Request(key, "/redis/0", ["INCR", "received"], {"Idempotency-Key": "receipt"}))
    if is_large:
        record_collections.write_large(source, key, 0, "large")
        record_streams.write_group(source, key, 0, "stream")
        source.admin("limits/set", key_uuid=name, limits={"connections": 30})
    status = source.admin("api/move", key_uuid=name, step="status")
    expected = target.admin("api/move", key_uuid=status["key_uuid"], step="expect", identity=status["identity"])
    move = Move(source, target, key, status["key_uuid"], expected["move_id"], expected["bookmark"])
    move.step(source, "leave")
    move.copy()
    source.redis(key, 0, ["DEL deleted", "HSET small b 2", "ZADD large/zset 7 member-001", "LPOP large/list"])
    if is_large:
        source.redis(key, 0, ["XACK stream first 8-0", "XCLAIM stream first grace 0 9-0 JUSTID"])
    move.copy()
    return move


def run(cluster: Cluster, other: Cluster) -> tuple[list[Request], list[Request]]:
    """Returns the requests that show the tenants' states, and those that end their moves later."""
    operator = cluster.admin("operators/create", name="mover", role="admin")["key"]
    leaving, frozen, moved, stayed = (begin(cluster, other, name) for name in ("leaving", "frozen", "moved", "stayed"))
    arrived, arriving = (begin(other, cluster, name, is_large=True) for name in ("arrived", "arriving"))
    cancelled, discarded = (begin(other, cluster, name) for name in ("cancelled", "discarded"))
    for move in leaving, moved, stayed, arrived, arriving:
        move.relay()
    stayed.step(cluster, "relay")
    for move in frozen, stayed:
        move.freeze()
    for move in moved, arrived:
        move.finish()
    for move, end in (stayed, "cancel"), (cancelled, "cancel"), (discarded, "discard"):
        move.step(move.target, end)
        move.step(move.source, "stay")
    other.redis(arrived.key, 0, ["SET relayed v"])
    assert arrived.step(cluster, "cancel")["has_taken_over"]
    cluster.expect(409, Request(ROOT, "/admin/api/delete", {"key_uuid": frozen.uuid}))

    moves = leaving, frozen, moved, stayed, arrived, arriving, cancelled, discarded
    requests = [Request(operator, "/admin/insight/entity", {"key_uuid": move.uuid}) for move in moves]
    requests += [Request(move.key, "/vs?key=once") for move in (leaving, moved, stayed, discarded)]
    requests += [*record_collections.read_all(cluster, arrived.key), Request(arrived.key, "/rights")]
    requests.append(Request(arrived.key, "/vs", {"key": "once", "value": "v"}, {"Idempotency-Key": "moved"}))

    def step(move: Move, **body: str) -> Request:
        return Request(operator, "/admin/api/move", {"key_uuid": move.uuid, **body})

    requests += [step(move, step="status") for move in (leaving, moved, stayed)]
    requests.append(record_streams.read_group(arrived.key, "stream"))
    requests.append(Request(arrived.key, "/redis/0/pipeline", [["GET", "received"], ["GET", "relayed"]]))
    read = "HGETALL small; ZRANK large/zset member-001; LLEN large/list; EXISTS deleted expiring"
    takeover = [step(arriving, step="write", parcel=arriving.freeze()), record_collections.pipeline(arriving.key, read)]
    takeover.append(record_streams.read_group(arriving.key, "stream"))
    for request in takeover:
        request.needs_cluster_id = True
    thaw = [step(frozen, step="stay", move_id=frozen.move_id), record_collections.pipeline(frozen.key, read)]
    return requests, takeover + thaw
