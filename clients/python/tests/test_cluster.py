import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from servers import Cluster, wait_for


@pytest.fixture(scope="module", params=["forward", "redirect"])
def nodes(request, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("three"), nodes=3, on_follower_write=request.param) as cluster:
        yield cluster


@pytest.fixture
def cluster(nodes):
    nodes.start()
    return nodes


def test_a_follower_alone_serves_writes(connect, cluster):
    db = connect(cluster.urls[cluster.leader() - 1], cluster.new_key(), tries_max=60)
    assert db.values.bump("n") == 1


def test_a_killed_leader_doubles_no_write_and_the_watch_resumes(connect, cluster):
    leader = cluster.leader()
    # The client begins at the leader, so its watch, mirror and writes all lose their node. The tries outlast an
    # election on a slow machine.
    db = connect(cluster.urls[leader:] + cluster.urls[:leader], cluster.new_key(), tries_max=60)
    watch, mirror, lock = db.values.watch("n"), db.values.mirror("n"), db.values.lock("lock", ttl_ms=600_000)
    sums, stop = [], threading.Event()

    def count():
        while not stop.is_set():
            sums.append(db.values.bump("n"))

    with ThreadPoolExecutor() as pool:
        counters = [pool.submit(count) for _ in range(4)]
        try:
            wait_for("writes before the kill", lambda: len(sums) >= 20)
            cluster.kill(leader)
            goal = len(sums) + 20
            wait_for("writes after the kill", lambda: len(sums) >= goal or any(one.done() for one in counters))
        finally:
            stop.set()
        for counter in counters:
            counter.result()
    expected = list(range(1, len(sums) + 1))
    assert sorted(sums) == expected
    assert db.values.get("n") == str(len(sums))

    seen, kinds = [], set()
    while len(seen) < len(sums):
        event = next(watch)
        assert event.kind != "reset"
        kinds.add(event.kind)
        seen += [int(change.value) for change in event.changes]
    assert seen == expected
    assert "disconnected" in kinds
    wait_for("the mirror to catch up", lambda: mirror.get("n") == str(len(sums)))
    assert lock.release()
