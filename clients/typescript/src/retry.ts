// The retry policy, which is that of the Rust SDK.

import { hasCode, type InsiDBError } from "./error.js";

const BACKOFF_MS = 50;
/** The longest pause. If the server asks for a longer one, the caller gets the error instead. */
const PAUSE_MS_MAX = 5_000;

/**
 * The pause after round number `round`, from 1. It is jittered, so that clients that failed together do not retry
 * together.
 */
export function backoffMs(round: number): number {
  return Math.min(BACKOFF_MS * 2 ** (round - 1), PAUSE_MS_MAX) * (0.5 + Math.random() / 2);
}

/**
 * The pause after try number `tried` (from 1) failed with `error`, or null to give up.
 *
 * After a failure that concerns one node, the next node is tried at once, and there are `triesMax` rounds over all
 * nodes. Any other failure pauses after each try, and ends after `triesMax` tries or one for each node. A rate limit is
 * left to the caller.
 */
export function pauseMs(error: InsiDBError, tried: number, nodes: number, triesMax: number): number | null {
  const isOneNode = hasCode(error, "unreachable", "no_leader", "no_quorum", "disk_full", "leader_elsewhere");
  const limit = isOneNode ? triesMax * nodes : Math.max(triesMax, nodes);
  const isRetried = error.isRetrySafe ? error.status !== 429 : error.code === "outcome_unknown";
  if (!isRetried || tried >= limit) return null;
  if (isOneNode && tried % nodes !== 0) return 0;
  const asked = error.retryAfterMs ?? 0;
  return asked > PAUSE_MS_MAX ? null : Math.max(asked, backoffMs(Math.ceil(tried / nodes)));
}
