// A distributed lock, with the protocol of the Rust SDK and `insic lock`.
//
// 1. setnx stores a random token with a time to live. The key's revision is the fencing token.
// 2. touch renews the key, and delete releases it. Both have the random token as their condition.
// 3. A waiter watches the key. The watch begins with a snapshot, so it also shows a release just after the failed
//    setnx.

import { checkAtLeast, checkNoOptions, checkOptions } from "./arguments.js";
import { hasCode, InsiDBError, nullOn } from "./error.js";
import type { Store } from "./store.js";
import { onAbort, schedule, sleep } from "./time.js";
import { randomToken, type Bounds } from "./transport.js";
import type { Watch } from "./watch.js";

/** The number of renewals within one time to live. */
const RENEWALS = 3;
const POLL_PAUSE_MS_MIN = 20;
const POLL_PAUSE_MS_MAX = 500;
/** How long to poll after the nodes have refused a watch. Other watches may end meanwhile. */
const POLL_TIME_MS = 30_000;
/** The time that a node gets for a try even when the wait is over. */
const TRY_MS_MIN = 3000;

export interface LockOptions {
  /** How long the lock stays taken if its holder dies. Default: 60,000. */
  ttlMs?: number;
  /** How long to wait for the lock. 0 tries once. Default: no limit. */
  waitMs?: number;
  /** Ends the wait, which then rejects with the signal's reason. It has no effect on a lock that is held. */
  signal?: AbortSignal;
}

/** Creates the lock's key with `token`. Returns its revision, or null if the key exists. */
type Create = (token: string, ttlMs: number, bounds: Bounds) => Promise<number | null>;

/** Touches the lock's key, on the condition that it holds `token`. */
type Renew = (token: string, ttlMs: number, bounds?: Bounds) => Promise<unknown>;

interface Claim {
  store: Store;
  key: string;
  ttlMs: number;
  create: Create;
  renew: Renew;
}

/**
 * A lock that is held. It renews itself until it is released or lost, but does not keep a Node process alive.
 *
 * A holder can lose the lock unnoticed, for example while its process is paused. So make a write that must not arrive
 * late depend on `revision`.
 */
export class Lock {
  readonly key: string;
  /** The fencing token: the revision of the lock's key. Each later holder gets a higher one. */
  readonly revision: number;
  readonly #claim: Claim;
  readonly #token: string;
  readonly #ended = new AbortController();
  /** The earliest time at which the key can expire. */
  #until = 0;
  #timers: (() => void)[] = [];

  /** Use `db.values.lock`. `begun` is the time at which the last successful write of the key was sent. */
  constructor(claim: Claim, token: string, revision: number, begun: number) {
    this.key = claim.key;
    this.revision = revision;
    this.#claim = claim;
    this.#token = token;
    this.#extend(begun);
  }

  /** Whether the lock is certainly still held. */
  get isHeld(): boolean {
    return !this.signal.aborted && performance.now() < this.#until;
  }

  /**
   * Aborts when the lock is released, is lost, or may have expired. After a loss, the reason has the code `lock_lost`.
   */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /**
   * Releases the lock. Returns false if it was already lost or released. After an error, the lock ends with its time to
   * live.
   */
  async release(...none: []): Promise<boolean> {
    checkNoOptions("release", none);
    this.#end();
    return wasMine(this.#claim.store.delete(this.key, { ifValue: this.#token }));
  }

  #extend(begun: number): void {
    const { ttlMs } = this.#claim;
    this.#cancelTimers();
    this.#until = begun + ttlMs;
    this.#at(begun + ttlMs / RENEWALS, () => void this.#renew());
    this.#at(this.#until, () => this.#lose("it could not be renewed within its time to live"));
  }

  async #renew(): Promise<void> {
    const { renew, ttlMs } = this.#claim;
    const begun = performance.now();
    // The short time limit leaves time for another node if one hangs.
    const bounds = { timeoutMs: Math.ceil(ttlMs / RENEWALS), signal: this.signal };
    const isMine = await wasMine(renew(this.#token, ttlMs, bounds)).catch(() => undefined);
    if (this.signal.aborted) return;
    if (isMine === undefined) this.#at(performance.now() + ttlMs / (8 * RENEWALS), () => void this.#renew());
    else if (isMine) this.#extend(begun);
    else this.#lose("its key has expired, or was changed or deleted");
  }

  #at(time: number, action: () => void): void {
    this.#timers.push(schedule(time - performance.now(), action, { keepsProcessAlive: false }));
  }

  #lose(reason: string): void {
    this.#end(new InsiDBError("lock_lost", `The lock is lost: ${reason}. Stop the work that it protects`));
  }

  #end(reason?: InsiDBError): void {
    this.#cancelTimers();
    this.#ended.abort(reason);
  }

  #cancelTimers(): void {
    for (const cancel of this.#timers.splice(0)) cancel();
  }
}

/** Whether the lock's key still held the token that is the condition of `write`. */
async function wasMine(write: Promise<unknown>): Promise<boolean> {
  return (await nullOn(["value_differs", "key_not_found"], write)) !== null;
}

/** Takes the lock as soon as nobody holds it. Fails with `lock_held` after `waitMs`. */
export async function acquire(target: Omit<Claim, "ttlMs">, options: LockOptions): Promise<Lock> {
  checkOptions(options, ["ttlMs", "waitMs", "signal"]);
  const { ttlMs = 60_000, waitMs = Infinity, signal } = options;
  checkAtLeast("ttlMs", ttlMs, 1);
  checkAtLeast("waitMs", waitMs, 0);
  const deadline = performance.now() + waitMs;
  const stop = new AbortController();
  const cancels = [schedule(waitMs, () => stop.abort()), onAbort(signal, () => stop.abort())];
  const chances = releases(target.store, target.key, stop.signal);
  try {
    for (;;) {
      signal?.throwIfAborted();
      const isLastTry = waitMs === 0 || stop.signal.aborted;
      // A node that hangs must not stretch a short wait to the client's whole time limit.
      const timeoutMs = Math.max(Math.ceil(deadline - performance.now()), TRY_MS_MIN);
      const lock = await tryLock({ ...target, ttlMs }, { timeoutMs });
      if (lock) return lock;
      if (isLastTry) {
        throw new InsiDBError("lock_held", "Another client holds the lock. Try again later", { isRetrySafe: true });
      }
      await chances.next();
    }
  } finally {
    for (const cancel of cancels) cancel();
    stop.abort();
  }
}

async function tryLock(claim: Claim, bounds: Bounds): Promise<Lock | null> {
  const { store, key, ttlMs, create, renew } = claim;
  const token = randomToken();
  let begun = performance.now();
  const revision = await create(token, ttlMs, bounds).catch(async (error: unknown) => {
    if (!hasCode(error, "outcome_unknown")) throw error;
    // The token is unique, so the value shows whether the write was applied. If it is applied later, the key just
    // expires.
    const entry = await store.entry(key);
    return entry?.value === token ? entry.revision : null;
  });
  if (revision === null) return null;
  // A failover may have used up the time to live. The caller should not get a lock that is about to count as lost.
  if (performance.now() - begun > ttlMs / 2) {
    begun = performance.now();
    if (!(await wasMine(renew(token, ttlMs)))) return null;
  }
  return new Lock(claim, token, revision, begun);
}

/**
 * Yields whenever the lock is worth another try. Without a watch it polls, and that try reports whatever also concerns
 * the lock, such as an outage or the end of the API key.
 */
async function* releases(store: Store, key: string, signal: AbortSignal): AsyncGenerator<void, void> {
  let pollsUntil = 0;
  for (let pause = POLL_PAUSE_MS_MIN; !signal.aborted; pause = Math.min(pause * 2, POLL_PAUSE_MS_MAX)) {
    try {
      if (performance.now() >= pollsUntil) {
        yield* watchedReleases(await store.watch(key, { exact: true, snapshot: true, values: false, signal }));
      }
    } catch (error) {
      if (hasCode(error, "too_many_watches", "forbidden", "invalid_argument"))
        pollsUntil = performance.now() + POLL_TIME_MS;
    }
    await sleep(pause, signal);
    yield;
  }
}

async function* watchedReleases(watch: Watch): AsyncGenerator<void, void> {
  for await (const event of watch) {
    if (event.type === "disconnected") return;
    if (event.type === "snapshot" && event.entries.length === 0) yield;
    if (event.type === "changes" && event.changes.at(-1)?.type === "delete") yield;
  }
}
