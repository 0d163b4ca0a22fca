import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from servers import stand_in, wait_for

from insidb import AsyncInsiDB, Batch, InsiDB


def take(watch):
    """The next event that is not a sign of life, as its kind and its changes."""
    event = next(event for event in watch if event.kind != "alive")
    return event.kind, [(change.kind, change.key, change.data) for change in event.changes]


def test_a_watch_has_a_snapshot_and_then_whole_batches(store):
    store.set("w/a", "1")
    with store.watch("w/", snapshot=True) as watch:
        store.set("other", "1")
        store.batch(Batch().set("w/b", b"\xff").delete("w/a"))
        store.touch("w/b", 3_600_000)
        text = "\n\u2028é" * 100_000
        store.set("w/c", text, ttl_ms=3_600_000)
        assert take(watch) == ("snapshot", [("set", "w/a", b"1")])
        kind, changes = take(watch)
        assert (kind, set(changes)) == ("changes", {("set", "w/b", b"\xff"), ("delete", "w/a", None)})
        assert take(watch) == ("changes", [("touch", "w/b", None)])
        assert take(watch) == ("changes", [("set", "w/c", text.encode())])
    assert list(watch) == []


def test_the_options_of_a_watch(db, fails):
    with db.values.watch("a", exact=True, values=False) as watch:
        first = db.values.set("ab", "1")
        db.values.set("a", "2", ttl_ms=1)
        assert take(watch) == ("changes", [("set", "a", None)])
        assert next(change for event in watch for change in event.changes).reason == "expired"
        with db.values.watch(after=first - 1) as resumed:
            assert take(resumed) == ("changes", [("set", "ab", b"1")])
    with db.values.watch(after=10**9, snapshot=True) as watch:
        assert [take(watch), take(watch)] == [("reset", []), ("snapshot", [("set", "ab", b"1")])]
    fails("url_too_long", db.values.watch, "k" * 70_000)


def test_a_cut_batch_is_reported_once_and_whole(connect):
    first = 'id: 1\nevent: set\ndata: {"key":"a","value":"1","revision":2,"more":true}\n\n'
    streams = ["id: 1\nevent: alive\ndata: {}\n\n" + first + "id: 3\nev", first + "id: 3\nevent: future\ndata: {}\n\n"]
    starts = []

    def answer(request):
        starts.append(request.url.params.get("after"))
        return httpx.Response(200, headers={"Content-Type": "text/event-stream"}, content=streams.pop(0))

    with stand_in(answer) as url, connect(url, "key").values.watch() as watch:
        assert [take(watch), take(watch)] == [("disconnected", []), ("changes", [("set", "a", b"1")])]
    assert starts == [None, "1"]


def test_closing_the_client_ends_a_waiting_reader(db):
    watch = db.values.watch()
    assert next(watch).kind == "alive"
    with ThreadPoolExecutor() as pool:
        events = pool.submit(list, watch)
        db.ping()
        db.close()
        assert {event.kind for event in events.result()} <= {"alive"}


def test_a_cancelled_read_loses_nothing(node, key):
    async def drain(watch):
        async for _ in watch:
            pass

    async def main():
        async with AsyncInsiDB(node.urls, key) as db, db.values.watch("a") as watch:
            assert (await anext(watch)).kind == "alive"
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(drain(watch), 0.05)
            await db.values.set("a", "1")
            while (event := await anext(watch)).kind == "alive":
                pass
            assert [change.value for change in event.changes] == ["1"]
            await db.values.mirror()
            await db.values.lock("lock")
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_closing_the_client_ends_its_threads(node, key):
    before = set(threading.enumerate())
    with InsiDB(node.urls, key) as db:
        db.values.mirror()
        db.values.lock("lock", ttl_ms=1000)
    wait_for("the threads to end", lambda: set(threading.enumerate()) <= before)


def test_a_mirror_follows_its_prefix(store, fails):
    store.set("flags/a", "on")
    with store.mirror("flags/") as mirror:
        before = mirror.view()
        assert (mirror.get("flags/a"), mirror.get("flags/b"), mirror.is_connected) == ("on", None, True)
        assert mirror.changed(before, timeout_ms=1) is before
        results = store.batch(Batch().delete("flags/a").set("flags/b", "off"))
        after = mirror.changed(before)
        assert {key: entry.value for key, entry in after.items()} == {"flags/b": "off"}
        assert after.revision == results[-1].revision
        assert list(before) == ["flags/a"]
    assert (mirror.get("flags/b"), mirror.is_connected) == ("off", False)
    fails("closed", mirror.changed, after)


def test_a_watch_and_a_mirror_end_with_their_api_key(db, node, key, fails):
    watch, mirror = db.values.watch(), db.values.mirror()
    node.admin("/api/delete", key=key)
    fails("unauthorized", list, watch)
    fails("unauthorized", mirror.changed, mirror.view())
