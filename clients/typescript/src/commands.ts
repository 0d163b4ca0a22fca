// Redis commands as the HTTP API takes them, and their replies.

import { invalid } from "./arguments.js";
import { InsiDBError } from "./error.js";
import { fromBase64, toBase64 } from "./wire.js";

/** A command's name and arguments, such as `["HSET", "user:7", "visits", 3]`. */
export type Command = readonly (string | number | bigint | Uint8Array)[];

/**
 * A reply as in RESP2. Bytes are a string if they are UTF-8, and an integer is a bigint if a number cannot hold it
 * exactly. A command that has failed has its error as its reply.
 */
export type Reply = string | Uint8Array | number | bigint | null | InsiDBError | Reply[];

type WireReply = string | number | null | { integer: string } | { error: string } | WireReply[];
export type WireResult = { result: WireReply } | { error: string };

export function encodeCommands(commands: readonly Command[]): object[] {
  const encode = (argument: unknown) => {
    if (argument instanceof Uint8Array) return { base64: toBase64(argument) };
    if (typeof argument === "string") return argument;
    if (typeof argument === "number" || typeof argument === "bigint") return String(argument);
    throw invalid("An argument of a command must be a string, a number, a bigint or a Uint8Array");
  };
  if (!Array.isArray(commands) || !commands.every(Array.isArray)) throw invalid("commands must be an array of arrays");
  return commands.map((command: Command) => command.map(encode));
}

/** Rewrites the integers in a JSON text that `JSON.parse` would round as `{"integer": "digits"}`. */
export function markLargeIntegers(json: string): string {
  if (!/\d{16}/.test(json)) return json;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d{16,}/g, (token) =>
    token.startsWith('"') || Number.isSafeInteger(Number(token)) ? token : `{"integer":"${token}"}`,
  );
}

export function decodeResult(wire: WireResult): Reply {
  if ("error" in wire) return decodeReply(wire);
  return wire.result === "OK" ? "OK" : decodeReply(wire.result);
}

function decodeReply(wire: WireReply): Reply {
  if (wire === null || typeof wire === "number") return wire;
  if (Array.isArray(wire)) return wire.map(decodeReply);
  if (typeof wire === "object")
    return "integer" in wire ? BigInt(wire.integer) : new InsiDBError("command_failed", wire.error);
  const bytes = fromBase64(wire);
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return bytes;
  }
}
