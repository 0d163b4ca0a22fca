"""A distributed lock, with the protocol of the Rust SDK and `insic lock`.

1. setnx creates the key in the Value Store, with a random token and a time to live.
2. touch renews the key, and delete releases it, each only if the key still holds that token.
3. A client that finds the key taken waits on a watch of it. If the nodes refuse that watch, it polls.
"""

import math
import time
import uuid
from typing import Self

from ._error import InsiDBError
from ._mirror import AsyncMirror, View
from ._transport import Call, Transport
from ._watch import AsyncWatch
from ._writes import revision

# The number of renewals within one time to live.
_RENEWALS = 3
_POLL_SECONDS = 0.5
# How long to poll after the nodes have refused a watch. Other watches may end meanwhile.
_WATCH_AGAIN_SECONDS = 30.0
# The time that a node gets for a try even when the wait is over.
_TRY_SECONDS_MIN = 3.0
_NOT_MINE = ("value_differs", "key_not_found")


class AsyncLock:
    """A lock that is held. It renews itself until it is released or lost, or its client is closed.

    A holder can lose the lock unnoticed, for example while its process is paused. `revision` is a fencing token:
    each holder's is higher than those of all earlier holders. Leaving a `with` block raises `lock_lost` if the lock
    was lost.
    """

    def __init__(self, transport: Transport, key: str, token: str, ttl_ms: int, begun: float, revision: int) -> None:
        self.key = key
        self.revision = revision
        self._transport = transport
        self._if_mine = {"key": key, "if_value": token}
        # The earliest time at which the key can expire.
        self._until = begun + ttl_ms / 1000
        self._ended = transport.runtime.signal()
        self._is_released = False
        transport.runtime.spawn(self._renew(ttl_ms, begun))

    @property
    def is_held(self) -> bool:
        """Whether the last renewal still covers the present."""
        return not self._ended.is_set() and time.monotonic() < self._until

    async def lost(self) -> None:
        """Waits until the lock is released or lost, or may have expired."""
        while self.is_held:
            await self._ended.wait_for(max(0, self._until - time.monotonic()))

    async def release(self) -> bool:
        """Releases the lock. Returns `False` if it was no longer held. After an error, the lock expires by itself."""
        self._is_released = True
        self._ended.set()
        try:
            await self._transport.write("DELETE", "/vs", self._if_mine, revision)
        except InsiDBError as error:
            if error.code not in _NOT_MINE:
                raise
            return False
        return True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        try:
            if not (self._is_released or await self.release()):
                raise InsiDBError("lock_lost", "The lock was lost, so another holder may have run at the same time")
        except InsiDBError:
            # The exception of the block matters more.
            if kind is None:
                raise

    async def _renew(self, ttl_ms: int, begun: float) -> None:
        interval = ttl_ms / 1000 / _RENEWALS
        # A node that hangs must leave time to try another.
        timeout = min(max(interval, 1), self._transport.timeout_seconds)
        fields, due = self._if_mine | {"ttl_ms": ttl_ms}, begun + interval
        try:
            while not await self._ended.wait_for(max(0, due - time.monotonic())):
                begun = time.monotonic()
                try:
                    await self._transport.write("POST", "/vs/touch", fields, revision, timeout_seconds=timeout)
                except InsiDBError as error:
                    if error.code in (*_NOT_MINE, "closed") or time.monotonic() >= self._until:
                        return
                    due = time.monotonic() + interval / 8
                else:
                    self._until, due = begun + ttl_ms / 1000, begun + interval
        finally:
            self._ended.set()


async def acquire(transport: Transport, key: str, ttl_ms: int, wait_ms: int | None) -> AsyncLock:
    """Takes the lock as soon as it is free. When the time is up, the lock gets one last try."""
    if not isinstance(ttl_ms, int):
        raise TypeError(f"ttl_ms must be int, not {type(ttl_ms).__name__}")
    deadline = math.inf if wait_ms is None else time.monotonic() + wait_ms / 1000
    waiter = _Waiter(transport, key)
    try:
        while not (lock := await _try(transport, key, ttl_ms, deadline)):
            if time.monotonic() >= deadline:
                raise InsiDBError("lock_held", "Another client holds the lock. Try again later", is_retry_safe=True)
            await waiter.wait(deadline)
    except BaseException:
        await waiter.close()
        raise
    try:
        await waiter.close()
    except BaseException:
        # The caller was cancelled and never gets the lock, which must not renew itself for ever.
        lock._ended.set()
        raise
    return lock


async def _try(transport: Transport, key: str, ttl_ms: int, deadline: float) -> AsyncLock | None:
    token, begun = uuid.uuid4().hex, time.monotonic()
    # A node that hangs must not stretch a short wait to the client's whole time limit.
    timeout = min(max(deadline - begun, _TRY_SECONDS_MIN), transport.timeout_seconds)
    fields = {"key": key, "value": token, "ttl_ms": ttl_ms}
    try:
        taken_at = await transport.write("POST", "/vs/setnx", fields, revision, timeout_seconds=timeout)
    except InsiDBError as error:
        if error.code == "key_exists":
            return None
        if error.code != "outcome_unknown":
            raise
        # The token is unique, so the value shows whether the write was applied. If it is applied later, nobody
        # renews the key, and it expires.
        read = Call("POST", "/vs/get", {"keys": [key]})
        entry = await transport.call(read, lambda response: response.json()["entries"][0])
        if entry is None or entry.get("value") != token:
            return None
        taken_at = entry["revision"]
    return AsyncLock(transport, key, token, ttl_ms, begun, taken_at)


class _Waiter:
    """One client's wait for one lock. It mirrors the key, so it also sees a release just before its watch began."""

    def __init__(self, transport: Transport, key: str) -> None:
        self._transport = transport
        self._key = key
        self._mirror: AsyncMirror | None = None
        # The view that led to the last try. It may lag behind the holder who made that try fail.
        self._tried: View | None = None
        self._polls_until = 0.0

    async def wait(self, deadline: float) -> None:
        """Returns when the lock is worth another try. That try reports an outage, or the end of the API key."""
        if time.monotonic() >= self._polls_until:
            try:
                await self._watch(deadline)
            except InsiDBError:
                await self.close()
                self._polls_until = time.monotonic() + _WATCH_AGAIN_SECONDS
        else:
            await self._transport.runtime.sleep(_step(deadline))

    async def _watch(self, deadline: float) -> None:
        if not self._mirror:
            watch = AsyncWatch(self._transport, "/vs", self._key, exact=True, snapshot=True, values=False, after=None)
            self._mirror = AsyncMirror(self._transport.runtime, watch, await anext(await watch._open()))
        view = self._mirror.view()
        while (self._key in view or view is self._tried) and time.monotonic() < deadline:
            view = await self._mirror.changed(view, timeout_ms=_step(deadline) * 1000)
            if not self._mirror.is_connected:
                break
        self._tried = view

    async def close(self) -> None:
        mirror, self._mirror = self._mirror, None
        if mirror:
            await mirror.close()


def _step(deadline: float) -> float:
    return max(0, min(_POLL_SECONDS, deadline - time.monotonic()))
