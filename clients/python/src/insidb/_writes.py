"""The bodies of writes, alone and in a batch."""

import base64
from typing import Any, Self

import httpx

from ._options import suggests_options
from ._text import text_of

Value = str | bytes


def body(key: str, values: dict[str, Value], *, if_value: Value | None = None, **options: int | None) -> dict[str, Any]:
    """The JSON fields of a write. Bytes go as base64, and options that are `None` are left out."""
    fields: dict[str, Any] = {"key": key} | {name: option for name, option in options.items() if option is not None}
    for name, value in (values if if_value is None else values | {"if_value": if_value}).items():
        if isinstance(value, str):
            fields[name] = value
        elif isinstance(value, bytes | bytearray | memoryview):
            fields[f"{name}_base64"] = base64.b64encode(value).decode()
        else:
            raise TypeError(f"{name} must be str or bytes, not {type(value).__name__}. Use str() or json.dumps()")
    return fields


@suggests_options
class Batch:
    """Writes that a store's `batch` applies in order, all or none. Each method is the store's method of that name."""

    def __init__(self) -> None:
        self.writes: list[dict[str, Any]] = []

    def set(
        self,
        key: str,
        value: Value,
        *,
        ttl_ms: int | None = None,
        keep_ttl: bool = False,
        if_revision: int | None = None,
        if_value: Value | None = None,
    ) -> Self:
        options = {"ttl_ms": ttl_ms, "keep_ttl": keep_ttl or None, "if_revision": if_revision}
        return self._add("set", body(key, {"value": value}, if_value=if_value, **options))

    def setnx(self, key: str, value: Value, *, ttl_ms: int | None = None) -> Self:
        return self._add("setnx", body(key, {"value": value}, ttl_ms=ttl_ms))

    def cas(self, key: str, old: Value, new: Value, *, ttl_ms: int | None = None, keep_ttl: bool = False) -> Self:
        values = {"old_value": old, "new_value": new}
        return self._add("cas", body(key, values, ttl_ms=ttl_ms, keep_ttl=keep_ttl or None))

    def delete(self, key: str, *, if_revision: int | None = None, if_value: Value | None = None) -> Self:
        return self._add("delete", body(key, {}, if_revision=if_revision, if_value=if_value))

    def bump(
        self,
        key: str,
        amount: int = 1,
        *,
        ttl_ms: int | None = None,
        if_revision: int | None = None,
        if_value: Value | None = None,
    ) -> Self:
        fields = body(key, {"value": text_of(amount)}, ttl_ms=ttl_ms, if_revision=if_revision, if_value=if_value)
        return self._add("bump", fields)

    def touch(
        self, key: str, ttl_ms: int | None, *, if_revision: int | None = None, if_value: Value | None = None
    ) -> Self:
        return self._add("touch", body(key, {}, if_revision=if_revision, if_value=if_value) | {"ttl_ms": ttl_ms})

    def check(self, key: str, *, if_revision: int | None = None, if_value: Value | None = None) -> Self:
        """Makes the batch depend on a condition, without changing the key."""
        return self._add("check", body(key, {}, if_revision=if_revision, if_value=if_value))

    def _add(self, op: str, fields: dict[str, Any]) -> Self:
        self.writes.append({"op": op} | fields)
        return self


def revision(response: httpx.Response) -> int:
    """The revision counter after a write."""
    return int(response.headers["X-InsiDB-Revision"])
