/** What is known about a failure, besides its code and message. */
export interface ErrorDetails {
  isRetrySafe?: boolean;
  status?: number;
  retryAfterMs?: number;
  requestId?: string;
  failedWrite?: number;
  cause?: unknown;
}

/** Why a call failed. No message holds an API key or a value. */
export class InsiDBError extends Error {
  override readonly name = "InsiDBError";
  /**
   * The server's stable code, such as `rate_limited` or `outcome_unknown`, or one of the client's own:
   * `invalid_argument`, `unreachable`, `unexpected_answer`, `lock_held` or `lock_lost`.
   */
  readonly code: string;
  /**
   * Whether repeating the call is safe and may succeed. False if it would be refused again, or may have been applied.
   */
  readonly isRetrySafe: boolean;
  /** The HTTP status, if a node answered. */
  readonly status: number | undefined;
  /** How long the server asks to wait before the next try. */
  readonly retryAfterMs: number | undefined;
  /** The request's ID in the node's log. */
  readonly requestId: string | undefined;
  /** The index of the write that made a batch fail, from 0. */
  readonly failedWrite: number | undefined;

  constructor(code: string, message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = code;
    this.isRetrySafe = details.isRetrySafe ?? false;
    this.status = details.status;
    this.retryAfterMs = details.retryAfterMs;
    this.requestId = details.requestId;
    this.failedWrite = details.failedWrite;
  }
}

/** Whether `error` is an InsiDBError with one of `codes`. */
export function hasCode(error: unknown, ...codes: string[]): error is InsiDBError {
  return error instanceof InsiDBError && codes.includes(error.code);
}

/** Resolves to null if `call` fails with one of `codes`. */
export async function nullOn<T>(codes: string[], call: Promise<T>): Promise<T | null> {
  try {
    return await call;
  } catch (error) {
    if (hasCode(error, ...codes)) return null;
    throw error;
  }
}
