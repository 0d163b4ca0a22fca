import { checkNoOptions, invalid } from "./arguments.js";
import { Store, ValueStore } from "./store.js";
import { Transport, type ClientOptions } from "./transport.js";

/** The response of `GET /ping`. */
export interface Ping {
  status: string;
  /** The name of the caller's API key. */
  entity: string;
  node: string;
  leader: string;
  uptime: string;
  feature_level: number;
}

/** The response of `GET /limits`. The root key has no limits. */
export interface Limits {
  usage: { bytes_on_disk: number; bytes_in_memory: number };
  max_limits: {
    bytes_on_disk?: number;
    bytes_in_memory?: number;
    rate_per_second_data_limit?: number;
    cache_when_full?: "refuse" | "evict";
    /** The most connections on each node. Absent without a limit. */
    connections?: number;
    /** How long a Redis command waits through a failover or a slow commit. Absent without patience. */
    patience_ms?: number;
    /** `false` if the API key may not run Lua scripts. Absent if it may. */
    scripts?: boolean;
    /** `true` if Redis clients are shown a Redis Cluster. Absent if they are not. */
    cluster?: boolean;
    /** The API key's own limit on values, in bytes. Absent if only the node's applies. */
    max_value_size?: number;
    /** The number of Redis databases. If it is absent, there are two, of which 1 is in the Cache. */
    databases?: number;
    /** The databases that are in the Cache. */
    cache_databases?: number[];
  };
}

/** The data requests of an API key in some period. */
export interface Counts {
  requests: number;
  bytes_in: number;
  bytes_out: number;
  hits: number;
  misses: number;
  evictions: number;
  /** The number of refusals for each reason that occurred. */
  refusals: Record<string, number>;
  latency_p50_us?: number;
  latency_p99_us?: number;
  processor_us?: number;
  /** The time spent waiting for a fair share of the processors. */
  waiting_us?: number;
  /** The time that requests spent waiting, for each cause that occurred. */
  waits_us?: Record<string, number>;
}

/** The response of `GET /stats`. */
export interface Stats {
  key_name: string;
  key_uuid: string;
  total: Counts;
  /** Oldest first. The last item is the running minute. */
  minutes: Counts[];
  /** The memory that connections and requests hold now, on all nodes. */
  memory_bytes?: number;
  /** The connections that are open now, on all nodes. */
  connections?: number;
  /** How many of them are relayed to the cluster that the tenant has moved to. */
  relayed_connections?: number;
  /** The time that `total` covers. */
  seconds: number;
  nodes: number;
  nodes_answered: number;
}

/** A client of one cluster. It connects at its first call, and needs no closing. */
export class InsiDB {
  /** The durable Value Store. */
  readonly values: ValueStore;
  /** The in-memory Cache. */
  readonly cache: Store;
  readonly #transport: Transport;

  /**
   * `urls` names the public listeners of the nodes, as an array or separated by commas. An undefined argument throws
   * `invalid_argument`, so environment variables can be passed as they are.
   */
  constructor(urls: string | readonly string[] | undefined, apiKey: string | undefined, options: ClientOptions = {}) {
    this.#transport = new Transport(urls, apiKey, options);
    this.values = new ValueStore(this.#transport, "/vs");
    this.cache = new Store(this.#transport, "/cache");
  }

  /** The database that Redis clients select by this number. */
  database(number: number, ...none: []): Store {
    checkNoOptions("database", none);
    if (!Number.isInteger(number) || number < 0 || number > 15) {
      throw invalid("A database number must be an integer from 0 to 15");
    }
    return new Store(this.#transport, `/databases/${String(number)}`);
  }

  /** Checks the connection and the API key. */
  async ping(...none: []): Promise<Ping> {
    checkNoOptions("ping", none);
    return this.#get("/ping", "entity");
  }

  /** The API key's usage, quotas and rate limit. */
  async limits(...none: []): Promise<Limits> {
    checkNoOptions("limits", none);
    return this.#get("/limits", "usage");
  }

  /** The API key's requests, refusals and latency in the last 1 to 60 minutes. */
  async stats(minutes = 60, ...none: []): Promise<Stats> {
    checkNoOptions("stats", none);
    return this.#get(`/stats?minutes=${encodeURIComponent(minutes)}`, "total");
  }

  async #get<T>(path: string, field: string): Promise<T> {
    return (await this.#transport.send<T>({ method: "GET", path, field })).body;
  }
}
