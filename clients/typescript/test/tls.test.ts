import assert from "node:assert/strict";
import { test } from "node:test";
import { InsiDB, type InsiDBError } from "insidb";
import { Cluster, PACKAGE } from "./cluster.js";
import { run } from "./process.js";
import { refuse, serve } from "./servers.js";

test("TLS works with a trusted certificate, and only with one", async (t) => {
  const cluster = await Cluster.start({ flags: ["--certificate-for", "127.0.0.1"] });
  t.after(() => cluster.stop());
  const url = cluster.first.url.replace("http:", "https:");

  const untrusting = new InsiDB(url, cluster.rootKey, { triesMax: 1 });
  await assert.rejects(untrusting.values.set("k", "v"), { code: "unreachable", message: /certificate/ });
  const plain = new InsiDB(url.replace("https:", "http:"), cluster.rootKey, { triesMax: 1 });
  await assert.rejects(plain.values.set("k", "v"), { code: "unexpected_answer", message: /use https:/ });

  // Neither a node that is down nor the cluster that the tenant has left hides the cause, in any order.
  const old = await serve(t, (_, response) => refuse(response, 421, "moved", { "x-insidb-moved-to": url }));
  const down = await serve(t, (_, response) => response.destroy());
  for (const urls of [
    [url, down],
    [url, down, old],
    [old, url, down],
  ]) {
    const { values } = new InsiDB(urls, "key", { triesMax: 1 });
    for (const call of [() => values.get("k"), () => values.watch()]) {
      await assert.rejects(call, ({ code, message }: InsiDBError) => {
        assert.equal(code, "unreachable");
        assert.match(message, new RegExp(`No answer from ${url}: [^.]*certificate.*NODE_EXTRA_CA_CERTS`));
        assert.equal(message.includes(`${down}:`), !urls.includes(old), message);
        assert.equal(message.endsWith(`moved there from ${old}`), urls.includes(old), message);
        return true;
      });
    }
  }

  // Node reads NODE_EXTRA_CA_CERTS only at its start.
  const script = `import { InsiDB } from "insidb";
    const { values } = new InsiDB(process.env.URL, process.env.KEY, { triesMax: 20 });
    await values.set("k", "over TLS");
    const mirror = await values.mirror("k");
    console.log(await values.get("k"), mirror.get("k"));
    mirror.close();`;
  const env = { URL: url, KEY: cluster.rootKey, NODE_EXTRA_CA_CERTS: cluster.first.path("public_tls_certificate") };
  assert.equal(
    await run(process.execPath, ["--input-type=module", "--eval", script], { cwd: PACKAGE, env }),
    "over TLS over TLS\n",
  );
});
