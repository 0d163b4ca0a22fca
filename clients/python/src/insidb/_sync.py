"""The blocking client. Each method is the coroutine of that name, with its signature and its documentation."""

import functools
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from ._client import AsyncInsiDB
from ._data import Event
from ._lock import AsyncLock
from ._mirror import AsyncMirror, View
from ._options import suggests_options
from ._runtime import Threads, finish
from ._store import AsyncStore, AsyncValueStore
from ._watch import AsyncWatch

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")
Core = TypeVar("Core")


class _Blocking(Generic[Core]):
    def __init__(self, core: Core) -> None:
        self._core = core


def _adapt(method: Callable[Concatenate[Any, P], T], convert: Callable[[T], U]) -> Callable[Concatenate[Any, P], U]:
    @functools.wraps(method, assigned=("__name__", "__doc__"))
    def wrapper(self: _Blocking[Any], /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self._core, *args, **kwargs))

    return wrapper


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    return _adapt(method, finish)


def _opens(
    method: Callable[Concatenate[Any, P], Awaitable[T]], wrap: Callable[[T], U]
) -> Callable[Concatenate[Any, P], U]:
    return _adapt(method, lambda work: wrap(finish(work)))


def _iterate(items: AsyncIterator[T]) -> Iterator[T]:
    while True:
        try:
            yield finish(anext(items))
        except StopAsyncIteration:
            return


class _Context(_Blocking[Core]):
    def __enter__(self) -> Self:
        return self

    def __exit__(self: "_Context[Any]", *exception: object) -> None:
        finish(self._core.__aexit__(*exception))


class Watch(_Context[AsyncWatch]):
    """An iterator of events, as `AsyncWatch`. It reads on the caller's thread."""

    close = _blocking(AsyncWatch.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        return next(_iterate(self._core))


class Mirror(_Context[AsyncMirror]):
    """A local map, as `AsyncMirror`. A daemon thread keeps it current."""

    changed = _blocking(AsyncMirror.changed)
    close = _blocking(AsyncMirror.close)

    @property
    def is_connected(self) -> bool:
        """Whether the stream is connected. Otherwise the mirror may be out of date."""
        return self._core.is_connected

    def get(self, key: str) -> str | None:
        """The value as text, or `None` if the key is missing."""
        return self._core.get(key)

    def view(self) -> View:
        """All keys at one revision."""
        return self._core.view()


class Lock(_Context[AsyncLock]):
    """A lock that is held, as `AsyncLock`. A daemon thread renews it."""

    lost = _blocking(AsyncLock.lost)
    release = _blocking(AsyncLock.release)

    def __init__(self, core: AsyncLock) -> None:
        super().__init__(core)
        self.key = core.key
        self.revision = core.revision

    @property
    def is_held(self) -> bool:
        """Whether the last renewal still covers the present."""
        return self._core.is_held


class Store(_Blocking[AsyncStore]):
    """A store, as `AsyncStore`."""

    get = _blocking(AsyncStore.get)
    get_bytes = _blocking(AsyncStore.get_bytes)
    entry = _blocking(AsyncStore.entry)
    get_many = _blocking(AsyncStore.get_many)
    set = _blocking(AsyncStore.set)
    setnx = _blocking(AsyncStore.setnx)
    cas = _blocking(AsyncStore.cas)
    delete = _blocking(AsyncStore.delete)
    touch = _blocking(AsyncStore.touch)
    batch = _blocking(AsyncStore.batch)
    pipeline = _blocking(AsyncStore.pipeline)
    transaction = _blocking(AsyncStore.transaction)
    clear = _blocking(AsyncStore.clear)
    keys = _adapt(AsyncStore.keys, _iterate)
    entries = _adapt(AsyncStore.entries, _iterate)
    watch = _opens(AsyncStore.watch, Watch)
    mirror = _opens(AsyncStore.mirror, Mirror)


class ValueStore(Store):
    """The durable store, which also has counters and locks."""

    bump = _blocking(AsyncValueStore.bump)
    lock = _opens(AsyncValueStore.lock, Lock)


class _OnThreads(AsyncInsiDB):
    _runtime = Threads


@suggests_options
class InsiDB(_Context[AsyncInsiDB]):
    """A blocking client. Threads can share it, but a forked process needs its own.

    `urls` are the public listeners of the nodes, as a list or separated by commas. `urls` and `api_key` default to
    the environment variables `INSIDB_URL` and `INSIDB_API_KEY`. With `ca_file`, the client trusts only the
    certificates in that PEM file. `timeout_ms` is the longest silence of a node in one try, and `tries_max` is the
    number of rounds over unavailable nodes. With `use_proxy=False`, the client ignores the environment's proxy
    settings. It never uses a proxy for a loopback address.
    """

    database = _adapt(AsyncInsiDB.database, Store)
    ping = _blocking(AsyncInsiDB.ping)
    limits = _blocking(AsyncInsiDB.limits)
    stats = _blocking(AsyncInsiDB.stats)
    close = _blocking(AsyncInsiDB.close)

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
        super().__init__(
            _OnThreads(urls, api_key, ca_file=ca_file, timeout_ms=timeout_ms, tries_max=tries_max, use_proxy=use_proxy)
        )
        self.values = ValueStore(self._core.values)
        self.cache = Store(self._core.cache)
