"""The retry policy, which is that of the Rust SDK. All times are in seconds."""

import random

from ._error import InsiDBError

_BACKOFF = 0.05
_PAUSE_MAX = 5.0
_STREAM_RETRY_AFTER_MAX = 60.0

# These concern one node, so the next node is tried without a pause.
_ONE_NODE = {"unreachable", "no_leader", "no_quorum", "disk_full"}


def pause(error: InsiDBError, tried: int, nodes: int, tries_max: int) -> float | None:
    """The pause after try number `tried`, from 1, or `None` to give up.

    After the failure of one node, `tries_max` counts rounds over all nodes. Any other failure may have taken the
    whole timeout, and ends after `tries_max` tries or one for each node. A rate limit is left to the caller.
    """
    if error.code == "too_many_watches":
        return 0 if tried < nodes else None
    is_one_node = error.code in _ONE_NODE
    is_exhausted = tried >= (tries_max * nodes if is_one_node else max(tries_max, nodes))
    may_retry = error.is_retry_safe or error.code == "outcome_unknown"  # The write has an idempotency key.
    if is_exhausted or not may_retry or error.status == 429 or error.code == "body_timeout":
        return None
    if is_one_node and tried % nodes:
        return 0
    asked = (error.retry_after_ms or 0) / 1000
    return max(_backoff((tried - 1) // nodes), asked) if asked <= _PAUSE_MAX else None


def stream_pause(error: InsiDBError | None, failures: int, nodes: int) -> float:
    """The pause before a stream connects again. It pauses after each round over the nodes, and never gives up."""
    if failures % nodes:
        return 0
    asked = (error.retry_after_ms or 0) / 1000 if error else 0
    return max(_backoff(failures // nodes - 1), min(asked, _STREAM_RETRY_AFTER_MAX))


def _backoff(rounds: int) -> float:
    # The jitter keeps clients that failed together from retrying together.
    return min(_BACKOFF * (1 << min(rounds, 16)), _PAUSE_MAX) * random.uniform(0.5, 1)
