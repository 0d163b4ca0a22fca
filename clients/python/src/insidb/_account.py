"""The responses of `/ping`, `/limits` and `/stats`, with the fields of the HTTP API."""

from typing import NotRequired, TypedDict


class Ping(TypedDict):
    """The node that answered. `entity` is the name of the API key."""

    status: str
    entity: str
    node: str
    leader: str
    uptime: str
    feature_level: int


class Usage(TypedDict):
    bytes_on_disk: int
    bytes_in_memory: int


class MaxLimits(TypedDict, total=False):
    bytes_on_disk: int
    bytes_in_memory: int
    rate_per_second_data_limit: int
    cache_when_full: str
    connections: int
    patience_ms: int
    scripts: bool
    cluster: bool
    max_value_size: int
    databases: int
    cache_databases: list[int]


class Limits(TypedDict):
    """The API key's usage and limits. For the root key, `max_limits` is empty."""

    usage: Usage
    max_limits: MaxLimits


class Counts(TypedDict):
    """The data requests of some period. `refusals` has only the reasons that occurred."""

    requests: int
    bytes_in: int
    bytes_out: int
    hits: int
    misses: int
    evictions: int
    refusals: dict[str, int]
    latency_p50_us: NotRequired[int]
    latency_p99_us: NotRequired[int]
    processor_us: NotRequired[int]
    waiting_us: NotRequired[int]
    waits_us: NotRequired[dict[str, int]]


class Stats(TypedDict):
    """The API key's traffic. `total` covers `seconds`, and `minutes` ends with the running minute."""

    key_name: str
    key_uuid: str
    total: Counts
    minutes: list[Counts]
    memory_bytes: NotRequired[int]
    connections: NotRequired[int]
    relayed_connections: NotRequired[int]
    seconds: int
    nodes: int
    nodes_answered: int
