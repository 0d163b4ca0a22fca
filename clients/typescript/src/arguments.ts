// Checks only the mistakes that the server would never see. The server checks everything else.

import { InsiDBError } from "./error.js";

/** The error for a call that was not sent. */
export function invalid(message: string): InsiDBError {
  return new InsiDBError("invalid_argument", message);
}

/** The options that would take a value of another type for its opposite, or for none. */
const TYPES: Record<string, string> = {
  exact: "boolean",
  idempotencyKey: "string",
  ifRevision: "number",
  keepTtl: "boolean",
  snapshot: "boolean",
  stale: "boolean",
  values: "boolean",
};

/** Rejects an option that the call would not honour, so that a misspelt condition or expiry is not dropped unnoticed. */
export function checkOptions(options: unknown, known: readonly string[]): void {
  const list = known.join(", ");
  if (!isRecord(options, known)) throw invalid(`The options must be an object with any of: ${list}`);
  for (const [name, value] of Object.entries(options)) {
    if (!known.includes(name)) {
      const meant = nearest(name, known);
      throw invalid(
        `There is no option "${name}".${meant ? ` Did you mean "${meant}"?` : ""} The options are: ${list}`,
      );
    }
    const type = TYPES[name];
    if (type && value !== undefined && typeof value !== type) throw invalid(`${name} must be a ${type}`);
  }
}

/** Rejects options for a method that has none. JavaScript would drop them. */
export function checkNoOptions(method: string, rest: readonly unknown[]): void {
  if (rest.some((argument) => isRecord(argument, []))) throw invalid(`${method} takes no options`);
}

/** Rejects arguments after the options, such as a condition in an object of its own. */
export function checkLast(rest: readonly unknown[]): void {
  if (rest.some((argument) => isRecord(argument, []))) throw invalid("All options must be in one object");
}

/** Whether all options are the object's own fields. Those of a Map or a prototype would be lost in a copy. */
function isRecord(options: unknown, known: readonly string[]): options is object {
  if (Object.prototype.toString.call(options) !== "[object Object]") return false;
  return known.every((name) => Object.hasOwn(options as object, name) || !(name in (options as object)));
}

/** The known name that shares the largest part of its pairs of letters with `name`, if that is half or more. */
function nearest(name: string, known: readonly string[]): string | undefined {
  const pairs = (word: string) => {
    const letters = ` ${word.toLowerCase().replace(/[_-]/g, "")} `;
    return Array.from(letters.slice(1), (_, at) => letters.slice(at, at + 2));
  };
  const given = pairs(name);
  const likeness = (other: string) =>
    (2 * pairs(other).filter((pair) => given.includes(pair)).length) / (pairs(other).length + given.length);
  return known.filter((other) => likeness(other) >= 0.5).sort((one, other) => likeness(other) - likeness(one))[0];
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
