"""The operations of the Value Store and the Cache."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

import httpx

from ._commands import Command, Reply, encode_commands, read_result
from ._data import Entry, WriteResult, read_entry
from ._error import InsiDBError
from ._lock import AsyncLock, acquire
from ._mirror import AsyncMirror
from ._opening import opening
from ._options import suggests_options
from ._text import text_of
from ._transport import Call, Transport, checked_key
from ._watch import AsyncWatch
from ._writes import Batch, Value, body, revision

T = TypeVar("T")

_PAGE_KEYS = 1000
_COMMANDS_PATHS = {"/vs": "/redis/0", "/cache": "/redis/1"}


@suggests_options
class AsyncStore:
    """A store. A write whose `if_revision` or `if_value` does not hold raises `revision_differs` or `value_differs`."""

    def __init__(self, transport: Transport, path: str) -> None:
        self._transport = transport
        self._path = path

    async def get(self, key: str, *, stale: bool = False) -> str | None:
        """The value, or `None` if the key is missing. Raises `not_text` if the value is not UTF-8.

        With `stale`, a node answers from its replica without asking the leader.
        """
        read = self._read("/get", {"key": key}, lambda answer: str(answer["data"]), stale)
        try:
            return await _unless("key_not_found", read)
        except InsiDBError as error:
            if error.code != "not_text":
                raise
            # The server's message recommends HTTP routes.
            message = "The value is not UTF-8 text. Read it with get_bytes"
            raise InsiDBError(error.code, message, status=error.status, headers=error.headers) from None

    async def get_bytes(self, key: str, *, stale: bool = False) -> bytes | None:
        """The value as bytes, or `None` if the key is missing."""
        entry = await self.entry(key, stale=stale)
        return None if entry is None else entry.data

    async def entry(self, key: str, *, stale: bool = False) -> Entry | None:
        """The value with its revision and time to live, or `None` if the key is missing."""

        def parse(answer: Any) -> Entry | None:
            [fields] = answer["entries"]
            if fields and "type" in fields:
                raise InsiDBError(
                    "wrong_type", "The key holds a collection. Read its members with pipeline", status=409
                )
            return None if fields is None else read_entry(fields)

        return await self._read("/get", {"keys": [key], "types": "all"}, parse, stale)

    async def get_many(self, keys: Iterable[str], *, stale: bool = False) -> list[Entry | None]:
        """Reads up to 1,000 keys from one snapshot. The result has their order, and `None` for a missing key."""
        if isinstance(keys, str):
            raise TypeError("get_many takes a list of keys. Use get for one key")

        def parse(answer: Any) -> list[Entry | None]:
            return [None if fields is None else read_entry(fields) for fields in answer["entries"]]

        listed = list(keys)
        return await self._read("/get", {"keys": listed}, parse, stale) if listed else []

    async def set(
        self,
        key: str,
        value: Value,
        *,
        ttl_ms: int | None = None,
        keep_ttl: bool = False,
        if_revision: int | None = None,
        if_value: Value | None = None,
    ) -> int:
        """Creates or replaces the key, and returns its revision. Without `ttl_ms` or `keep_ttl`, it never expires."""
        options = {"ttl_ms": ttl_ms, "keep_ttl": keep_ttl or None, "if_revision": if_revision}
        return await self._write("", body(key, {"value": value}, if_value=if_value, **options))

    async def setnx(self, key: str, value: Value, *, ttl_ms: int | None = None) -> int | None:
        """Creates the key. Returns its revision, or `None` if it exists."""
        return await _unless("key_exists", self._write("/setnx", body(key, {"value": value}, ttl_ms=ttl_ms)))

    async def cas(
        self, key: str, old: Value, new: Value, *, ttl_ms: int | None = None, keep_ttl: bool = False
    ) -> int | None:
        """Replaces the value `old` with `new`. Returns the revision, or `None` if the key differs or is missing."""
        fields = body(key, {"old_value": old, "new_value": new}, ttl_ms=ttl_ms, keep_ttl=keep_ttl or None)
        return await _unless("value_differs", self._write("/cas", fields))

    async def delete(self, key: str, *, if_revision: int | None = None, if_value: Value | None = None) -> None:
        """Deletes the key, if it exists."""
        await self._write("", body(key, {}, if_revision=if_revision, if_value=if_value), "DELETE")

    async def touch(
        self, key: str, ttl_ms: int | None, *, if_revision: int | None = None, if_value: Value | None = None
    ) -> bool:
        """Sets the time to live, or removes the expiry with `None`. Returns `False` if the key is missing."""
        fields = body(key, {}, if_revision=if_revision, if_value=if_value) | {"ttl_ms": ttl_ms}
        return await _unless("key_not_found", self._write("/touch", fields)) is not None

    async def batch(self, batch: Batch, *, idempotency_key: str | None = None) -> list[WriteResult]:
        """Applies all writes or none. If one write fails, the error has its code, and its index in `failed_write`."""

        def parse(response: httpx.Response) -> list[WriteResult]:
            results = response.json()["results"]
            return [WriteResult(one.get("revision"), int(one["data"]) if "data" in one else None) for one in results]

        fields = {"writes": list(batch.writes)}
        path = f"{self._path}/batch"
        return await self._transport.write("POST", path, fields, parse, idempotency_key=idempotency_key)

    async def pipeline(self, commands: Iterable[Command], *, idempotency_key: str | None = None) -> list[Reply]:
        """Executes Redis commands in order. Returns the reply of each, or its `InsiDBError`.

        Bytes in a reply are `str` if they are UTF-8. A retry executes no command twice, but returns an error in place
        of a reply that was too large for the cluster to keep.
        """
        return await self._execute("pipeline", commands, idempotency_key)

    async def transaction(self, commands: Iterable[Command], *, idempotency_key: str | None = None) -> list[Reply]:
        """As `pipeline`, but the commands are one transaction. Raises `command_failed` if that fails as a whole."""
        return await self._execute("multi-exec", commands, idempotency_key)

    async def keys(
        self, prefix: str = "", *, after: str | None = None, delimiter: str | None = None, stale: bool = False
    ) -> AsyncIterator[str]:
        """The keys with the prefix, in byte order, read page by page.

        With a `delimiter`, each folder comes once in place of its keys, and ends with the delimiter.
        """

        def parse(page: Any) -> list[str]:
            return sorted([entry["key"] for entry in page["entries"]] + page.get("folders", []))

        fields = {"prefix": prefix, "after": after, "delimiter": delimiter, "values": False}
        async for key in self._pages(fields, parse, stale):
            yield key

    async def entries(self, prefix: str = "", *, after: str | None = None, stale: bool = False) -> AsyncIterator[Entry]:
        """The entries with the prefix, in the byte order of their keys, read page by page."""
        fields = {"prefix": prefix, "after": after}
        async for entry in self._pages(fields, lambda page: [read_entry(one) for one in page["entries"]], stale):
            yield entry

    async def clear(self, prefix: str) -> int:
        """Deletes the keys with the prefix, except those that are written meanwhile, and returns their number.

        It works in steps. After an error some keys may be gone, and the number omits a step whose answer was lost.
        """
        fields: dict[str, Any] = {"prefix": prefix}
        total, is_done = 0, False
        while not is_done:
            # A repeated step deletes only keys that the clear covers, so it is retried like a read.
            step = self._read("/clear", fields, lambda step: (step["deleted"], step["done"], step["up_to_revision"]))
            deleted, is_done, fields["up_to_revision"] = await step
            total += deleted
        return total

    @opening
    async def watch(
        self,
        prefix: str = "",
        *,
        exact: bool = False,
        snapshot: bool = False,
        values: bool = True,
        after: int | None = None,
    ) -> AsyncWatch:
        """Watches the keys with the prefix, or one key with `exact`. The stream has every write that begins later.

        With `snapshot` it begins with the present keys, and with `after` it begins after that revision.
        """
        watch = AsyncWatch(self._transport, self._path, prefix, exact, snapshot, values, after)
        return await watch._open()

    @opening
    async def mirror(self, prefix: str = "") -> AsyncMirror:
        """Keeps a local copy of the keys with the prefix. Returns once the copy has its first snapshot."""
        watch = await self.watch(prefix, snapshot=True)
        return AsyncMirror(self._transport.runtime, watch, await anext(watch))

    async def _pages(self, fields: dict[str, Any], parse: Callable[[Any], list[T]], stale: bool) -> AsyncIterator[T]:
        fields = {name: value for name, value in fields.items() if value is not None}
        fields |= {"entries": True, "limit": _PAGE_KEYS}
        while True:
            items, after = await self._read("/iterate", fields, lambda page: (parse(page), page.get("next")), stale)
            for item in items:
                yield item
            if after is None:
                return
            fields["after"] = after

    async def _execute(self, form: str, commands: Iterable[Command], idempotency_key: str | None) -> list[Reply]:
        path = _COMMANDS_PATHS.get(self._path, f"{self._path}/redis") + f"/{form}"
        if not (encoded := encode_commands(commands)):
            return []
        call = Call("POST", path, encoded, idempotency_key=checked_key(idempotency_key), has_commands=True)
        return await self._transport.call(call, lambda answer: [read_result(one) for one in answer.json()])

    async def _read(self, route: str, fields: dict[str, Any], parse: Callable[[Any], T], stale: bool = False) -> T:
        call = Call("POST", self._path + route, fields, {"consistency": "stale"} if stale else {})
        return await self._transport.call(call, lambda response: parse(response.json()))

    async def _write(self, route: str, fields: dict[str, Any], method: str = "POST") -> int:
        return await self._transport.write(method, self._path + route, fields, revision)


@suggests_options
class AsyncValueStore(AsyncStore):
    """The durable store, which also has counters and locks."""

    async def bump(
        self,
        key: str,
        amount: int = 1,
        *,
        ttl_ms: int | None = None,
        if_revision: int | None = None,
        if_value: Value | None = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Adds to the key's integer, and returns the sum, which is at least 0. `ttl_ms` applies only to a new key."""
        fields = body(key, {"value": text_of(amount)}, ttl_ms=ttl_ms, if_revision=if_revision, if_value=if_value)
        return await self._transport.write(
            "POST", "/vs/bump", fields, lambda response: int(response.json()["data"]), idempotency_key=idempotency_key
        )

    @opening
    async def lock(self, key: str, *, ttl_ms: int = 60_000, wait_ms: int | None = None) -> AsyncLock:
        """Takes the lock `key`, and renews it in the background. If the holder dies, it expires after `ttl_ms`.

        Raises `lock_held` if the lock is not free within `wait_ms`. By default the wait has no limit.
        """
        return await acquire(self._transport, key, ttl_ms, wait_ms)


async def _unless(code: str, call: Awaitable[T]) -> T | None:
    """Turns one error code into `None`. A status is not enough: a wrong URL also gets 404."""
    try:
        return await call
    except InsiDBError as error:
        if error.code != code:
            raise
        return None
