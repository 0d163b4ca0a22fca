"""Chooses the error that a call reports when several nodes have failed, as the Rust SDK does.

1. A node that refers the client to its tenant's new cluster has not failed. Once there is such a referral, only the
   failures of that cluster's nodes count.
2. A node's response says more than another node's silence.
3. If no node was reached, the error has the cause for each.
"""

from ._error import InsiDBError


class Failures:
    """The latest failure of each node during one call."""

    def __init__(self) -> None:
        self._latest: dict[str, InsiDBError] = {}

    def record(self, node: str, error: InsiDBError) -> None:
        self._latest.pop(node, None)
        self._latest[node] = error

    def explain(self, last: InsiDBError) -> InsiDBError:
        """The error to report for a call that gives up with `last`."""
        source = next((node for node, error in self._latest.items() if error._targets), None)
        if not last.is_retry_safe or (source is None and last.code != "unreachable"):
            return last
        nodes = self._latest[source]._targets if source else self._latest
        errors = [error for node, error in reversed(self._latest.items()) if node in nodes] or [last]
        if said := next((error for error in errors if error.code != "unreachable"), None):
            return said
        moved = [f"The API key has moved there from {source}"] if source else []
        explained = InsiDBError("unreachable", ". ".join([e.message for e in errors] + moved), is_retry_safe=True)
        explained.__cause__ = errors[0].__cause__
        return explained


def referral(node: str, targets: list[str]) -> InsiDBError:
    """The error of a node whose tenant has moved to nodes that the client knows. It is skipped as if it were down."""
    error = InsiDBError("unreachable", f"The API key has moved from {node} to {', '.join(targets)}", is_retry_safe=True)
    error._targets = targets
    return error
