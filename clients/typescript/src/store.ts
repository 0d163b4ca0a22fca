// The data operations of the two stores. Keys travel in the body, because a key may be longer than a URL.

import { checkLast, checkNoOptions, checkOptions, checkText, invalid } from "./arguments.js";
import { type Command, decodeResult, encodeCommands, type Reply, type WireResult } from "./commands.js";
import { hasCode, InsiDBError, nullOn } from "./error.js";
import { acquire, type Lock, type LockOptions } from "./lock.js";
import { Mirror } from "./mirror.js";
import type { Answer, Bounds, Transport } from "./transport.js";
import { Watch, type WatchOptions } from "./watch.js";
import { decodeEntry, encodeWrite, FIELDS } from "./wire.js";
import type { Condition, Entry, Expiry, Value, WireEntry, Write } from "./wire.js";

const PAGE_SIZE_MAX = 1000;

export interface ReadOptions {
  /** Reads the node's own replica at once, which may lack the latest writes. */
  stale?: boolean;
}

export interface ScanOptions extends ReadOptions {
  /** Starts after this key. */
  after?: string;
  /** The number of keys in one request, from 1 to 1,000. Default: 1,000. */
  pageSize?: number;
}

export interface ListOptions extends ScanOptions {
  /** Groups the keys that have this delimiter after the prefix into folders. */
  delimiter?: string;
}

export interface Idempotency {
  /** Calls with the same key are applied once within ten minutes, and get the same result. Default: a random key. */
  idempotencyKey?: string;
}

export interface KeyInfo extends Omit<Entry, "value"> {
  /** The size of the value in bytes. */
  size: number;
}

export interface Listing {
  keys: KeyInfo[];
  /** Whole prefixes, up to and with the delimiter. */
  folders: string[];
  /** The `after` of the next page, if there is one. */
  next?: string;
}

/** The result of one write of a batch. The result of a check is empty. */
export interface WriteResult {
  revision?: number;
  /** The new value of a bump. */
  sum?: bigint;
}

/** A store. A write whose condition does not hold fails with `revision_differs` or `value_differs`. */
export class Store {
  readonly #transport: Transport;
  readonly #path: string;

  /** Use `db.values` or `db.cache`. */
  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  /** The text of `key`, or null if the key is missing. Fails with `not_text` if the value is not UTF-8. */
  async get(key: string, options: ReadOptions = {}): Promise<string | null> {
    checkText("key", key);
    checkOptions(options, ["stale"]);
    try {
      return (
        (await nullOn(["key_not_found"], this.#read<{ data: string }>("/get", { key }, "data", options)))?.data ?? null
      );
    } catch (error) {
      if (!hasCode(error, "not_text")) throw error;
      const { status, requestId } = error;
      throw new InsiDBError("not_text", "The value is not UTF-8 text. Read it with getBytes", { status, requestId });
    }
  }

  /** The bytes of `key`, or null if the key is missing. */
  async getBytes(key: string, options: ReadOptions = {}): Promise<Uint8Array | null> {
    const value = (await this.entry(key, options))?.value ?? null;
    return typeof value === "string" ? new TextEncoder().encode(value) : value;
  }

  /** The value, revision and time to live of `key`, or null if the key is missing. */
  async entry(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    checkText("key", key);
    checkOptions(options, ["stale"]);
    const body = { keys: [key], types: "all" };
    const [entry] = (await this.#read<{ entries: (WireEntry | null)[] }>("/get", body, "entries", options)).entries;
    if (entry && "type" in entry) {
      throw new InsiDBError("wrong_type", "The key holds a collection. Read its members with pipeline", {
        status: 409,
      });
    }
    return entry ? decodeEntry(entry) : null;
  }

  /** Reads up to 1,000 keys from one consistent snapshot. A missing key or a collection is null. */
  async getMany(keys: readonly string[], options: ReadOptions = {}): Promise<(Entry | null)[]> {
    if (!Array.isArray(keys)) throw invalid("keys must be an array of strings");
    for (const key of keys) checkText("key", key);
    checkOptions(options, ["stale"]);
    if (keys.length === 0) return [];
    const { entries } = await this.#read<{ entries: (WireEntry | null)[] }>("/get", { keys }, "entries", options);
    return entries.map((entry) => entry && decodeEntry(entry));
  }

  /** Creates or replaces `key`. Returns its new revision. */
  async set(key: string, value: Value, options: Expiry & Condition = {}, ...none: []): Promise<number> {
    checkLast(none);
    return (await this.write({ op: "set", key, value }, options)).revision;
  }

  /** Creates `key`. Returns its revision, or null if the key exists. */
  async setnx(key: string, value: Value, options: Pick<Expiry, "ttlMs"> = {}, ...none: []): Promise<number | null> {
    checkLast(none);
    return (await nullOn(["key_exists"], this.write({ op: "setnx", key, value }, options)))?.revision ?? null;
  }

  /** Replaces `oldValue` with `newValue`. Returns the new revision, or null if the key is missing or differs. */
  async cas(key: string, oldValue: Value, newValue: Value, options: Expiry = {}, ...none: []): Promise<number | null> {
    checkLast(none);
    const write = this.write({ op: "cas", key, oldValue, newValue }, options);
    return (await nullOn(["value_differs"], write))?.revision ?? null;
  }

  /** Deletes `key`, if it exists. */
  async delete(key: string, condition: Condition = {}, ...none: []): Promise<void> {
    checkLast(none);
    await this.write({ op: "delete", key }, condition);
  }

  /** Sets the time to live of `key`, or removes it with null. Returns false if the key is missing. */
  async touch(key: string, ttlMs: number | null, condition: Condition = {}, ...none: []): Promise<boolean> {
    checkLast(none);
    return (await nullOn(["key_not_found"], this.write({ op: "touch", key, ttlMs }, condition))) !== null;
  }

  /** Applies 1 to 1,000 writes atomically. If one fails, the error has its index in `failedWrite`. */
  async batch(writes: readonly Write[], options: Idempotency = {}, ...none: []): Promise<WriteResult[]> {
    checkLast(none);
    if (!Array.isArray(writes)) throw invalid("writes must be an array");
    checkOptions(options, ["idempotencyKey"]);
    const body = { writes: writes.map((write: Write) => ({ ...encodeWrite(write), op: write.op })) };
    const call = { method: "POST", path: `${this.#path}/batch`, body, isWrite: true, field: "results" } as const;
    const answer = await this.#transport.send<{ results: { revision?: number; data?: string }[] }>({
      ...call,
      ...options,
    });
    return answer.body.results.map(({ data, ...result }) =>
      data === undefined ? result : { ...result, sum: BigInt(data) },
    );
  }

  /**
   * Executes Redis commands in order, and returns one reply for each. A retry executes no command twice, but returns an
   * error in place of a reply that was too large for the cluster to keep.
   */
  async pipeline(commands: readonly Command[], options: Idempotency = {}, ...none: []): Promise<Reply[]> {
    checkLast(none);
    return this.#execute("pipeline", commands, options);
  }

  /** As `pipeline`, but the commands are one transaction. Fails with `command_failed` if that fails as a whole. */
  async transaction(commands: readonly Command[], options: Idempotency = {}, ...none: []): Promise<Reply[]> {
    checkLast(none);
    return this.#execute("multi-exec", commands, options);
  }

  /** Yields the keys with `prefix` in byte order. Each page is a consistent snapshot. */
  async *keys(prefix = "", options: ScanOptions = {}): AsyncGenerator<string, void> {
    for await (const { key } of this.#scan(prefix, options, false)) yield key;
  }

  /** As `keys`, with the values. */
  async *entries(prefix = "", options: ScanOptions = {}): AsyncGenerator<Entry, void> {
    for await (const entry of this.#scan(prefix, options, true)) yield decodeEntry(entry);
  }

  /**
   * One page of the keys with `prefix`, with the sizes of their values, and of the folders if there is a `delimiter`.
   */
  async list(prefix = "", options: ListOptions = {}): Promise<Listing> {
    checkOptions(options, ["after", "pageSize", "delimiter", "stale"]);
    const { entries, folders = [], next } = await this.#page(prefix, options, false);
    return { keys: entries.map((entry) => decodeEntry<KeyInfo>(entry)), folders, next };
  }

  /**
   * Deletes the keys with `prefix`, except those that are written meanwhile. It works in steps, so after an error some
   * keys may be deleted. Returns the number of deleted keys, which omits a step whose response was lost.
   */
  async clear(prefix: string, ...none: []): Promise<number> {
    checkText("prefix", prefix);
    checkNoOptions("clear", none);
    let step: { deleted: number; done: boolean; up_to_revision: number } | undefined;
    let deleted = 0;
    do {
      // A repeated step deletes only keys that the clear covers, so it is retried like a read.
      step = await this.#read<NonNullable<typeof step>>(
        "/clear",
        { prefix, up_to_revision: step?.up_to_revision },
        "done",
      );
      deleted += step.deleted;
    } while (!step.done);
    return deleted;
  }

  /** Watches the keys with `prefix`. The watch has every write that begins after this resolves. */
  watch(prefix = "", options: WatchOptions = {}): Promise<Watch> {
    return Watch.open(this.#transport, this.#path, prefix, options);
  }

  /** Keeps a local copy of the keys with `prefix`. Resolves once the copy has its first snapshot. */
  async mirror(prefix = "", options: Pick<WatchOptions, "signal" | "silenceMs"> = {}): Promise<Mirror> {
    checkOptions(options, ["signal", "silenceMs"]);
    return Mirror.follow(await this.watch(prefix, { ...options, snapshot: true }));
  }

  protected write<T>(write: Write, options: object, sending: Bounds & Idempotency = {}): Promise<Answer<T>> {
    const { op } = write;
    checkOptions(options, FIELDS[op].options);
    const call = {
      method: op === "delete" ? "DELETE" : "POST",
      path: op === "set" || op === "delete" ? this.#path : `${this.#path}/${op}`,
      body: encodeWrite({ ...options, ...write }),
      field: op === "bump" ? "data" : undefined,
    } as const;
    return this.#transport.send<T>({ ...call, ...sending, isWrite: true });
  }

  async #execute(form: string, commands: readonly Command[], options: Idempotency): Promise<Reply[]> {
    checkOptions(options, ["idempotencyKey"]);
    const base = { "/vs": "/redis/0", "/cache": "/redis/1" }[this.#path] ?? `${this.#path}/redis`;
    const [path, body] = [`${base}/${form}`, encodeCommands(commands)];
    if (body.length === 0) return [];
    const call = { method: "POST", path, body, isWrite: true, hasCommands: true, field: "length" } as const;
    return (await this.#transport.send<WireResult[]>({ ...call, ...options })).body.map(decodeResult);
  }

  async #read<T>(route: string, body: object, field: string, { stale }: ReadOptions = {}): Promise<T> {
    const path = this.#path + route + (stale ? "?consistency=stale" : "");
    return (await this.#transport.send<T>({ method: "POST", path, body, field })).body;
  }

  #page(prefix: string, options: ListOptions, values: boolean) {
    checkText("prefix", prefix);
    const { after, delimiter, pageSize: limit = PAGE_SIZE_MAX } = options;
    const body = { prefix, after, delimiter, limit, values, entries: true };
    return this.#read<{ entries: WireEntry[]; folders?: string[]; next?: string }>(
      "/iterate",
      body,
      "entries",
      options,
    );
  }

  async *#scan(prefix: string, options: ScanOptions, values: boolean): AsyncGenerator<WireEntry, void> {
    checkOptions(options, ["after", "pageSize", "stale"]);
    let { after } = options;
    do {
      const page = await this.#page(prefix, { ...options, after }, values);
      yield* page.entries;
      after = page.next;
    } while (after !== undefined);
  }
}

/** The durable store. Only it has counters and locks. */
export class ValueStore extends Store {
  /**
   * Adds `by` to the 64-bit integer in `key`, and returns the sum. A missing key counts as 0, and a negative sum is
   * stored as 0. `ttlMs` applies only if the bump creates the key.
   */
  async bump(
    key: string,
    by: number | bigint = 1,
    options: Pick<Expiry, "ttlMs"> & Condition & Idempotency = {},
    ...none: []
  ): Promise<bigint> {
    checkLast(none);
    checkOptions(options, [...FIELDS.bump.options, "idempotencyKey"]);
    const { idempotencyKey, ...fields } = options;
    return BigInt((await this.write<{ data: string }>({ op: "bump", key, by }, fields, { idempotencyKey })).body.data);
  }

  /** Takes the lock `key` as soon as nobody holds it. Fails with `lock_held` if that takes longer than `waitMs`. */
  async lock(key: string, options: LockOptions = {}, ...none: []): Promise<Lock> {
    checkLast(none);
    const create = async (value: string, ttlMs: number, bounds: Bounds) =>
      (await nullOn(["key_exists"], this.write({ op: "setnx", key, value }, { ttlMs }, bounds)))?.revision ?? null;
    const renew = (token: string, ttlMs: number, bounds?: Bounds) =>
      this.write({ op: "touch", key, ttlMs }, { ifValue: token }, bounds);
    return acquire({ store: this, key, create, renew }, options);
  }
}
