"""A stream of changes that resumes by itself: when a connection ends, it goes on at the next node."""

import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Self

import httpx

from . import _retry
from ._assembly import Assembly
from ._data import Event
from ._error import InsiDBError, broken, unreadable
from ._failures import Failures
from ._text import text_of
from ._transport import Call, Transport

# A node sends `alive` every 10 s.
_SILENCE_SECONDS = 25.0
# A connection that lasts this long ends the back-off. A node that drops every stream at once does not.
_STEADY_SECONDS = 1.0


@dataclass(frozen=True)
class _Connection:
    response: httpx.Response
    chunks: AsyncIterator[bytes]
    since: float


class AsyncWatch:
    """An iterator of events. It has each change once and in order, or reports a `reset`.

    It outlasts any outage, and raises only errors that a retry cannot mend, such as the end of the API key. It has
    one reader. Cancelling a read loses nothing.
    """

    def __init__(
        self, transport: Transport, path: str, prefix: str, exact: bool, snapshot: bool, values: bool, after: int | None
    ) -> None:
        if not isinstance(prefix, str):
            raise TypeError(f"prefix must be str, not {type(prefix).__name__}")
        self._transport = transport
        self._path = f"{path}/watch"
        self._query = {
            "prefix": text_of(prefix),
            "exact": str(bool(exact)).lower(),
            "values": str(bool(values)).lower(),
        }
        self._assembly = Assembly(snapshot, after)
        self._connection: _Connection | None = None
        self._node = transport.preferred
        self._connect_at = 0.0
        self._failures = 0
        self._is_reading = False
        self._closed = transport.runtime.signal()
        transport.streams.add(self)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        try:
            await self._fill()
        except InsiDBError as error:
            if not (error.is_retry_safe or error.status == 429 or (error.status or 0) >= 500):
                await self.close()
                raise
            self._move_on(error)
            return Event("disconnected", error=error)
        if self._closed.is_set():
            raise StopAsyncIteration
        return self._assembly.ready.popleft()

    async def close(self) -> None:
        """Ends the stream, and the iteration of its reader. Any thread or task may call it."""
        self._closed.set()
        if not self._is_reading:
            await self._disconnect()
        elif connection := self._connection:
            await self._transport.runtime.interrupt(connection.response)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _open(self) -> Self:
        """Reads up to the first event, which fixes the starting point. Gives up like any other read."""
        tried, nodes, failures = 0, len(self._transport.urls), Failures()
        while True:
            try:
                await self._fill()
            except InsiDBError as error:
                tried += 1
                failures.record(self._transport.name(self._node), error)
                pause = _retry.pause(error, tried, nodes, self._transport.tries_max)
                if pause is None:
                    explained = failures.explain(error)
                    raise explained from explained.__cause__
                self._node, self._connect_at = (self._node + 1) % nodes, time.monotonic() + pause
            else:
                if self._closed.is_set():
                    raise InsiDBError("closed", "The client is closed. Create a new one")
                return self

    async def _fill(self) -> None:
        """Reads until an event is ready or the watch is closed. After an exception there is no connection."""
        self._is_reading = True
        try:
            while not (self._assembly.ready or self._closed.is_set()):
                if self._connection:
                    await self._read(self._connection)
                elif not await self._closed.wait_for(max(0, self._connect_at - time.monotonic())):
                    await self._connect()
        except BaseException as error:
            await self._disconnect()
            # `close` makes the read fail.
            if not (self._closed.is_set() and isinstance(error, Exception)):
                raise
        finally:
            self._is_reading = False
            if self._closed.is_set():
                await self._disconnect()

    async def _connect(self) -> None:
        self._assembly.restart()
        query = self._query | self._assembly.start()
        call = Call("GET", self._path, query=query, is_stream=True, timeout_seconds=_SILENCE_SECONDS)
        response = await self._transport.send_to(self._node, call)
        self._connection = _Connection(response, self._transport.runtime.chunks(response), time.monotonic())
        if not response.headers.get("Content-Type", "").startswith("text/event-stream"):
            raise unreadable(response, is_write=False)

    async def _read(self, connection: _Connection) -> None:
        response, had_start = connection.response, self._assembly.revision is not None
        try:
            chunk = await anext(connection.chunks)
        except StopAsyncIteration:
            raise broken(response.url, EOFError("the node has ended the stream"), is_write=False) from None
        except (httpx.RequestError, OSError) as cause:
            raise broken(response.url, cause, is_write=False) from cause
        try:
            was_reset = not self._assembly.feed(chunk)
        except (ValueError, LookupError, TypeError, AttributeError) as cause:
            raise unreadable(response, is_write=False) from cause
        if was_reset and not (had_start or self._assembly.ready):
            raise broken(response.url, EOFError("the node has reset the stream before it began"), is_write=False)
        if was_reset:
            await self._disconnect()
            self._move_on(None)

    async def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            if time.monotonic() - connection.since >= _STEADY_SECONDS:
                self._failures = 0
            await self._transport.runtime.discard(connection.response)

    def _move_on(self, error: InsiDBError | None) -> None:
        """Chooses the node and the time of the next connection."""
        nodes = len(self._transport.urls)
        self._failures += 1
        self._node = (self._node + 1) % nodes
        self._connect_at = time.monotonic() + _retry.stream_pause(error, self._failures, nodes)
