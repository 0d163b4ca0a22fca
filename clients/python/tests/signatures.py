"""Checked by mypy and never run: the blocking client has the types of the coroutines from which it is derived."""

from collections.abc import Iterator
from typing import assert_type

from insidb import AsyncInsiDB, AsyncLock, Entry, Event, InsiDB, Lock, Mirror


def blocking(db: InsiDB) -> None:
    assert_type(db.values.get("key", stale=True), str | None)
    assert_type(db.cache.keys(), Iterator[str])
    assert_type(db.database(2).get("key"), str | None)
    assert_type(db.cache.entries("prefix"), Iterator[Entry])
    assert_type(next(db.values.watch("prefix")), Event)
    assert_type(db.values.mirror(), Mirror)
    with db.values.lock("key", wait_ms=0) as lock:
        assert_type(lock, Lock)
    db.values.set("key", 1)  # type: ignore[arg-type]
    db.cache.bump("key")  # type: ignore[attr-defined]


async def awaiting(db: AsyncInsiDB) -> None:
    assert_type(await db.values.lock("key"), AsyncLock)
    async with db.values.lock("key") as lock:
        assert_type(lock, AsyncLock)
