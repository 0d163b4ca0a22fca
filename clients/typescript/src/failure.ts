// Turns a failed request into an InsiDBError, and decides whether a write may have been applied.

import { InsiDBError, type ErrorDetails } from "./error.js";

/** The codes from 500 up that prove that a request had no effect. */
const NO_EFFECT = ["no_leader", "no_quorum", "overloaded", "disk_full", "memory_full", "upgrade_unfinished"];
const TRANSIENT_STATUSES = [307, 408, 429, 502, 503, 504];
/** Node's codes for failures before the first byte of a request. A browser does not tell why a request failed. */
const NEVER_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$/;
/** Node's codes for a certificate that it does not accept. The request was not sent either. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^(INVALID_CA|INVALID_PURPOSE|PATH_LENGTH_EXCEEDED|HOSTNAME_MISMATCH)$/;

/** The error for a write that may or may not have been applied. */
export function outcomeUnknown(reason: string, details: ErrorDetails): InsiDBError {
  const message = `${reason}. The write may have been applied: read the key before you repeat it`;
  return new InsiDBError("outcome_unknown", message, { ...details, isRetrySafe: false });
}

/** The error for a response that InsiDB does not give. */
export function unexpected(node: string, status: number, isWrite = false): InsiDBError {
  const message = `${node} answered with status ${status}, but not as InsiDB does. Check the URL, and any proxy in between`;
  if (isWrite && (status < 300 || status >= 500)) return outcomeUnknown(message, { status });
  return new InsiDBError("unexpected_answer", message, { status, isRetrySafe: TRANSIENT_STATUSES.includes(status) });
}

/** The error for a request that got no complete response. */
export function broken(node: string, thrown: unknown, isWrite = false): InsiDBError {
  let cause = thrown;
  while (cause instanceof Error && cause.cause instanceof Error) cause = cause.cause;
  const { code = "", syscall, message = "" } = (cause ?? {}) as { code?: string; syscall?: string; message?: string };
  const reason = `No answer from ${node}: ${message.trim() || code}`;
  const isUntrusted = UNTRUSTED.test(code);
  if (isWrite && syscall !== "connect" && !isUntrusted && !NEVER_SENT.test(code))
    return outcomeUnknown(reason, { cause });
  const advice = isUntrusted
    ? "the URL's host matches the node's certificate, and that NODE_EXTRA_CA_CERTS has its issuer"
    : "document" in globalThis
      ? "the node runs, that the browser trusts its certificate, and that its cors_origins lists this page"
      : "the node runs and that the URL is right";
  return new InsiDBError("unreachable", `${reason}. Check that ${advice}`, { isRetrySafe: true, cause });
}

/** The error for a response that is not a success. */
export function refused(node: string, response: Response, body: string, isWrite: boolean): InsiDBError {
  if (response.type === "opaqueredirect") {
    const message = `${node} redirects to the leader, which a browser cannot follow. Give the client the URLs of all nodes`;
    return new InsiDBError("leader_elsewhere", message, { status: 307, isRetrySafe: true });
  }
  const { status, headers } = response;
  if (body.startsWith("This port requires TLS")) {
    return new InsiDBError("unexpected_answer", `${node}: ${body.trim()}`, { status, isRetrySafe: true });
  }
  const { code, detail } = (parseObject(body) ?? {}) as { code?: unknown; detail?: unknown };
  if (typeof code !== "string" || typeof detail !== "string") return unexpected(node, status, isWrite);
  const number = (name: string) => (/^\d+$/.test(headers.get(name) ?? "") ? Number(headers.get(name)) : undefined);
  const retryAfterS = number("retry-after");
  const details = {
    status,
    isRetrySafe: TRANSIENT_STATUSES.includes(status) && number("x-ratelimit-limit") !== 0,
    retryAfterMs: retryAfterS === undefined ? undefined : retryAfterS * 1000,
    requestId: headers.get("x-request-id") ?? undefined,
    failedWrite: number("x-insidb-failed-write"),
  };
  if (isWrite && status >= 500 && !NO_EFFECT.includes(code)) return outcomeUnknown(`${node}: ${detail}`, details);
  return new InsiDBError(code, detail, details);
}

/** Parses a JSON object. Returns undefined for any other text. */
export function parseObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}
