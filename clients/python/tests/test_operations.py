import enum
import inspect
import pickle
from collections.abc import Callable
from typing import Any

import pytest
from servers import wait_for

from insidb import AsyncInsiDB, Batch, InsiDB

HOUR = 3_600_000
MIB = 1 << 20


def test_set_get_and_delete(store):
    assert store.get("a") is None
    revision = store.set("a", "1")
    assert store.get("a") == store.get("a", stale=True) == "1"
    entry = store.entry("a")
    assert (entry.key, entry.value, entry.data, entry.revision, entry.ttl_ms) == ("a", "1", b"1", revision, None)
    assert store.get_many(["b", "a"]) == [None, entry]
    assert store.get_many([]) == []
    store.delete("a")
    store.delete("a")
    assert store.get("a") is store.get_bytes("a") is store.entry("a") is None


def test_redis_commands_work_on_collections(store, fails):
    assert store.transaction([["HSET", "h", "a", 1, "b", b"\xff"], ["SET", "v", "OK"]]) == [2, "OK"]
    fields, wrong, values = store.pipeline([["HGETALL", "h"], ["LLEN", "h"], ["MGET", "v", "none"]])
    assert (fields, values) == (["a", "1", "b", b"\xff"], ["OK", None])
    assert wrong.message.startswith("WRONGTYPE")
    fails("command_failed", store.transaction, [["DEL", "h"], ["NOPE"]])
    fails("wrong_type", store.get_bytes, "h")


def test_the_stores_are_separate(db):
    db.values.set("a", "durable")
    assert db.cache.get("a") is None


def test_conditions(store, fails):
    assert store.setnx("a", "1") == store.entry("a").revision
    assert store.setnx("a", "2") is None
    assert store.cas("a", "2", "3") is store.cas("missing", "", "3") is None
    assert store.cas("a", "1", "3") == store.entry("a").revision
    error = fails("revision_differs", store.set, "a", "4", if_revision=0)
    assert (error.status, error.is_retry_safe) == (409, False)
    fails("value_differs", store.delete, "a", if_value="")
    fails("value_differs", store.touch, "a", HOUR, if_value="1")
    store.set("a", "4", if_revision=store.entry("a").revision)
    store.delete("a", if_value="4")
    assert store.get("a") is None


def test_expiry(store):
    store.set("a", "1", ttl_ms=HOUR)
    store.set("a", "2", keep_ttl=True)
    assert store.cas("a", "2", "3", keep_ttl=True)
    assert 0 < store.entry("a").ttl_ms <= HOUR
    assert store.touch("a", None) is True
    assert store.entry("a").ttl_ms is None
    assert store.touch("missing", HOUR) is False
    assert store.setnx("short", "1", ttl_ms=1)
    wait_for("the key to expire", lambda: store.get("short") is None)


def test_bytes(store, fails):
    data = bytes(range(256))
    store.set("a", data)
    assert store.get_bytes("a") == data
    assert "get_bytes" in fails("not_text", store.get, "a").message
    fails("not_text", lambda: store.entry("a").value)
    assert store.cas("a", data, b"\xff")
    store.set("a", b"text", if_value=b"\xff")
    assert (store.get("a"), store.get_bytes("a")) == ("text", b"text")


def test_odd_keys_and_values_come_back_unchanged(store):
    for text in [" ", "a+b &c=%2F#?", "\x00\n\r\u2028", "ключ/😀", "null", "007", "k" * 70_000]:
        store.set(text, text)
        assert store.get(text) == text
        assert list(store.keys(text)) == [text]
    store.set("empty", "")
    assert (store.get("empty"), store.get_bytes("empty"), store.setnx("empty", "1")) == ("", b"", None)


def test_the_largest_value(db, fails):
    db.values.set("a", b"\xff" * MIB)
    assert db.values.get_bytes("a") == b"\xff" * MIB
    error = fails("value_too_large", db.values.set, "a", "x" * (MIB + 1))
    assert error.headers["X-InsiDB-Max-Value-Size"] == str(MIB)
    fails("key_too_large", db.values.get, "k" * (MIB + 1))


def test_bump(db, fails):
    assert db.values.bump("n", ttl_ms=HOUR) == 1
    assert db.values.bump("n", -5) == 0
    assert db.values.bump("n", 2**63 - 1, if_value="0") == 2**63 - 1
    assert db.values.entry("n").ttl_ms > 0
    fails("sum_out_of_range", db.values.bump, "n")
    fails("not_an_integer", db.values.bump, "m", 1.5)
    assert [db.values.bump("m", idempotency_key="order 7") for _ in range(2)] == [1, 1]
    fails("idempotency_key_reused", db.values.bump, "m", 2, idempotency_key="order 7")


def test_a_batch_applies_all_writes_or_none(db, fails):
    batch = Batch().set("a", "1").setnx("b", b"\xff").cas("a", "1", "2").check("a", if_value="2")
    results = db.values.batch(batch.touch("b", HOUR).bump("n", 5).delete("a"))
    assert [result.sum for result in results] == [None] * 5 + [5, None]
    assert results[3].revision is None
    assert results[1].revision == db.values.entry("b").revision
    assert fails("key_exists", db.values.batch, Batch().set("c", "1").setnx("b", "1")).failed_write == 1
    assert list(db.values.keys()) == ["b", "n"]


def test_listing_and_clearing_span_pages(store):
    keys = [f"many/{number:04}" for number in range(1001)]
    for part in (keys[:1000], [*keys[1000:], "many", "other/a/b", "z"]):
        batch = Batch()
        for key in part:
            batch.set(key, key)
        store.batch(batch)
    assert list(store.keys("many/")) == [entry.value for entry in store.entries("many/")] == keys
    assert list(store.keys("many/", after=keys[998])) == keys[999:]
    assert list(store.keys(delimiter="/")) == ["many", "many/", "other/", "z"]
    assert store.clear("many/") == 1001
    assert list(store.entries("many/")) == []


def test_wrong_input_changes_nothing(db, fails):
    fails("key_empty", db.values.set, "", "1")
    fails("invalid_parameter", db.values.set, "a", "1", ttl_ms=0)
    fails("invalid_parameter", db.values.set, 7, "1")
    fails("invalid_parameter", db.values.clear, "")
    for value in (1, None, {"a": 1}):
        with pytest.raises(TypeError, match="value must be str or bytes"):
            db.values.set("a", value)
    with pytest.raises(TypeError, match="list of keys"):
        db.values.get_many("abc")
    with pytest.raises(UnicodeEncodeError):
        db.values.set("a", "\ud800")
    with pytest.raises(ValueError, match="idempotency_key"):
        db.values.bump("a", idempotency_key="a\nb")
    assert list(db.values.keys()) == []


def test_a_misspelled_option_is_refused_with_the_nearest_name(db: Any) -> None:
    db.values.set("a", "1")
    calls: list[tuple[Callable[[], object], str]] = [
        (lambda: db.values.delete("a", ifValue="2"), "if_value"),
        (lambda: db.values.set("a", "2", ttl=5), "ttl_ms"),
        (lambda: db.values.transaction([["DEL", "a"]], idempotencyKey="1"), "idempotency_key"),
        (lambda: db.values.lock("a", wait=0), "wait_ms"),
        (lambda: list(db.values.keys(delimeter="/")), "delimiter"),
        (lambda: Batch().delete("a", **{"if_revison": 7}), "if_revision"),
        (lambda: InsiDB(**{"timeout": 5}), "timeout_ms"),
        (lambda: AsyncInsiDB(**{"cafile": "ca.pem"}), "ca_file"),
    ]
    for call, name in calls:
        with pytest.raises(TypeError, match=f"Did you mean '{name}'"):
            call()
    with pytest.raises(TypeError, match="dry_run"):
        db.values.clear("a", dry_run=True)
    assert db.values.get("a") == "1"
    assert inspect.iscoroutinefunction(AsyncInsiDB.stats)


def test_commands_with_the_same_idempotency_key_are_executed_once(db: Any) -> None:
    for _ in range(2):
        assert db.values.pipeline([["INCR", "n"]], idempotency_key="payment 1") == [1]
        assert db.values.transaction([["INCR", "n"]], idempotency_key="payment 2") == [2]
    assert db.values.get("n") == "2"


def test_ping_limits_and_stats(db):
    db.values.set("a", "12")
    db.values.get("missing")
    assert db.ping()["entity"] == "tests"
    assert db.limits()["usage"] == {"bytes_on_disk": 3, "bytes_in_memory": 0}
    stats = db.stats(5)
    assert (stats["total"]["requests"], stats["total"]["misses"], len(stats["minutes"])) == (2, 1, 5)


def test_limits_have_the_patience(connect, node):
    assert connect(node.urls, node.new_key(patience_ms=5000)).limits()["max_limits"]["patience_ms"] == 5000


def test_numbered_databases_are_apart(connect, node, fails):
    db = connect(node.urls, node.new_key(databases=4, cache_databases=[3]))
    assert db.limits()["max_limits"]["cache_databases"] == [3]
    for number in range(4):
        db.database(number).set("key", str(number))
    assert [db.database(number).pipeline([["GET", "key"]]) for number in (1, 3)] == [["1"], ["3"]]
    assert (db.values.get("key"), db.cache.get("key")) == ("0", None)
    assert (db.database(2).clear("k"), db.database(1).get("key")) == (1, "1")
    fails("invalid_parameter", db.database(4).get, "key")
    with pytest.raises(ValueError, match="0 to 15"):
        db.database("1/../2")


def test_refusals_say_whether_a_retry_is_safe(connect, node, fails):
    error = fails("disk_quota_exceeded", connect(node.urls, node.new_key(bytes_on_disk=1)).values.set, "a", "1")
    assert not error.is_retry_safe
    assert pickle.loads(pickle.dumps(error)).status == 400
    assert not fails("unauthorized", connect(node.urls, "insi_wrong").values.get, "a").is_retry_safe
    blocked = connect(node.urls, node.new_key(rate_per_second_data_limit=0))
    assert not fails("rate_limited", blocked.values.get, "a").is_retry_safe
    slow = connect(node.urls, node.new_key(rate_per_second_data_limit=1))
    error = fails("rate_limited", lambda: [slow.values.get("a") for _ in range(200)])
    assert error.is_retry_safe
    assert error.retry_after_ms >= 1000


def test_a_member_of_an_enum_is_sent_as_its_value(db: Any) -> None:
    red = enum.Enum("Color", {"RED": "red"}, type=str).RED
    two = enum.Enum("Size", {"TWO": 2}, type=int).TWO
    half = enum.Enum("Share", {"HALF": 0.5}, type=float).HALF
    with db.values.mirror(red) as mirror:
        view = mirror.view()
        db.values.set(red, red)
        assert mirror.changed(view, timeout_ms=60_000)["red"].value == "red"
    commands = [["GET", red], ["RPUSH", "list", red, two, half], ["LRANGE", "list", 0, -1]]
    assert db.values.pipeline(commands) == ["red", 3, ["red", "2", "0.5"]]
    assert db.values.bump("n", two) == 2
    assert db.values.batch(Batch().bump("n", two))[0].sum == 4
    assert list(db.values.keys(red)) == ["red"]
    assert len(db.stats(two)["minutes"]) == 2
    db.values.watch(after=two).close()
