"""Decides which requests may go through the environment's proxy, which would see the API key."""

import contextlib
import functools
import ipaddress
import socket

import httpx


def is_loopback(url: httpx.URL) -> bool:
    """Whether the URL's host is this machine, by its spelling alone."""
    return _is_loopback(url.host.removesuffix("."))


@functools.lru_cache(maxsize=256)
def _is_loopback(host: str) -> bool:
    with contextlib.suppress(OSError, ValueError):
        host = socket.inet_ntoa(socket.inet_aton(host))  # The resolver also takes short forms, such as 127.1.
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    address = getattr(address, "ipv4_mapped", None) or address
    return address.is_loopback or address.is_unspecified
