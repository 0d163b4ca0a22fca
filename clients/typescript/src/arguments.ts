// Checks only the mistakes that the server would never see. The server checks everything else.

import { InsiDBError } from "./error.js";

/** The error for a call that was not sent. */
export function invalid(message: string): InsiDBError {
  return new InsiDBError("invalid_argument", message);
}

/** Rejects an unknown option, so that a misspelt condition or expiry is not dropped unnoticed. */
export function checkOptions(options: unknown, known: readonly string[]): void {
  if (typeof options !== "object" || options === null) {
    throw invalid(`The options must be an object with any of: ${known.join(", ")}`);
  }
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) throw invalid(`There is no option "${unknown}". The options are: ${known.join(", ")}`);
}

/** Rejects anything but a number from `min` up. */
export function checkAtLeast(name: string, value: unknown, min: number): void {
  if (typeof value !== "number" || !(value >= min)) throw invalid(`${name} must be a number of at least ${min}`);
}

/** Rejects anything but well-formed text. UTF-8 has no encoding for half of a surrogate pair. */
export function checkText(name: string, value: unknown): asserts value is string {
  if (typeof value !== "string") throw invalid(`${name} must be a string, not ${typeof value}`);
  if (/\p{Surrogate}/u.test(value)) throw invalid(`${name} is not valid Unicode: it has half of a surrogate pair`);
}

/** Encodes a request body. `JSON.stringify` alone turns NaN into null, which in a touch would remove the expiry. */
export function toJson(body: object): string {
  return JSON.stringify(body, (name, value: unknown) => {
    if (typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value))) {
      throw invalid(`${name} must be a finite number`);
    }
    return value;
  });
}
