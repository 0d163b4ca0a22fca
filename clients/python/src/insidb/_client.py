"""The client for asyncio, which is also the core of the blocking client."""

import os
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Self, cast

from ._account import Limits, Ping, Stats
from ._options import suggests_options
from ._runtime import Asyncio, Runtime
from ._store import AsyncStore, AsyncValueStore
from ._text import text_of
from ._transport import Call, Transport


@suggests_options
class AsyncInsiDB:
    """A client for asyncio, with the arguments of `InsiDB`. The tasks of one event loop can share it."""

    _runtime: ClassVar[Callable[..., Runtime]] = Asyncio

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        api_key: str | None = None,
        *,
        ca_file: str | os.PathLike[str] | None = None,
        timeout_ms: int = 15_000,
        tries_max: int = 4,
        use_proxy: bool = True,
    ) -> None:
        self._transport = Transport(type(self)._runtime, urls, api_key, ca_file, timeout_ms, tries_max, use_proxy)
        self.values = AsyncValueStore(self._transport, "/vs")
        self.cache = AsyncStore(self._transport, "/cache")

    def database(self, number: int) -> AsyncStore:
        """The database that Redis clients select by this number."""
        if type(number) is not int or not 0 <= number < 16:
            raise ValueError(f"A database number must be an int from 0 to 15, not {number!r}")
        return AsyncStore(self._transport, f"/databases/{number}")

    async def ping(self) -> Ping:
        """Checks the connection and the API key."""
        return cast(Ping, await self._get("/ping"))

    async def limits(self) -> Limits:
        """The API key's usage, quotas and rate limit."""
        return cast(Limits, await self._get("/limits"))

    async def stats(self, minutes: int = 60) -> Stats:
        """The API key's requests, refusals and latency in the last 1 to 60 minutes."""
        return cast(Stats, await self._get("/stats", minutes=text_of(minutes)))

    async def close(self) -> None:
        """Ends all connections, watches and mirrors. Locks that are still held expire."""
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _get(self, path: str, **query: str) -> dict[str, Any]:
        return await self._transport.call(Call("GET", path, query=query), lambda response: {**response.json()})
