import assert from "node:assert/strict";
import { test } from "node:test";
import { InsiDB } from "insidb";
import { Cluster, PACKAGE } from "./cluster.js";
import { run } from "./process.js";

test("TLS works with a trusted certificate, and only with one", async (t) => {
  const cluster = await Cluster.start({ flags: ["--certificate-for", "127.0.0.1"] });
  t.after(() => cluster.stop());
  const url = cluster.first.url.replace("http:", "https:");

  const untrusting = new InsiDB(url, cluster.rootKey, { triesMax: 1 });
  await assert.rejects(untrusting.values.set("k", "v"), { code: "unreachable", message: /certificate/ });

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
