"""Sends calls: chooses the node, follows redirects to the leader, and retries."""

import json
import os
import ssl
import uuid
import weakref
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

import httpx

from . import _retry
from ._error import InsiDBError, broken, node_name, refused, unreadable
from ._failures import Failures, referral
from ._proxy import is_loopback
from ._runtime import Runtime

T = TypeVar("T")

_BASE_PATH = "/db/api/v1"
_CONNECT_SECONDS = 3.0
# One redirect is not enough, because the leader may change meanwhile.
_REDIRECTS_MAX = 3


@dataclass(frozen=True)
class Call:
    """A request that any node can serve. Keys travel in the body, where they fit and stay out of logs."""

    method: str
    path: str
    body: dict[str, Any] | list[Any] | None = None
    query: dict[str, str] = field(default_factory=dict)
    idempotency_key: str | None = None
    is_stream: bool = False
    timeout_seconds: float | None = None
    has_commands: bool = False

    @property
    def is_write(self) -> bool:
        return self.idempotency_key is not None


def checked_key(idempotency_key: str | None) -> str:
    """The caller's idempotency key, or a random one."""
    key = uuid.uuid4().hex if idempotency_key is None else idempotency_key
    if not (key and key.isascii() and key.isprintable() and key == key.strip()):
        raise ValueError("idempotency_key must be printable ASCII, without spaces around it")
    return key


class _Stream(Protocol):
    async def close(self) -> None: ...


class Transport:
    """The nodes, the API key and the connections of one client."""

    def __init__(
        self,
        runtime: Callable[..., Runtime],
        urls: str | Sequence[str] | None,
        api_key: str | None,
        ca_file: str | os.PathLike[str] | None,
        timeout_ms: int,
        tries_max: int,
        use_proxy: bool,
    ) -> None:
        if timeout_ms <= 0 or tries_max <= 0:
            raise ValueError("timeout_ms and tries_max must be above 0")
        self.urls = _parse_urls(os.environ.get("INSIDB_URL", "") if urls is None else urls)
        key = _parse_key(os.environ.get("INSIDB_API_KEY", "") if api_key is None else api_key)
        self._headers = {"Authorization": f"Bearer {key}", "Accept": "application/json"}
        self.timeout_seconds = timeout_ms / 1000
        self.tries_max = tries_max
        # The index of the node that answered last.
        self.preferred = 0
        self.streams: weakref.WeakSet[_Stream] = weakref.WeakSet()
        self._is_closed = False
        # Each watch holds a connection, so a bounded pool would let watches starve the renewal of a lock.
        limits = httpx.Limits(max_connections=None, max_keepalive_connections=100, keepalive_expiry=10)
        # A client of loopback nodes does not even read the proxy settings, which may be ones that httpx refuses.
        use_proxy = use_proxy and not all(is_loopback(httpx.URL(url)) for url in self.urls)
        self.runtime = runtime(use_proxy, verify=ssl.create_default_context(cafile=ca_file), limits=limits)

    def name(self, node: int) -> str:
        """Names a node in a message."""
        return node_name(httpx.URL(self.urls[node]))

    async def call(self, call: Call, parse: Callable[[httpx.Response], T]) -> T:
        """Sends `call` until a node answers it or refuses it for good, or the tries are used up."""
        response = await self._send(call)
        try:
            return parse(response)
        except (ValueError, LookupError, TypeError, AttributeError) as cause:
            raise unreadable(response, is_write=call.is_write) from cause

    async def write(
        self,
        method: str,
        path: str,
        body: dict[str, Any],
        parse: Callable[[httpx.Response], T],
        *,
        idempotency_key: str | None = None,
        timeout_seconds: float | None = None,
    ) -> T:
        """Sends a write. All its tries have one idempotency key, so the cluster applies it at most once."""
        key = checked_key(idempotency_key)
        return await self.call(Call(method, path, body, idempotency_key=key, timeout_seconds=timeout_seconds), parse)

    async def _send(self, call: Call) -> httpx.Response:
        first, tried, failures = self.preferred, 0, Failures()
        unknown: InsiDBError | None = None
        said: InsiDBError | None = None
        while True:
            node = (first + tried) % len(self.urls)
            try:
                return await self.send_to(node, call)
            except InsiDBError as failure:
                failures.record(self.name(node), failure)
                # A node's response in this round says more than another node's silence, and has a time to wait.
                error = said if said and failure.code == "unreachable" else failure
            tried += 1
            if error.code == "outcome_unknown":
                unknown = unknown or error
            pause = _retry.pause(error, tried, len(self.urls), self.tries_max)
            if pause is None:
                # If a retry is refused, the earlier try may still be applied.
                raise unknown or failures.explain(error)
            said = None if pause else error
            await self.runtime.sleep(pause)

    async def send_to(self, node: int, call: Call) -> httpx.Response:
        """Makes one try. The API key follows a redirect to the leader, but never from https to http."""
        try:
            url = httpx.URL(self.urls[node] + call.path, params=call.query or None)
        except httpx.InvalidURL:
            raise InsiDBError("url_too_long", "The prefix does not fit in a URL. Use a shorter prefix") from None
        for _ in range(_REDIRECTS_MAX + 1):
            response = await self._exchange(url, call)
            leader = response.next_request
            if response.status_code != 307 or not leader or leader.url.scheme not in (url.scheme, "https"):
                break
            url = leader.url
        if response.status_code == 421 and (targets := self._known_targets(response)):
            raise referral(node_name(url), targets)
        if response.status_code < 500:
            answered = (index for index, base in enumerate(self.urls) if str(url).startswith(base))
            self.preferred = next(answered, node)
        if not response.is_success:
            raise refused(response, is_write=call.is_write)
        return response

    def _known_targets(self, response: httpx.Response) -> list[str]:
        """The nodes that a tenant has moved to, as far as the client was given them. The API key goes to no other."""
        try:
            targets = {node_name(httpx.URL(url)) for url in response.headers.get("X-InsiDB-Moved-To", "").split(",")}
        except httpx.InvalidURL:
            return []
        return [name for name in map(self.name, range(len(self.urls))) if name in targets]

    async def _exchange(self, url: httpx.URL, call: Call) -> httpx.Response:
        if self._is_closed:
            raise InsiDBError("closed", "The client is closed. Create a new one")
        headers, content = dict(self._headers), None
        if call.body is not None:
            headers["Content-Type"] = "application/json"
            content = json.dumps(call.body, ensure_ascii=False, separators=(",", ":")).encode()
        if call.idempotency_key is not None:
            headers["Idempotency-Key"] = call.idempotency_key
        if call.has_commands:
            headers["Upstash-Encoding"] = "base64"
        seconds = call.timeout_seconds or self.timeout_seconds
        timeout = httpx.Timeout(seconds, connect=min(seconds, _CONNECT_SECONDS)).as_dict()
        request = httpx.Request(call.method, url, headers=headers, content=content, extensions={"timeout": timeout})
        try:
            return await self.runtime.send(request, is_stream=call.is_stream)
        except (httpx.RequestError, OSError) as cause:
            raise broken(url, cause, is_write=call.is_write) from cause

    async def close(self) -> None:
        for stream in list(self.streams):
            await stream.close()
        self._is_closed = True
        await self.runtime.close()


def _parse_urls(urls: str | Sequence[str]) -> list[str]:
    texts = [text.strip() for text in (urls.split(",") if isinstance(urls, str) else urls) if text.strip()]
    if not texts:
        raise ValueError("No URL is set. Pass the URLs of the nodes, or set INSIDB_URL")
    return [_parse_url(text) for text in texts]


def _parse_url(text: str) -> str:
    # The message does not repeat the text, which may hold a password or be the API key.
    wrong = ValueError("A node's URL must look like http://host:8080 or https://host, without a user or a query")
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL:
        raise wrong from None
    if url.scheme not in ("http", "https") or not url.host or url.userinfo or "?" in text or "#" in text:
        raise wrong
    return str(url).rstrip("/").removesuffix(_BASE_PATH) + _BASE_PATH


def _parse_key(text: str) -> str:
    key = text.strip()
    if not key:
        raise ValueError("No API key is set. Pass api_key, or set INSIDB_API_KEY")
    if not (key.isascii() and key.isprintable()):
        raise ValueError("The API key contains invalid characters")
    return key
