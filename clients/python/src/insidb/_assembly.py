"""Turns the bytes of a watch into whole batches and snapshots, and keeps the revision from which to resume.

The revision moves only when an event is complete, so a new connection repeats exactly what `restart` has dropped.
"""

import json
from collections import deque

from ._data import Change, ChangeKind, Event, read_change
from ._text import text_of

_KINDS: dict[bytes, ChangeKind] = {b"set": "set", b"touch": "touch", b"delete": "delete"}


class Assembly:
    """The state of a stream that outlasts its connections."""

    def __init__(self, has_snapshot: bool, after: int | None) -> None:
        self.ready: deque[Event] = deque()
        # `None` until the stream has a starting point.
        self.revision = after
        self._has_snapshot = has_snapshot
        # A reset waits for the new starting point, so that a reader who then reloads its data misses no later write.
        self._owes_reset = False
        self.restart()

    def restart(self) -> None:
        """Drops whatever the last connection left incomplete."""
        self._line = bytearray()
        self._fields: dict[bytes, bytes] = {}
        self._held: list[Change] = []

    def start(self) -> dict[str, str]:
        """The URL parameters with which the next connection begins."""
        if self.revision is not None:
            return {"after": text_of(self.revision)}
        return {"snapshot": "true"} if self._has_snapshot else {}

    def feed(self, chunk: bytes) -> bool:
        """Appends the events that `chunk` completes to `ready`. Returns `False` if the server has reset the stream."""
        *ends, rest = chunk.split(b"\n")
        for end in ends:
            line, self._line = bytes(self._line + end).removesuffix(b"\r"), bytearray()
            if line:
                name, _, value = line.partition(b":")
                self._fields[name] = value.removeprefix(b" ")
                continue
            fields, self._fields = self._fields, {}
            if fields.get(b"event") == b"reset":
                self._owes_reset |= self.revision is not None
                self.revision = None
                return False
            self._accept(fields.get(b"event", b""), fields.get(b"id", b""), fields.get(b"data", b""))
        self._line += rest
        return True

    def _accept(self, name: bytes, id_: bytes, data: bytes) -> None:
        if name == b"entry":
            self._held.append(read_change("set", json.loads(data)))
        elif name == b"live":
            self._complete(Event("snapshot", int(id_), tuple(self._held)))
        elif name in _KINDS:
            fields = json.loads(data)
            self._held.append(read_change(_KINDS[name], fields))
            if not fields.get("more"):
                self._complete(Event("changes", int(id_), tuple(self._held)))
        elif not id_ or (self._has_snapshot and self.revision is None):
            return
        elif name == b"alive":
            if not self._held:
                self._complete(Event("alive", int(id_)))
        # An event of a later release is skipped, but it may be the last of a batch.
        elif self._held and self._held[-1].revision <= int(id_) and not json.loads(data).get("more"):
            self._complete(Event("changes", int(id_), tuple(self._held)))

    def _complete(self, event: Event) -> None:
        if self._owes_reset:
            self.ready.append(Event("reset"))
        self.ready.append(event)
        self.revision, self._owes_reset, self._held = event.revision, False, []
