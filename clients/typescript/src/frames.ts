// One connection of a watch: opens it, cuts its bytes into server-sent events, and notices when the node falls silent.

import { InsiDBError } from "./error.js";
import { broken, unexpected } from "./failure.js";
import { onAbort, schedule } from "./time.js";
import type { Transport } from "./transport.js";

export interface Frame {
  id: string;
  event: string;
  data: string;
}

export interface Connection {
  node: string;
  path: string;
  silenceMs: number;
  signal: AbortSignal;
}

/** Yields the events of one connection. The end of the stream is an error too. */
export async function* frames(
  transport: Transport,
  { node, path, silenceMs, signal }: Connection,
): AsyncGenerator<Frame, never> {
  const abort = new AbortController();
  const unlink = onAbort(signal, () => abort.abort());
  // The timer runs only during a wait, because the time that the reader spends elsewhere is not the node's silence.
  const within = <T>(ms: number, wait: Promise<T>) =>
    wait.finally(schedule(ms, () => abort.abort(new Error(`silent for ${ms} ms`))));
  try {
    const response = await within(
      transport.timeoutMs,
      transport.open(node, path, { headers: {}, signal: abort.signal }),
    );
    if (!response.body || !response.headers.get("content-type")?.startsWith("text/event-stream")) {
      throw unexpected(node, response.status);
    }
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    let frame = { id: "", event: "", data: "" };
    let rest = "";
    for (;;) {
      const { done, value } = await within(silenceMs, reader.read());
      if (done) throw new Error("the node has ended the stream");
      // Only the new chunk is searched, so a large value costs linear time.
      const lines = decoder.decode(value, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const line of lines) {
        const [start, field] = /^(id|event|data): ?/.exec(line) ?? [];
        if (start !== undefined) frame[field as keyof Frame] = line.slice(start.length);
        if (line !== "") continue;
        if (frame.event !== "") yield frame;
        frame = { id: "", event: "", data: "" };
      }
    }
  } catch (error) {
    throw error instanceof InsiDBError ? error : broken(node, error);
  } finally {
    unlink();
    abort.abort();
  }
}
