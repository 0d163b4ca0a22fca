// A stream of changes that resumes by itself.
//
// 1. `frames` reads the server-sent events of one connection.
// 2. `assemble` collects them into whole batches and snapshots. Only a complete one moves the revision to resume from.
// 3. When a connection ends, `Watch` drops what is incomplete, and resumes at the next node.

import { checkAtLeast, checkOptions, checkText, invalid } from "./arguments.js";
import { InsiDBError } from "./error.js";
import { broken, parseObject, unexpected } from "./failure.js";
import { Failures } from "./failures.js";
import { frames, type Frame } from "./frames.js";
import { backoffMs, pauseMs } from "./retry.js";
import { onAbort, sleep } from "./time.js";
import type { Transport } from "./transport.js";
import { decodeEntry, type Change, type WireEntry } from "./wire.js";

/** A connection that lasts this long ends the back-off. A node that drops every stream at once does not. */
const STEADY_AFTER_MS = 1_000;
const RETRY_AFTER_MS_MAX = 60_000;
/** The server allows 65,534 bytes, with the base path and the starting point. */
const PATH_BYTES_MAX = 65_000;

export interface WatchOptions {
  /** Watches one key instead of a prefix. */
  exact?: boolean;
  /** Begins with a `snapshot` event, and takes a new snapshot after each `reset`. */
  snapshot?: boolean;
  /** Begins with the changes after this revision, in place of a first snapshot. */
  after?: number;
  /** False leaves the values out. */
  values?: boolean;
  /** The silence after which a connection counts as dead. A node sends `alive` every 10 s. Default: 25,000. */
  silenceMs?: number;
  /** Closes the watch. */
  signal?: AbortSignal;
}

export type WatchEvent =
  /** All watched keys at one revision. */
  | { type: "snapshot"; entries: Change[]; revision: number }
  /** One write, or one whole batch. */
  | { type: "changes"; changes: Change[]; revision: number }
  /** The watch is connected, and has reported all changes up to this revision. */
  | { type: "alive"; revision: number }
  /** Changes may have been missed. The watch goes on from the present. */
  | { type: "reset" }
  /** A connection has failed, and the watch tries again. */
  | { type: "disconnected"; error: InsiDBError };

/**
 * An open watch, for one `for await` loop. It has each change once and in order, or it reports a `reset`. It outlasts
 * every outage, and throws only if a retry cannot help, as when its API key is deleted. Leaving the loop closes the
 * watch.
 */
export class Watch implements AsyncIterableIterator<WatchEvent> {
  readonly #transport: Transport;
  readonly #options: WatchOptions;
  readonly #closed = new AbortController();
  readonly #events: AsyncGenerator<WatchEvent, void>;
  #first: WatchEvent | undefined;
  /** The revision up to which all changes were reported. It is undefined while the watch has no starting point. */
  #revision: number | undefined;
  /**
   * A reset is reported once there is a new starting point, so that a reader who then reloads its data misses no write.
   */
  #owesReset = false;

  /** Use `store.watch`. Reads the first event, which fixes the starting point. */
  static async open(transport: Transport, store: string, prefix: string, options: WatchOptions): Promise<Watch> {
    checkText("prefix", prefix);
    checkOptions(options, ["exact", "snapshot", "after", "values", "silenceMs", "signal"]);
    if (options.silenceMs !== undefined) checkAtLeast("silenceMs", options.silenceMs, 1);
    if (options.after !== undefined) checkAtLeast("after", options.after, 0);
    const query = new URLSearchParams({ prefix });
    if (options.exact) query.set("exact", "true");
    if (options.values === false) query.set("values", "false");
    const path = `${store}/watch?${query.toString()}`;
    if (path.length > PATH_BYTES_MAX) throw invalid("The prefix is too long for a URL. Watch a shorter prefix");
    const watch = new Watch(transport, path, options);
    const first = await watch.next();
    options.signal?.throwIfAborted();
    if (!first.done) watch.#first = first.value;
    return watch;
  }

  private constructor(transport: Transport, path: string, options: WatchOptions) {
    this.#transport = transport;
    this.#options = options;
    this.#revision = options.after;
    this.#events = this.#follow(path);
    const unlink = onAbort(options.signal, () => this.close());
    onAbort(this.#closed.signal, unlink);
  }

  /** Ends the watch. A loop that waits for an event ends without an error. */
  close(): void {
    this.#closed.abort();
  }

  async next(): Promise<IteratorResult<WatchEvent, void>> {
    if (this.#closed.signal.aborted) return this.#events.return();
    const first = this.#first;
    this.#first = undefined;
    return first ? { done: false, value: first } : await this.#events.next();
  }

  return(): Promise<IteratorResult<WatchEvent, void>> {
    this.close();
    return this.#events.return();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Connects to one node after the other. Until the first event, it gives up as any read does. */
  async *#follow(path: string): AsyncGenerator<WatchEvent, void> {
    const { signal } = this.#closed;
    const { silenceMs = 25_000, snapshot } = this.#options;
    const nodes = this.#transport.nodes.length;
    let isOpen = false;
    let failures = 0;
    const whileOpening = new Failures();
    try {
      for (let index = this.#transport.preferred; !signal.aborted; index++) {
        const node = this.#transport.node(index);
        const start = this.#revision === undefined ? (snapshot ? "&snapshot=true" : "") : `&after=${this.#revision}`;
        let firstEventAt = Infinity;
        let error: InsiDBError | undefined;
        try {
          for await (const event of this.#assemble(
            node,
            frames(this.#transport, { node, path: path + start, silenceMs, signal }),
          )) {
            isOpen = true;
            firstEventAt = Math.min(firstEventAt, performance.now());
            yield event;
          }
        } catch (thrown) {
          if (signal.aborted) return;
          if (!(thrown instanceof InsiDBError)) throw thrown;
          error = thrown;
        }
        failures = performance.now() - firstEventAt >= STEADY_AFTER_MS ? 1 : failures + 1;
        if (error && !isOpen) {
          whileOpening.record(node, error);
          const pause = this.#openingPauseMs(error, failures);
          if (pause === null) throw whileOpening.explain(error);
          await sleep(pause, signal);
          continue;
        }
        if (error && isFinal(error)) throw error;
        if (error) yield { type: "disconnected", error };
        const asked = Math.min(error?.retryAfterMs ?? 0, RETRY_AFTER_MS_MAX);
        if (failures % nodes === 0) await sleep(Math.max(asked, backoffMs(failures / nodes)), signal);
      }
    } finally {
      this.close();
    }
  }

  /** The pause before the next try to open the watch. Null means to give up. */
  #openingPauseMs(error: InsiDBError, tried: number): number | null {
    const { nodes, triesMax } = this.#transport;
    if (error.code === "too_many_watches" && tried < nodes.length) return 0;
    return pauseMs(error, tried, nodes.length, triesMax);
  }

  /** Yields the complete events of one connection. Returns at a reset. */
  async *#assemble(node: string, connection: AsyncIterable<Frame>): AsyncGenerator<WatchEvent, void> {
    let held: Change[] = [];
    for await (const { id, event, data } of connection) {
      if (event === "reset") {
        if (this.#revision === undefined)
          throw broken(node, new Error("the node has reset the stream before it began"));
        this.#revision = undefined;
        this.#owesReset = true;
        return;
      }
      const wire = parseObject(data) as WireEntry | undefined;
      const isSnapshot = this.#options.snapshot === true && this.#revision === undefined;
      const revision = id === "" ? NaN : Number(id);
      let isEnd: boolean;
      if (event === "entry" || event === "set" || event === "touch" || event === "delete") {
        if (typeof wire?.key !== "string") throw unexpected(node, 200);
        held.push({ type: event === "entry" ? "set" : event, ...decodeEntry<Omit<Change, "type">>(wire) });
        isEnd = !isSnapshot && !wire.more;
      } else if (isSnapshot) {
        isEnd = event === "live";
      } else if (event === "alive") {
        isEnd = held.length === 0 && id !== "";
      } else {
        // An event of a later release is skipped, but it may be the last of a batch.
        isEnd = !wire?.more && (held.at(-1)?.revision ?? Infinity) <= revision;
      }
      if (!isEnd) continue;
      if (!Number.isSafeInteger(revision)) throw unexpected(node, 200);
      this.#revision = revision;
      if (this.#owesReset) yield { type: "reset" };
      this.#owesReset = false;
      if (isSnapshot) yield { type: "snapshot", entries: held, revision };
      else yield held.length > 0 ? { type: "changes", changes: held, revision } : { type: "alive", revision };
      held = [];
    }
  }
}

/** Whether a retry cannot mend `error`. */
function isFinal({ status }: InsiDBError): boolean {
  return status !== undefined && status !== 408 && status !== 429 && status < 500;
}
