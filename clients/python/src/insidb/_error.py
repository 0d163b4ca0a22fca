"""The client's one error, and whether an error response proves that a write was not applied."""

import os
import ssl
from collections.abc import Sequence

import httpx

# With any other code, a 5xx response leaves the outcome of a write unknown.
_NOT_APPLIED = {"no_leader", "no_quorum", "overloaded", "disk_full", "memory_full", "upgrade_unfinished"}


class InsiDBError(Exception):
    """A call failed. Match on `code`, which is stable.

    `is_retry_safe` says that the same call may succeed later, and cannot apply a write twice.
    `status` and `headers` are those of the response, if there was one.
    """

    # The nodes that the tenant has moved to, if this error is a referral.
    _targets: Sequence[str] = ()

    def __init__(
        self,
        code: str,
        message: str,
        *,
        is_retry_safe: bool = False,
        status: int | None = None,
        headers: httpx.Headers | None = None,
    ) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.is_retry_safe = is_retry_safe
        self.status = status
        self.headers = headers or httpx.Headers()

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"

    @property
    def retry_after_ms(self) -> int | None:
        """How long the server asks to wait before the next try."""
        seconds = self._number("Retry-After")
        return None if seconds is None else seconds * 1000

    @property
    def failed_write(self) -> int | None:
        """The index of the write that made a batch fail, from 0."""
        return self._number("X-InsiDB-Failed-Write")

    def _number(self, header: str) -> int | None:
        text = self.headers.get(header, "")
        return int(text) if text.isdecimal() else None


def node_name(url: httpx.URL) -> str:
    """Names a node in a message. The rest of a URL may hold a key."""
    return f"{url.scheme}://{url.netloc.decode()}"


def refused(response: httpx.Response, *, is_write: bool) -> InsiDBError:
    """The error for a response that is not a success."""
    status, headers = response.status_code, response.headers
    if response.text.startswith("This port requires TLS"):
        message = f"{node_name(response.url)}: {response.text.strip()}"
        return InsiDBError("unexpected_answer", message, is_retry_safe=True, status=status, headers=headers)
    try:
        problem = response.json()
        code, message = str(problem["code"]), str(problem["detail"])
    except (ValueError, LookupError, TypeError):
        code = "unexpected_answer"
        message = f"{node_name(response.url)} answered {status}, but not as InsiDB does. Check the URL and any proxy"
    if is_write and status >= 500 and code not in _NOT_APPLIED:
        return InsiDBError("outcome_unknown", message, status=status, headers=headers)
    is_temporary = status in (408, 429, 502, 503, 504) and headers.get("X-RateLimit-Limit") != "0"
    return InsiDBError(code, message, is_retry_safe=is_temporary, status=status, headers=headers)


def broken(url: httpx.URL, cause: Exception, *, is_write: bool) -> InsiDBError:
    """The error for a connection that failed. Once it was established, a write may have been applied."""
    node, reason = node_name(url), _reason(cause)
    if isinstance(cause, httpx.ConnectError | httpx.ConnectTimeout | httpx.ProxyError):
        return InsiDBError("unreachable", f"Cannot reach {node}: {reason}", is_retry_safe=True)
    if is_write:
        message = f"No answer from {node}: {reason}. The write may have been applied, so read before you repeat it"
        return InsiDBError("outcome_unknown", message)
    return InsiDBError("interrupted", f"No answer from {node}: {reason}", is_retry_safe=True)


def _reason(error: BaseException) -> str:
    """The cause that the operating system or the TLS library gave. With asyncio, httpx's own message lacks it."""
    cause: BaseException | None = error
    while cause:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"{cause}. Check that the URL's host matches the node's certificate, and that ca_file has its issuer"
        if isinstance(cause, ConnectionError) and cause.errno:
            return os.strerror(cause.errno)
        if isinstance(cause, OSError) and cause.errno and not isinstance(cause, ssl.SSLWantReadError):
            return str(cause)
        # httpcore raises some errors `from None`, and keeps their cause as the argument.
        inner = cause.exceptions if isinstance(cause, BaseExceptionGroup) else (cause.__cause__, *cause.args)
        cause = next((it for it in inner if isinstance(it, BaseException)), None)
    return str(error) or type(error).__name__


def unreadable(response: httpx.Response, *, is_write: bool) -> InsiDBError:
    """The error for a successful response that is not InsiDB's."""
    message = f"{node_name(response.url)} answered with a body that is not InsiDB's. Check the URL and any proxy"
    code = "outcome_unknown" if is_write else "unexpected_answer"
    return InsiDBError(code, message, status=response.status_code, headers=response.headers)
