"""The results of reads, batches and watches."""

import base64
from dataclasses import dataclass
from typing import Any, Literal

from ._error import InsiDBError

ChangeKind = Literal["set", "touch", "delete"]


@dataclass(frozen=True, slots=True)
class Entry:
    """A key with its value, the revision of its last write, and the time that it has left."""

    key: str
    data: bytes
    revision: int
    ttl_ms: int | None = None

    @property
    def value(self) -> str:
        """The value as text. Raises `not_text` if it is not UTF-8."""
        return _text(self.data)


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of one write of a batch. A check has no `revision`, and only a bump has a `sum`."""

    revision: int | None
    sum: int | None


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one key. Only a set has `data`. The `reason` of a delete is `expired`, `evicted` or `None`."""

    kind: ChangeKind
    key: str
    data: bytes | None
    revision: int
    ttl_ms: int | None
    reason: str | None

    @property
    def value(self) -> str | None:
        """The value as text. Raises `not_text` if it is not UTF-8."""
        return None if self.data is None else _text(self.data)


@dataclass(frozen=True, slots=True)
class Event:
    """An event of a watch.

    - `snapshot`: `changes` has a set for each watched key at `revision`.
    - `changes`: one write, or one whole batch.
    - `alive`: the stream is connected, and has reported all changes up to `revision`.
    - `reset`: changes may have been missed. The stream goes on from the present, with a new snapshot if it has one.
    - `disconnected`: a connection has failed with `error`, and the stream tries again.
    """

    kind: Literal["snapshot", "changes", "alive", "reset", "disconnected"]
    revision: int | None = None
    changes: tuple[Change, ...] = ()
    error: InsiDBError | None = None


def read_entry(fields: dict[str, Any]) -> Entry:
    return Entry(_key(fields), _bytes(fields, "value"), fields["revision"], fields.get("ttl_ms"))


def read_change(kind: ChangeKind, fields: dict[str, Any]) -> Change:
    data = _bytes(fields, "value") if "value" in fields or "value_base64" in fields else None
    return Change(kind, _key(fields), data, fields["revision"], fields.get("ttl_ms"), fields.get("reason"))


def _key(fields: dict[str, Any]) -> str:
    # A watch may send `key_base64`. Python decodes file names that are not UTF-8 in the same way.
    return _bytes(fields, "key").decode(errors="surrogateescape")


def _bytes(fields: dict[str, Any], name: str) -> bytes:
    return str.encode(fields[name]) if name in fields else base64.b64decode(fields[f"{name}_base64"])


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise InsiDBError("not_text", "The value is not UTF-8. Read its bytes from `data`") from None
