"""Every test that uses `connect` or `db` runs twice: with `InsiDB`, and with `AsyncInsiDB` on an event loop."""

import asyncio
import contextlib
import inspect
import socket
import threading

import pytest
from servers import Cluster

import insidb

ASYNC_OBJECTS = (insidb.AsyncInsiDB, insidb.AsyncStore, insidb.AsyncWatch, insidb.AsyncMirror, insidb.AsyncLock)


class OnLoop:
    """Gives an object of the async client the blocking interface, by running its coroutines on the loop's thread."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def __getattr__(self, name):
        member = getattr(self._target, name)
        if not callable(member):
            return self._resolve(member)
        return lambda *args, **kwargs: self._resolve(member(*args, **kwargs))

    def __enter__(self):
        return self.__aenter__()

    def __exit__(self, *exception):
        return self.__aexit__(*exception)

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self.__anext__()
        except StopAsyncIteration:
            raise StopIteration from None

    def _resolve(self, result):
        async def awaited():
            return await result

        if inspect.isawaitable(result):
            result = asyncio.run_coroutine_threadsafe(awaited(), self._loop).result()
        is_async = isinstance(result, ASYNC_OBJECTS) or inspect.isasyncgen(result)
        return OnLoop(result, self._loop) if is_async else result


@pytest.fixture(scope="session")
def loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield loop
    loop.call_soon_threadsafe(loop.stop)


@pytest.fixture(params=["sync", "async"])
def connect(request, loop):
    """Creates clients, and closes them after the test."""

    def create(*args, **kwargs):
        if request.param == "sync":
            return clients.enter_context(insidb.InsiDB(*args, **kwargs))
        return clients.enter_context(OnLoop(insidb.AsyncInsiDB(*args, **kwargs), loop))

    with contextlib.ExitStack() as clients:
        yield create


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("node"), watches_max=4) as node:
        yield node


@pytest.fixture
def key(node):
    """The API key of a new tenant."""
    return node.new_key()


@pytest.fixture
def db(connect, node, key):
    return connect(node.urls, key)


@pytest.fixture(params=["values", "cache"])
def store(request, db):
    return getattr(db, request.param)


@pytest.fixture
def dead_url():
    """A port that this process holds, and that refuses connections."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture
def fails():
    """Calls a function that must raise an `InsiDBError` with this code, and returns the error."""

    def call(code, function, *args, **kwargs):
        with pytest.raises(insidb.InsiDBError) as raised:
            function(*args, **kwargs)
        assert raised.value.code == code, raised.value
        return raised.value

    return call
