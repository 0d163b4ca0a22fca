// Sends requests.
//
// 1. A call starts at the node that answered last. A write gets one idempotency key for all its tries.
// 2. `failure` classifies a failed try, and `retry` says whether and when to try the next node.
// 3. If a write's outcome was unknown and its retry is refused, the first try may still be applied. So it stays
//    unknown.

import { checkAtLeast, checkOptions, invalid, toJson } from "./arguments.js";
import { markLargeIntegers } from "./commands.js";
import { InsiDBError } from "./error.js";
import { broken, parseObject, refused, unexpected } from "./failure.js";
import { Failures, Referral } from "./failures.js";
import { pauseMs } from "./retry.js";
import { schedule, sleep } from "./time.js";

const BASE_PATH = "/db/api/v1";
/** One redirect is not enough, because the leader may change meanwhile. */
const REDIRECTS_MAX = 3;

export interface ClientOptions {
  /** The time limit of one try, including the response body. Default: 15,000. */
  timeoutMs?: number;
  /**
   * The number of tries of a call, or of rounds over all nodes while they are unreachable or have no leader. Default:
   * 4.
   */
  triesMax?: number;
}

/** Ends a call earlier than the client's options would. */
export interface Bounds {
  /** A time limit for each try, if it is shorter than the client's. */
  timeoutMs?: number;
  /** Ends the retries. */
  signal?: AbortSignal;
}

export interface Call extends Bounds {
  method: "GET" | "POST" | "DELETE";
  path: string;
  body?: object;
  isWrite?: boolean;
  /** The caller's own idempotency key of a write. */
  idempotencyKey?: string;
  /** Asks for the replies to Redis commands in base64. */
  hasCommands?: boolean;
  /** A field that the response must have. Without it, the response must have a revision. */
  field?: string;
}

export interface Answer<T> {
  body: T;
  revision: number;
}

/** 128 random bits. `crypto.randomUUID` is missing in pages without HTTPS. */
export function randomToken(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export class Transport {
  /** The nodes' URLs, without the base path. */
  readonly nodes: readonly string[];
  readonly timeoutMs: number;
  readonly triesMax: number;
  /** The index of the node that answered last. */
  preferred = 0;
  readonly #authorization: string;

  constructor(urls: string | readonly string[] | undefined, apiKey: string | undefined, options: ClientOptions) {
    const list: unknown = typeof urls === "string" ? urls.split(",") : urls;
    if (!Array.isArray(list) || list.length === 0 || urls === "") {
      throw invalid("The URL is missing. Pass the URL of a node, such as http://127.0.0.1:8080, or a list of URLs");
    }
    this.nodes = list.map(nodeUrl);
    if (typeof apiKey !== "string" || apiKey.trim() === "")
      throw invalid("The API key is missing. Pass it after the URL");
    if (!/^[!-~]+$/.test(apiKey.trim()))
      throw invalid("The API key has invalid characters. Check that it was copied exactly");
    this.#authorization = `Bearer ${apiKey.trim()}`;
    checkOptions(options, ["timeoutMs", "triesMax"]);
    this.timeoutMs = options.timeoutMs ?? 15_000;
    this.triesMax = options.triesMax ?? 4;
    checkAtLeast("timeoutMs", this.timeoutMs, 1);
    checkAtLeast("triesMax", this.triesMax, 1);
  }

  /** Sends `call` until it is answered, refused for good, or out of tries. */
  async send<T>(call: Call): Promise<Answer<T>> {
    const headers: Record<string, string> = call.body ? { "content-type": "application/json" } : {};
    if (call.hasCommands) headers["upstash-encoding"] = "base64";
    if (call.isWrite) headers["idempotency-key"] = idempotencyKey(call.idempotencyKey);
    const request = { method: call.method, headers, body: call.body && toJson(call.body) };
    const first = this.preferred;
    let unknown: InsiDBError | undefined;
    let inRound: InsiDBError | undefined;
    const failures = new Failures();
    for (let tried = 1; ; tried++) {
      const index = (first + tried - 1) % this.nodes.length;
      try {
        const answer = await this.#try<T>(this.node(index), call, request);
        this.preferred = index;
        return answer;
      } catch (thrown) {
        if (!(thrown instanceof InsiDBError)) throw thrown;
        if (thrown.status !== undefined && thrown.status >= 400 && thrown.status < 500) this.preferred = index;
        failures.record(this.node(index), thrown);
        if (thrown.code === "outcome_unknown") unknown ??= thrown;
        // Within a round, prefer one node's refusal to another's silence, because it has a reason and a time to wait.
        const error: InsiDBError = thrown.code === "unreachable" ? (inRound ?? thrown) : thrown;
        const pause = pauseMs(error, tried, this.nodes.length, this.triesMax);
        if (pause === null) throw unknown ?? failures.explain(error);
        inRound = pause === 0 ? error : undefined;
        await sleep(pause, call.signal);
        if (call.signal?.aborted) throw unknown ?? failures.explain(error);
      }
    }
  }

  /** The URL of the node with this index, which wraps around. */
  node(index: number): string {
    return this.nodes[index % this.nodes.length] as string;
  }

  /** Sends one request, and returns a successful response with its body unread. */
  async open(node: string, path: string, request: RequestInit & { headers: Record<string, string> }, isWrite = false) {
    const headers = { ...request.headers, authorization: this.#authorization, accept: "application/json" };
    try {
      let url = new URL(node + BASE_PATH + path);
      for (let redirects = 0; ; redirects++) {
        // `fetch` would drop the API key on a redirect to another node.
        const response = await fetch(url, { ...request, headers, redirect: "manual" });
        if (response.ok) return response;
        const error = refused(node, response, await response.text(), isWrite);
        const targets = error.code === "moved" ? this.#knownTargets(response) : [];
        if (targets.length > 0) throw new Referral(node, targets, error);
        const location =
          error.code === "leader_elsewhere" && redirects < REDIRECTS_MAX && response.headers.get("location");
        const leader = location && new URL(location, url);
        if (!leader || (leader.protocol !== url.protocol && leader.protocol !== "https:")) throw error;
        url = leader;
      }
    } catch (error) {
      throw error instanceof InsiDBError ? error : broken(node, error, isWrite);
    }
  }

  /** The nodes that a tenant has moved to, as far as the client was given their URLs. The API key goes to no other. */
  #knownTargets({ headers }: Response): string[] {
    const targets = (headers.get("x-insidb-moved-to") ?? "").split(",").map((url) => parseUrl(url)?.origin);
    return this.nodes.filter((node) => targets.includes(new URL(node).origin));
  }

  async #try<T>(
    node: string,
    call: Call,
    request: RequestInit & { headers: Record<string, string> },
  ): Promise<Answer<T>> {
    const timeoutMs = Math.min(this.timeoutMs, call.timeoutMs ?? Infinity);
    const abort = new AbortController();
    const cancel = schedule(timeoutMs, () => abort.abort(new Error(`timed out after ${timeoutMs} ms`)));
    try {
      const response = await this.open(node, call.path, { ...request, signal: abort.signal }, call.isWrite);
      const text = await response.text().catch((error: unknown) => Promise.reject(broken(node, error, call.isWrite)));
      const body = parseObject(call.hasCommands ? markLargeIntegers(text) : text);
      const revision = response.headers.get("x-insidb-revision");
      const isExpected = call.field === undefined ? revision !== null : body !== undefined && call.field in body;
      if (!isExpected) throw unexpected(node, response.status, call.isWrite);
      return { body: body as T, revision: Number(revision) };
    } finally {
      cancel();
    }
  }
}

/** Checks an idempotency key. `fetch` would trim its spaces, or fail as if the connection had broken. */
function idempotencyKey(key = randomToken()): string {
  if (/^[ -~]+$/.test(key) && key === key.trim()) return key;
  throw invalid("idempotencyKey must be printable ASCII, without spaces around it");
}

/**
 * Checks a node's URL, which may end with the base path. The error omits the URL, which could be a misplaced API key.
 */
function nodeUrl(text: unknown): string {
  const url = parseUrl(String(text).trim());
  if (url?.protocol !== "http:" && url?.protocol !== "https:") {
    throw invalid("A node's URL must be valid and begin with http:// or https://, as in http://127.0.0.1:8080");
  }
  if (url.username || url.password || url.search || url.hash) {
    throw invalid("A node's URL must have no user name, password, query or fragment. Pass the API key after the URL");
  }
  const path = url.pathname.replace(/\/+$/, "");
  return url.origin + (path.endsWith(BASE_PATH) ? path.slice(0, -BASE_PATH.length) : path);
}

function parseUrl(text: string): URL | undefined {
  try {
    return new URL(text);
  } catch {
    return undefined;
  }
}
