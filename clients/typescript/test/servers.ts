// HTTP servers on loopback: a stand-in for faults that a real node does not show on demand, and a proxy.

import { once } from "node:events";
import { createServer, request, type IncomingMessage, type RequestListener, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import type { TestContext } from "node:test";

/** Serves `listener` until the test ends. Returns the URL. */
export async function serve(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Answers with a problem document. */
export function refuse(response: ServerResponse, status: number, code: string, headers = {}): void {
  response.writeHead(status, headers).end(JSON.stringify({ code, detail: `Refused with ${code}` }));
}

/** A proxy for `target`. It cuts the connection in place of each response for which `drops` returns true. */
export function proxy(t: TestContext, target: string, drops: (request: IncomingMessage) => boolean): Promise<string> {
  return serve(t, (incoming, outgoing) => {
    const forwarded = request(target + incoming.url, {
      method: incoming.method,
      headers: incoming.headers,
      agent: false,
    });
    forwarded.on("response", (response) => {
      if (drops(incoming)) outgoing.destroy();
      else response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
    });
    forwarded.on("error", () => outgoing.destroy());
    outgoing.on("close", () => forwarded.destroy());
    incoming.pipe(forwarded);
  });
}
