// The data operations on one store. Every write names the revision that it replaces.
/** @import { Client } from "./client.js" */
import { apiUrl, hasCode, newIdempotencyKey } from "./client.js";

/**
 * @typedef {object} Entry
 * @property {string} key
 * @property {Uint8Array<ArrayBuffer>} value
 * @property {number} revision
 * @property {number} [expiresAtMs] On the clock of `performance.now()`.
 */

export const STORE_NAMES = { vs: "Value Store", cache: "Cache" };

/**
 * The text up to and with the last slash.
 * @param {string} key
 */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** @type {(revision: number) => Record<string, string>} */
function condition(revision) {
  if (revision === 0) return { "If-None-Match": "*" };
  return { "If-Match": `"${revision}"` };
}

export class Store {
  /**
   * @param {Client} client
   * @param {StoreId} id
   */
  constructor(client, id) {
    this.client = client;
    this.id = id;
    this.name = STORE_NAMES[id];
  }

  /** @type {(page: {prefix: string, after?: string, limit: number, delimiter?: string}, signal: AbortSignal) => Promise<Listing>} */
  list(page, signal) {
    const json = { ...page, entries: true, values: false };
    return this.client.json(`${this.id}/iterate`, { json, isData: true, signal });
  }

  /** @type {(key: string, signal?: AbortSignal) => Promise<Entry | undefined>} */
  async read(key, signal) {
    try {
      const response = await this.client.send(`${this.id}/raw`, { query: { key }, isData: true, signal });
      const ttlMs = response.headers.get("X-InsiDB-TTL-Ms");
      const expiresAtMs = ttlMs === null ? undefined : performance.now() + Number(ttlMs);
      const revision = Number(response.headers.get("X-InsiDB-Revision"));
      return { key, revision, expiresAtMs, value: new Uint8Array(await response.arrayBuffer()) };
    } catch (error) {
      if (hasCode(error, "key_not_found")) return undefined;
      throw error;
    }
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
