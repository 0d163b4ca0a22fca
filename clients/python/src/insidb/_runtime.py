"""Everything that waits, once for asyncio and once for threads. No other module may use either directly."""

import asyncio
import contextlib
import socket
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Coroutine
from typing import Any, Protocol, TypeVar

import httpx

from ._proxy import is_loopback

T = TypeVar("T")


class Signal(Protocol):
    """A flag that is set once."""

    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait_for(self, seconds: float | None) -> bool:
        """Returns whether the flag was set in time."""


class Runtime(Protocol):
    """A connection pool, with the means to wait and to work in the background."""

    async def send(self, request: httpx.Request, *, is_stream: bool) -> httpx.Response:
        """Reads the whole response, unless it is the success of a stream."""

    def chunks(self, response: httpx.Response) -> AsyncIterator[bytes]: ...

    async def interrupt(self, response: httpx.Response) -> None:
        """Wakes the thread or task that waits for a chunk."""

    async def discard(self, response: httpx.Response) -> None: ...

    async def sleep(self, seconds: float) -> None: ...

    def signal(self) -> Signal: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> None: ...

    async def close(self) -> None: ...


class _AsyncioSignal(asyncio.Event):
    async def wait_for(self, seconds: float | None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.wait()
        return self.is_set()


class Asyncio:
    """The runtime of `AsyncInsiDB`."""

    def __init__(self, use_proxy: bool, **pool: Any) -> None:
        self._direct = httpx.AsyncClient(trust_env=False, **pool)
        self._remote = httpx.AsyncClient(**pool) if use_proxy else self._direct
        self._tasks: set[asyncio.Task[None]] = set()

    async def send(self, request: httpx.Request, *, is_stream: bool) -> httpx.Response:
        http = self._direct if is_loopback(request.url) else self._remote
        response = await http.send(request, stream=is_stream)
        if not response.is_success:
            await response.aread()
        return response

    def chunks(self, response: httpx.Response) -> AsyncIterator[bytes]:
        return response.aiter_bytes()

    async def interrupt(self, response: httpx.Response) -> None:
        await response.aclose()

    async def discard(self, response: httpx.Response) -> None:
        await response.aclose()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def signal(self) -> Signal:
        return _AsyncioSignal()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work, name="insidb")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._direct.aclose()
        await self._remote.aclose()


class _ThreadSignal(threading.Event):
    async def wait_for(self, seconds: float | None) -> bool:
        return self.wait(seconds)


class Threads:
    """The runtime of `InsiDB`. Its coroutines block and never suspend."""

    def __init__(self, use_proxy: bool, **pool: Any) -> None:
        self._direct = httpx.Client(trust_env=False, **pool)
        self._remote = httpx.Client(**pool) if use_proxy else self._direct

    async def send(self, request: httpx.Request, *, is_stream: bool) -> httpx.Response:
        http = self._direct if is_loopback(request.url) else self._remote
        response = http.send(request, stream=is_stream)
        if not response.is_success:
            response.read()
        return response

    async def chunks(self, response: httpx.Response) -> AsyncIterator[bytes]:
        for chunk in response.iter_bytes():
            yield chunk

    async def interrupt(self, response: httpx.Response) -> None:
        # Closing a socket does not wake a thread that reads it, but a shutdown does. The method of the base class
        # leaves the TLS state to that thread.
        connection = response.extensions["network_stream"].get_extra_info("socket")
        with contextlib.suppress(OSError):
            if not response.is_closed:
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    async def discard(self, response: httpx.Response) -> None:
        response.close()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - blocking is this runtime's purpose

    def signal(self) -> Signal:
        return _ThreadSignal()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        threading.Thread(target=finish, args=(work,), name="insidb", daemon=True).start()

    async def close(self) -> None:
        self._direct.close()
        self._remote.close()


def finish(work: Awaitable[T]) -> T:
    """Runs a coroutine of the thread runtime to its end."""
    try:
        next(work.__await__())
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a coroutine has suspended on the thread runtime")
