"""A local copy of the keys with a prefix, which a watch keeps current in the background."""

import threading
from collections.abc import Iterator, Mapping
from typing import Self

from ._data import Entry, Event
from ._error import InsiDBError
from ._options import suggests_options
from ._runtime import Runtime
from ._watch import AsyncWatch


class View(Mapping[str, Entry]):
    """The keys of a mirror at one `revision`. Later changes do not affect a view. Its entries have no `ttl_ms`."""

    def __init__(self, entries: dict[str, Entry], revision: int) -> None:
        self._entries = entries
        self.revision = revision

    def __getitem__(self, key: str) -> Entry:
        return self._entries[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)


@suggests_options
class AsyncMirror:
    """A local map that always equals the store at one revision. During an outage it keeps its last state.

    Reads send no request. A key includes the prefix.
    """

    def __init__(self, runtime: Runtime, watch: AsyncWatch, snapshot: Event) -> None:
        self._runtime = runtime
        self._watch = watch
        # Guards the fields below against the thread that follows the watch. It is never held while waiting.
        self._mutex = threading.Lock()
        self._view = View({}, 0)
        # Whether a caller has the view, so that the next change must copy it.
        self._is_view_shared = False
        self._changed = runtime.signal()
        self._end: InsiDBError | None = None
        self._is_connected = True
        self._apply(snapshot)
        runtime.spawn(self._follow())

    @property
    def is_connected(self) -> bool:
        """Whether the stream is connected. Otherwise the mirror may be out of date."""
        return self._is_connected and self._end is None

    def get(self, key: str) -> str | None:
        """The value as text, or `None` if the key is missing."""
        with self._mutex:
            entry = self._view.get(key)
        return None if entry is None else entry.value

    def view(self) -> View:
        """All keys at one revision."""
        with self._mutex:
            self._is_view_shared = True
            return self._view

    async def changed(self, since: View, *, timeout_ms: float | None = None) -> View:
        """Waits for a newer view than `since`. After `timeout_ms` it returns `since` itself.

        Raises the error that has ended the mirror, such as `unauthorized` or `closed`.
        """
        with self._mutex:
            changed, must_wait = self._changed, self._view is since and self._end is None
        if must_wait:
            await changed.wait_for(None if timeout_ms is None else timeout_ms / 1000)
        view = self.view()
        if view is since and self._end:
            raise self._end
        return view

    async def close(self) -> None:
        """Ends the stream. The mirror keeps its last state."""
        self._finish(None)
        await self._watch.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _follow(self) -> None:
        try:
            async for event in self._watch:
                if event.kind in ("snapshot", "changes"):
                    self._apply(event)
                # A reset is followed by its snapshot.
                self._is_connected = event.kind not in ("reset", "disconnected")
        except InsiDBError as error:
            self._finish(error)
        finally:
            self._finish(None)

    def _apply(self, event: Event) -> None:
        with self._mutex:
            entries = {} if event.kind == "snapshot" else self._view._entries
            if self._is_view_shared:
                entries = entries.copy()
            for change in event.changes:
                if change.kind == "set":
                    entries[change.key] = Entry(change.key, change.data or b"", change.revision)
                elif change.kind == "delete":
                    entries.pop(change.key, None)
            self._view, self._is_view_shared = View(entries, event.revision or 0), False
            self._changed.set()
            self._changed = self._runtime.signal()

    def _finish(self, error: InsiDBError | None) -> None:
        with self._mutex:
            self._end = self._end or error or InsiDBError("closed", "The mirror is closed. Create a new one")
            self._changed.set()
