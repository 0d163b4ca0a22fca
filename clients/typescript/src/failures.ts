// Chooses the error that a call reports when several nodes have failed, as the Rust SDK does.
//
// 1. A node that refers the client to its tenant's new cluster has not failed. Once there is such a referral, only the
//    failures of that cluster's nodes count.
// 2. A node's response says more than another node's silence.
// 3. If no node was reached, the error has the cause for each.

import { InsiDBError } from "./error.js";

/** The error of a node whose tenant has moved to nodes that the client knows. It is skipped as if it were down. */
export class Referral extends InsiDBError {
  readonly targets: string[];

  constructor(node: string, targets: string[], cause: InsiDBError) {
    super("unreachable", `The API key has moved from ${node} to ${targets.join(", ")}`, { isRetrySafe: true, cause });
    this.targets = targets;
  }
}

/** The latest failure of each node during one call. */
export class Failures {
  readonly #latest = new Map<string, InsiDBError>();

  record(node: string, error: InsiDBError): void {
    this.#latest.delete(node);
    this.#latest.set(node, error);
  }

  /** The error to report for a call that gives up with `last`. */
  explain(last: InsiDBError): InsiDBError {
    const latest = [...this.#latest].reverse();
    const moved = latest.find((entry): entry is [string, Referral] => entry[1] instanceof Referral);
    if (!last.isRetrySafe || (!moved && last.code !== "unreachable")) return last;
    const errors = latest.filter(([node]) => moved?.[1].targets.includes(node) ?? true).map(([, error]) => error);
    const said = errors.find((error) => error.code !== "unreachable");
    if (said || !errors[0]) return said ?? last;
    const messages = errors.map((error) => error.message);
    if (moved) messages.push(`The API key has moved there from ${moved[0]}`);
    return new InsiDBError("unreachable", messages.join(". "), { isRetrySafe: true, cause: errors[0].cause });
  }
}
