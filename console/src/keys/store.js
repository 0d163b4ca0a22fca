// The data operations on one store. A write of a value names the revision that it replaces.
/** @import { Client, Options } from "../session/client.js" */
import { ApiError, apiUrl, hasCode, newIdempotencyKey } from "../session/client.js";
import { COMMAND_HEADERS, NO_TOUCH, commandsPath } from "../session/databases.js";

/**
 * @typedef {object} Entry
 * @property {string} key
 * @property {Uint8Array<ArrayBuffer>} value
 * @property {{type: CollectionType, length: number, size: number}} [collection] The value is then empty.
 * @property {number} revision
 * @property {number} [expiresAtMs] On the clock of `performance.now()`.
 */

/** @typedef {{after?: string, after_base64?: string, delimiter?: string}} PageStart */

/** @param {string} base64 */
export const fromBase64 = (base64) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));

/** @type {(base64: string) => string} Bytes that are not UTF-8 become U+FFFD. */
export const looseText = (base64) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(fromBase64(base64));

/** @type {(error: Error) => never} Rewrites a Redis error as a sentence, without its code and its position in a script. */
function throwSentence(error) {
  if (!hasCode(error, "command_failed")) throw error;
  const text = error.message.replace(/^[A-Z]+ | script: \w+, on @.*|\.$/g, "");
  throw new Error(`${text.charAt(0).toUpperCase()}${text.slice(1)}.`, { cause: error });
}

/** @type {(revision: number) => Record<string, string>} */
function condition(revision) {
  if (revision === 0) return { "If-None-Match": "*" };
  return { "If-Match": `"${revision}"` };
}

export class Store {
  /**
   * @param {Client} client
   * @param {StoreId} id The path of its routes.
   * @param {string} name As in a sentence, after "the".
   */
  constructor(client, id, name) {
    this.client = client;
    this.id = id;
    this.name = name;
  }

  /** @type {(page: PageStart & {prefix: string, limit: number}, signal: AbortSignal) => Promise<Listing>} */
  list(page, signal) {
    const json = { ...page, entries: true, values: false, types: "all" };
    return this.client.json(`${this.id}/iterate`, { json, isData: true, signal });
  }

  /** @type {(key: string, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async read(key, signal) {
    try {
      const options = { query: { key }, headers: NO_TOUCH, isData: true, signal };
      const response = await this.client.send(`${this.id}/raw`, options);
      const ttlMs = response.headers.get("X-InsiDB-TTL-Ms");
      const expiresAtMs = ttlMs === null ? undefined : performance.now() + Number(ttlMs);
      const revision = Number(response.headers.get("X-InsiDB-Revision"));
      return { key, revision, expiresAtMs, value: new Uint8Array(await response.arrayBuffer()) };
    } catch (error) {
      if (hasCode(error, "key_not_found")) return undefined;
      if (hasCode(error, "wrong_type")) return this.#readCollection(key, signal);
      throw error;
    }
  }

  /** @type {(key: string, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async #readCollection(key, signal) {
    const options = { json: { keys: [key], types: "all" }, headers: NO_TOUCH, isData: true, signal };
    const [found] = (await this.client.json(`${this.id}/get`, options)).entries;
    if (!found?.type) return this.read(key, signal);
    const expiresAtMs = found.ttl_ms && performance.now() + found.ttl_ms;
    return { key, revision: found.revision, expiresAtMs, value: new Uint8Array(), collection: found };
  }

  /**
   * Executes a Redis command, or a list of them as a transaction. The strings of its result are in base64.
   * @type {(words: unknown[], options: Options) => Promise<any>}
   */
  async command(words, options) {
    const request = { json: words, headers: COMMAND_HEADERS, isData: true, ...options };
    const path = commandsPath(this.id) + (Array.isArray(words[0]) ? "/multi-exec" : "");
    const body = await this.client.json(path, request).catch(throwSentence);
    if (!Array.isArray(body)) return body.result;
    return body.map(({ result, error }) =>
      error ? throwSentence(new ApiError(400, "command_failed", error)) : result,
    );
  }

  /**
   * Executes a Redis command that writes.
   * @type {(words: unknown[]) => Promise<any>}
   */
  change(words) {
    return this.command(words, { idempotencyKey: newIdempotencyKey(), keepsUnknown: true });
  }

  /**
   * @param {string} key
   * @param {Blob} body
   * @param {number} revision 0 if the key must not exist.
   * @param {number | "keep" | "never"} ttlMs
   */
  async write(key, body, revision, ttlMs) {
    /** @type {Record<string, string>} */
    const query = { key };
    if (ttlMs === "keep") query.keep_ttl = "true";
    else if (ttlMs !== "never") query.ttl_ms = String(ttlMs);
    const options = { query, body, headers: condition(revision), idempotencyKey: newIdempotencyKey(), isData: true };
    await this.client.send(`${this.id}/raw`, { method: "PUT", ...options });
  }

  /** @type {(key: string, ttlMs: number | "never") => Promise<void>} */
  async touch(key, ttlMs) {
    const json = { key, ttl_ms: ttlMs === "never" ? null : ttlMs };
    await this.client.send(`${this.id}/touch`, { json, idempotencyKey: newIdempotencyKey(), isData: true });
  }

  /** @param {Entry} entry */
  async delete({ key, revision }) {
    const options = { query: { key }, headers: condition(revision), idempotencyKey: newIdempotencyKey(), isData: true };
    await this.client.send(`${this.id}/raw`, { method: "DELETE", ...options });
  }

  /**
   * A shell command that reads the key. It takes the API key from the environment.
   * @param {string} key
   */
  curl(key) {
    const url = apiUrl(`${this.id}/raw`, { key }).href.replaceAll("'", "%27");
    return `curl --fail-with-body -H "Authorization: Bearer $INSIDB_API_KEY" '${url}'`;
  }
}
