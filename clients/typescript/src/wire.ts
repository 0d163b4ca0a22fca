// Values, entries and writes, and their form in the JSON of the HTTP API.

import { checkOptions, checkText, invalid } from "./arguments.js";

/** A value. The server stores bytes, so a read returns a string if they are UTF-8, and a Uint8Array otherwise. */
export type Value = string | Uint8Array;

export interface Entry {
  key: string;
  value: Value;
  /** The revision at which the key was last written. */
  revision: number;
  /** The remaining time to live, if the key expires. */
  ttlMs?: number;
}

/** One change in a watch. */
export interface Change extends Omit<Entry, "value"> {
  type: "set" | "touch" | "delete";
  /** The new value of a set, unless the watch has `values: false`. */
  value?: Value;
  /** `expired` or `evicted`, if no client deleted the key. */
  reason?: string;
}

/** A write takes at most one condition. */
export interface Condition {
  /** The key must have been last written at this revision. 0 means that the key must not exist. */
  ifRevision?: number;
  /** The key must hold this value. */
  ifValue?: Value;
}

/** Without either option, a write removes the key's expiry. */
export interface Expiry {
  /** The key expires this many milliseconds after the write. */
  ttlMs?: number;
  /** The key keeps its current expiry. */
  keepTtl?: boolean;
}

/** One write of a batch. */
export type Write =
  | ({ op: "set"; key: string; value: Value } & Expiry & Condition)
  | { op: "setnx"; key: string; value: Value; ttlMs?: number }
  | ({ op: "cas"; key: string; oldValue: Value; newValue: Value } & Expiry)
  | ({ op: "delete" | "check"; key: string } & Condition)
  | ({ op: "bump"; key: string; by?: number | bigint; ttlMs?: number } & Condition)
  | ({ op: "touch"; key: string; ttlMs: number | null } & Condition);

const CONDITION = ["ifRevision", "ifValue"];

/** The arguments and the options of each operation. */
export const FIELDS: Record<Write["op"], { args: string[]; options: string[] }> = {
  set: { args: ["value"], options: ["ttlMs", "keepTtl", ...CONDITION] },
  setnx: { args: ["value"], options: ["ttlMs"] },
  cas: { args: ["oldValue", "newValue"], options: ["ttlMs", "keepTtl"] },
  delete: { args: [], options: CONDITION },
  check: { args: [], options: CONDITION },
  bump: { args: ["by"], options: ["ttlMs", ...CONDITION] },
  touch: { args: ["ttlMs"], options: CONDITION },
};

/** The body of a write, without its `op`. */
export function encodeWrite(write: Write): Record<string, unknown> {
  if (!Object.hasOwn(FIELDS, write?.op))
    throw invalid(`A write's op must be one of: ${Object.keys(FIELDS).join(", ")}`);
  const { args, options } = FIELDS[write.op];
  checkOptions(write, ["op", "key", ...args, ...options]);
  checkText("key", write.key);
  const body: Record<string, unknown> = { key: write.key };
  for (const name of [...args, ...options]) {
    const value = (write as unknown as Record<string, unknown>)[name];
    if (value === undefined && options.includes(name)) continue;
    const field = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    if (name === "by") body.value = integerText(value === undefined ? 1 : value);
    else if (!field.endsWith("value")) body[field] = value;
    else if (value instanceof Uint8Array) body[`${field}_base64`] = toBase64(value);
    else body[field] = valueText(name, value);
  }
  return body;
}

function valueText(name: string, value: unknown): string {
  if (typeof value !== "string") {
    throw invalid(
      `${name} must be a string or a Uint8Array. Convert other data first, for example with JSON.stringify`,
    );
  }
  checkText(name, value);
  return value;
}

function integerText(value: unknown): string {
  if (typeof value !== "bigint" && !Number.isSafeInteger(value)) {
    throw invalid("The increment must be an integer. Pass a bigint for one beyond 2^53");
  }
  return String(value);
}

/** An entry or a change, as the server sends it. */
export interface WireEntry {
  key: string;
  revision: number;
  value?: string;
  value_base64?: string;
  ttl_ms?: number;
  size?: number;
  reason?: string;
  more?: boolean;
}

/** Decodes an entry, a change or a key's size. The request determines which fields `T` has. */
export function decodeEntry<T = Entry>(wire: WireEntry): T {
  const { key, revision, size, reason, ttl_ms: ttlMs, value_base64: base64 } = wire;
  const value = base64 === undefined ? wire.value : fromBase64(base64);
  const fields = Object.entries({ key, value, size, revision, ttlMs, reason });
  return Object.fromEntries(fields.filter(([, field]) => field !== undefined)) as T;
}

export function toBase64(bytes: Uint8Array): string {
  // A function call takes a limited number of arguments.
  const CHUNK_BYTES = 8192;
  let binary = "";
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
    binary += String.fromCharCode(...bytes.subarray(at, at + CHUNK_BYTES));
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
