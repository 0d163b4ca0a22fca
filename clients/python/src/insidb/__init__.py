"""The Python client of InsiDB.

The client is written once, as coroutines:

1. `_store` turns each operation into a call, and `_transport` sends that call to one node after another.
2. `_watch`, `_mirror` and `_lock` build on those two.
3. All waiting goes through `_runtime`. Its asyncio runtime suspends the coroutine, and its thread runtime blocks.
4. On the thread runtime a coroutine never suspends, so `_sync` runs it to its end without an event loop.
"""

from ._account import Counts, Limits, Ping, Stats
from ._client import AsyncInsiDB
from ._data import Change, Entry, Event, WriteResult
from ._error import InsiDBError
from ._lock import AsyncLock
from ._mirror import AsyncMirror, View
from ._store import AsyncStore, AsyncValueStore
from ._sync import InsiDB, Lock, Mirror, Store, ValueStore, Watch
from ._watch import AsyncWatch
from ._writes import Batch

__all__ = [
    "AsyncInsiDB",
    "AsyncLock",
    "AsyncMirror",
    "AsyncStore",
    "AsyncValueStore",
    "AsyncWatch",
    "Batch",
    "Change",
    "Counts",
    "Entry",
    "Event",
    "InsiDB",
    "InsiDBError",
    "Limits",
    "Lock",
    "Mirror",
    "Ping",
    "Stats",
    "Store",
    "ValueStore",
    "View",
    "Watch",
    "WriteResult",
]
