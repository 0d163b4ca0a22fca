import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from servers import INSIC, environment, forward, stand_in, wait_for

from insidb import Batch, InsiDBError


def test_holders_exclude_each_other_and_their_tokens_rise(db):
    tokens = []

    def add_one(_):
        with db.values.lock("lock") as lock:
            db.values.set("count", str(int(db.values.get("count") or 0) + 1))
            tokens.append(lock.revision)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(add_one, range(9)))
    assert db.values.get("count") == "9"
    assert tokens == sorted(set(tokens))
    assert db.values.get("lock") is None


def test_a_lock_renews_itself(db, fails):
    with db.values.watch("lock") as watch, db.values.lock("lock", ttl_ms=9000) as lock:
        changes = (change.kind for event in watch for change in event.changes)
        assert [next(changes), next(changes)] == ["set", "touch"]
        assert lock.is_held
        assert db.values.entry("lock").revision == lock.revision
        assert fails("lock_held", db.values.lock, "lock", wait_ms=50).is_retry_safe
        assert lock.release() is True
    assert (lock.is_held, lock.release()) == (False, False)


def test_a_lost_lock_is_noticed_and_fenced(db, fails):
    lock = db.values.lock("lock", ttl_ms=600)
    db.values.set("lock", "another holder")
    lock.lost()
    assert not lock.is_held
    fails("revision_differs", db.values.batch, Batch().check("lock", if_revision=lock.revision).set("result", "late"))
    with pytest.raises(InsiDBError, match="lock_lost"), lock:
        pass
    assert db.values.get("lock") == "another holder"


def test_an_exception_releases_the_lock(db):
    with pytest.raises(ZeroDivisionError), db.values.lock("lock"):
        _ = 1 / 0
    assert db.values.get("lock") is None


def test_a_waiter_watches_and_does_not_poll(db, fails):
    db.values.set("lock", "another holder")
    fails("lock_held", db.values.lock, "lock", wait_ms=1600)
    # The set, two tries and the watch.
    assert db.stats()["total"]["requests"] <= 4
    db.values.touch("lock", 300)
    assert db.values.lock("lock").release()


def test_a_waiter_polls_if_its_watch_is_refused(db, fails):
    watches = [db.values.watch() for _ in range(4)]
    fails("too_many_watches", db.values.watch)
    db.values.set("lock", "a holder that died", ttl_ms=500)
    assert db.values.lock("lock").release()
    for watch in watches:
        watch.close()


def test_insic_lock_and_the_client_exclude_each_other(db, node, key, fails, tmp_path):
    env = environment(INSIDB_URL=node.urls[0], INSIDB_API_KEY=key, XDG_CONFIG_HOME=str(tmp_path))
    command = [INSIC, "lock", "--wait", "0s", "lock", "--", "cat"]
    with db.values.lock("lock"):
        assert subprocess.run(command, env=env, input=b"").returncode == 1
    with ThreadPoolExecutor() as pool, subprocess.Popen(command, env=env, stdin=subprocess.PIPE) as insic:
        held = wait_for("insic to take the lock", lambda: db.values.entry("lock"))
        fails("lock_held", db.values.lock, "lock", wait_ms=0)
        waiting = pool.submit(db.values.lock, "lock")
        insic.communicate()
        assert insic.returncode == 0
        assert waiting.result().revision > held.revision


@pytest.mark.parametrize("has_written", [False, True])
def test_a_node_that_hangs_does_not_stretch_a_short_wait(connect, node, key, db, fails, has_written):
    db.values.set("l", "taken")
    hangs, resume = threading.Event(), threading.Event()

    def answer(request):
        if hangs.is_set():
            resume.wait()
            return None
        return forward(request, node.urls[0])

    with stand_in(answer) as url:
        waiter = connect([url, *node.urls], key, timeout_ms=60_000)
        # A client's first write begins with a ping.
        if has_written:
            waiter.values.set("other", "")
        hangs.set()
        begun = time.monotonic()
        try:
            fails("lock_held", waiter.values.lock, "l", wait_ms=100)
        finally:
            resume.set()
        assert time.monotonic() - begun < 30
