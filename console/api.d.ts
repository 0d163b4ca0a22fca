// The responses of the HTTP API, as far as the console reads them. docs/api.md describes the fields.

type StoreId = "vs" | "cache" | `databases/${number}`;

interface Rights {
  read: string[];
  write: string[];
}

interface Limits {
  usage: { bytes_on_disk: number; bytes_in_memory: number };
  max_limits: {
    bytes_on_disk?: number;
    bytes_in_memory?: number;
    rate_per_second_data_limit?: number;
    cache_when_full?: string;
    auto_quotas?: "disk" | "memory" | "both";
    connections?: number;
    patience_ms?: number;
    scripts?: boolean;
    cluster?: boolean;
    max_value_size?: number;
    databases?: number;
    cache_databases?: number[];
  };
}

interface Entity {
  key_name: string;
  key_uuid: string;
  aliases: string[];
  expires_at: string | null;
  usage: Limits;
  suspension?: { own_expires_at: string | null };
  move_state?: "leaving" | "frozen" | "moved" | "arriving";
}

type CollectionType = "hash" | "set" | "zset" | "list" | "stream";

interface ListedKey {
  /** Absent if it is not UTF-8. */
  key?: string;
  key_base64?: string;
  type?: CollectionType;
  length?: number;
  size: number;
  revision: number;
  ttl_ms?: number;
}

interface Listing {
  entries: ListedKey[];
  folders?: string[];
  folders_base64?: string[];
  next?: string;
  next_base64?: string;
}

interface Counts {
  requests: number;
  bytes_in: number;
  bytes_out: number;
  hits: number;
  misses: number;
  evictions: number;
  refusals: Record<string, number>;
  latency_p50_us?: number;
  latency_p99_us?: number;
  processor_us?: number;
  waiting_us?: number;
}

interface Owner {
  key_name: string;
  key_uuid: string;
}

interface Traffic extends Owner {
  total: Counts;
  minutes?: Counts[];
  memory_bytes?: number;
  connections?: number;
  relayed_connections?: number;
}

interface Coverage {
  nodes: number;
  nodes_answered: number;
}

interface TenantStats extends Coverage {
  tenants: Traffic[];
}

interface Sender extends Owner {
  address: string;
  name: string;
}

interface LoggedRequest {
  at_unix_ms: number;
  sender: Sender;
  command: string;
  arguments: string[] | null;
}

interface SlowRequest extends LoggedRequest {
  batch_size: number;
  total_us: number;
  waiting_us: number;
  running_us: number;
  commit_us: number;
  waits_us?: Record<string, number>;
}

interface Connection {
  id: number;
  sender: Sender;
  protocol: string;
  library: string;
  library_version: string;
  age_s: number;
  idle_s: number;
  command: string;
  waits_for: string;
}

interface ConnectionGroup extends Owner {
  host: string;
  name: string;
  library: string;
  connections: number;
  idle: number;
}

interface Activity extends Coverage {
  slow: SlowRequest[];
  slow_threshold_us: number;
  commands: { command: string; calls: number; errors: number; running_us: number; total_us: number }[];
  errors: Record<string, number>;
  busiest_keys: (Owner & { store: StoreId; key: string | null; requests: number })[];
  refusals: (LoggedRequest & { reason: string; message: string | null; count: number })[];
  connections: Connection[];
  connection_count: number;
  connection_groups: ConnectionGroup[];
}

interface Endpoint {
  node: string;
  url: string;
  redis: string | null;
  sentinel: string | null;
  sentinel_names: string[];
  has_tls: boolean;
  certificate_hosts?: string[];
  certificate_pem?: string;
}

interface Member {
  role: string;
  lag?: number | null;
}

interface ClusterNode {
  node: string;
  address: string;
  reachable: boolean;
  version?: string | null;
  values: Member;
  cache?: Member | null;
}

interface Health {
  node: string;
  is_ready: boolean;
  disk_free_bytes?: number;
  disk_size_bytes?: number;
  volume?: { used: Record<string, number> } | null;
  memory?: { used: Record<string, number>; limits: Record<string, number | undefined> } | null;
  certificates: { listener: string; expires_at: string }[];
}

interface ClusterStatus {
  node: string;
  leader?: string | null;
  cache_leader?: string | null;
  cache_generation: number;
  nodes: ClusterNode[];
  outdated_nodes: string[];
  feature_level?: number;
  backup_every_ms: number | null;
  last_backup: { age_ms: number; bytes: number } | null;
  attention: { level: "error" | "warning"; name: string; message: string; consequence: string; remedy: string }[];
  health: Health[];
  endpoints: Endpoint[];
  history?: { window_ms: number; windows: HistoryWindow[]; lag_ms: number } | null;
}

interface Point {
  position: number;
  time: string;
}

interface HistoryWindow {
  from: Point;
  to: Point;
}

interface HistoryEvent {
  kind: string;
  time: string;
  position_before: number;
  databases?: number[];
  keys?: number;
}

interface TenantHistory {
  key_uuid: string;
  windows: HistoryWindow[];
  minutes: { time: string; writes: number; deletes: number }[];
  events: HistoryEvent[];
  events_omitted: number;
  deleted_after?: Point;
}

interface DifferingKeys {
  count: number;
  first: { database: number; key: string }[];
}

interface Restore {
  id: number;
  kind: "dry_run" | "copy" | "in_place" | "only_missing" | "only_missing_dry_run";
  key_uuid: string;
  new_key_uuid?: string;
  new_key?: string;
  began: string;
  stage: "waiting" | "reading" | "copying" | "switching" | "switched" | "done" | "failed" | "cancelled";
  percent: number;
  past?: { at: Point; keys: number; bytes: number; expired_keys: number };
  difference?: Record<"returning" | "changing" | "going", DifferingKeys> & { obstacle?: string };
  undo_position?: number;
  is_resumed?: boolean;
  failure?: string;
}
