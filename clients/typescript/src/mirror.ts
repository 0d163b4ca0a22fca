import type { Watch, WatchEvent } from "./watch.js";
import type { Value } from "./wire.js";

/** A key that expires stays in a mirror until the cluster has deleted it. */
export interface MirrorEntry {
  value: Value;
  /** The revision at which the key was last written. */
  revision: number;
}

/**
 * A local copy of the keys with a prefix. It always equals the store at one revision: a batch arrives whole, and so
 * does the new snapshot after a reset. During an outage it keeps its last state. Reads send no request.
 */
export class Mirror implements AsyncIterable<Mirror> {
  readonly #watch: Watch;
  readonly #entries = new Map<string, MirrorEntry>();
  #revision = 0;
  #isConnected = false;
  #isClosed = false;
  #error: Error | undefined;
  #wake = () => {};
  /** Resolves at the next change, and is then replaced. */
  #changed = new Promise<void>((resolve) => (this.#wake = resolve));

  /** Use `store.mirror`. `watch` begins with a snapshot. */
  static async follow(watch: Watch): Promise<Mirror> {
    const mirror = new Mirror(watch);
    const first = await watch.next();
    if (!first.done) mirror.#apply(first.value);
    void mirror.#run();
    return mirror;
  }

  private constructor(watch: Watch) {
    this.#watch = watch;
  }

  /** The value of `key`, which includes the prefix, or null if the key is missing. */
  get(key: string): Value | null {
    return this.#entries.get(key)?.value ?? null;
  }

  /** All keys, in no particular order. The map changes in place. */
  get entries(): ReadonlyMap<string, MirrorEntry> {
    return this.#entries;
  }

  /** The revision of the last change or snapshot. */
  get revision(): number {
    return this.#revision;
  }

  /** Whether the mirror is connected. Otherwise it may be out of date. */
  get isConnected(): boolean {
    return this.#isConnected;
  }

  /** The error that has ended the mirror for good, such as `unauthorized`. */
  get error(): Error | undefined {
    return this.#error;
  }

  /** Stops following the store. The mirror keeps its last state. */
  close(): void {
    this.#isConnected = false;
    this.#watch.close();
  }

  /**
   * Yields the mirror at once, and again whenever its keys or `isConnected` have changed. Changes during the loop's
   * body are merged. The loop ends at `close`, or throws `error`. Leaving the loop does not close the mirror.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Mirror, void> {
    while (!this.#isClosed) {
      const changed = this.#changed;
      yield this;
      await changed;
    }
    if (this.#error) throw this.#error;
  }

  async #run(): Promise<void> {
    try {
      for await (const event of this.#watch) this.#apply(event);
    } catch (error) {
      this.#error = error as Error;
    }
    this.#isConnected = false;
    this.#isClosed = true;
    this.#notify();
  }

  #apply(event: WatchEvent): void {
    const wasConnected = this.#isConnected;
    this.#isConnected = event.type !== "disconnected" && event.type !== "reset";
    if (event.type === "snapshot" || event.type === "changes") {
      if (event.type === "snapshot") this.#entries.clear();
      for (const { type, key, value = "", revision } of event.type === "snapshot" ? event.entries : event.changes) {
        if (type === "set") this.#entries.set(key, { value, revision });
        if (type === "delete") this.#entries.delete(key);
      }
      this.#revision = event.revision;
      this.#notify();
    } else if (wasConnected !== this.#isConnected) {
      this.#notify();
    }
  }

  #notify(): void {
    this.#wake();
    this.#changed = new Promise((resolve) => (this.#wake = resolve));
  }
}
