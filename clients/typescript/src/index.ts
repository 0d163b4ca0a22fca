export { InsiDB } from "./client.js";
export type { Counts, Limits, Ping, Stats } from "./client.js";
export type { Command, Reply } from "./commands.js";
export { InsiDBError } from "./error.js";
export type { Lock, LockOptions } from "./lock.js";
export type { Mirror, MirrorEntry } from "./mirror.js";
export type {
  Idempotency,
  KeyInfo,
  Listing,
  ListOptions,
  ReadOptions,
  ScanOptions,
  Store,
  ValueStore,
  WriteResult,
} from "./store.js";
export type { ClientOptions } from "./transport.js";
export type { Watch, WatchEvent, WatchOptions } from "./watch.js";
export type { Change, Condition, Entry, Expiry, Value, Write } from "./wire.js";
