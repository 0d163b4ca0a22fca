import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { request } from "node:http";
import { delimiter, join } from "node:path";
import { test } from "node:test";
import { chromium } from "playwright-core";
import { Cluster, PACKAGE } from "./cluster.js";
import { serve } from "./servers.js";

function findChromium(): string {
  const directories = (process.env.PATH ?? "").split(delimiter);
  const candidates = ["chromium-headless-shell", "chromium"].flatMap((name) =>
    directories.map((dir) => join(dir, name)),
  );
  const path = process.env.CHROMIUM ?? candidates.find((candidate) => existsSync(candidate));
  assert(path, "Chromium is missing. Install it, or set CHROMIUM");
  return path;
}

test("the example shows live flags in Chromium", async (t) => {
  let config = "";
  const files: Parameters<typeof serve>[1] = (request, response) => {
    const path = join(PACKAGE, new URL(request.url ?? "", origin).pathname);
    if (!existsSync(path)) return void response.writeHead(404).end();
    response.setHeader("content-type", path.endsWith(".js") ? "text/javascript" : "text/html");
    response.end(path.endsWith("config.js") ? config : readFileSync(path));
  };
  const [origin, unlisted] = [await serve(t, files), await serve(t, files)];
  const cluster = await Cluster.start({ env: { INSIDB_CORS_ORIGINS: origin } });
  t.after(() => cluster.stop());
  const { db, key } = await cluster.tenant();
  const alias = await cluster.alias(key, { read: ["flags/"] });
  const { url } = cluster.first;
  config = `export const url = "${url}", alias = "${alias}";`;
  await db.values.set("flags/theme", "<b>dark</b>");
  await db.values.set("private", "hidden");

  const browser = await chromium.launch({ executablePath: findChromium() });
  t.after(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(90_000);
  const status = (text: RegExp) => page.getByRole("status").filter({ hasText: text }).waitFor();
  await page.goto(`${unlisted}/examples/live-flags/index.html`);
  await status(/^Stopped: .*cors_origins/);
  await page.goto(`${origin}/examples/live-flags/index.html`);
  await status(/^Live$/);
  assert.deepEqual(await page.locator("li").allTextContents(), ["flags/theme: <b>dark</b>"]);
  assert(await page.locator("#sale").isHidden());
  await db.values.set("flags/sale", "on");
  await page.locator("#sale").waitFor();

  // The page's alias can only read its prefix. The parent shows that writes, bytes and locks work in a browser too.
  const results = await page.evaluate(`(async ([url, alias, key]) => {
    const { InsiDB } = await import("insidb");
    const [visitor, owner] = [new InsiDB(url, alias).values, new InsiDB(url, key).values];
    const code = (call) => call.catch((error) => error.code);
    const lock = await owner.lock("lock");
    await owner.set("bytes", Uint8Array.of(255));
    return [await code(visitor.set("flags/sale", "off")), await code(visitor.get("private")), await visitor.get("flags/none"),
      [...await owner.getBytes("bytes")], lock.revision > 0, await lock.release()];
  })(${JSON.stringify([url, alias, key])})`);
  assert.deepEqual(results, ["forbidden", "forbidden", null, [255], true, true]);

  await cluster.first.kill();
  await status(/^Reconnecting$/);
  assert(await page.locator("#sale").isVisible());
  await cluster.first.start();
  await db.values.delete("flags/sale");
  await page.locator("#sale").waitFor({ state: "hidden" });
  await status(/^Live$/);
});

test("Chromium never shows one tenant the value of another", async (t) => {
  const origin = await serve(t, (_, response) => response.end());
  const cluster = await Cluster.start({ env: { INSIDB_CORS_ORIGINS: origin } });
  t.after(() => cluster.stop());
  const [first, second] = [await cluster.tenant(), await cluster.tenant()];
  assert.equal(await first.db.values.set("k", "of the first"), await second.db.values.set("k", "of the second"));
  // Until it is upgraded, this node lets browsers store values, as earlier releases did.
  let [isUpgraded, revalidations] = [false, 0];
  const upgrading = await serve(t, (incoming, outgoing) => {
    const { method, headers, url = "" } = incoming;
    if (headers["if-none-match"]) revalidations++;
    const forwarded = request(cluster.first.url + url, { method, headers }, (response) => {
      if (!isUpgraded) response.headers["cache-control"] = "no-cache";
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
    });
    forwarded.end();
  });

  const browser = await chromium.launch({ executablePath: findChromium() });
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.goto(origin);
  const read = (node: string, key: string, cache: string, headers = {}) => {
    const options = JSON.stringify({ cache, headers: { authorization: key, ...headers } });
    return page.evaluate(
      `fetch("${node}/db/api/v1/vs/raw?key=k", ${options}).then((it) => it.ok ? it.text() : it.status)`,
    );
  };
  for (const cache of ["default", "no-cache", "force-cache"]) {
    assert.equal(await read(cluster.first.url, first.key, cache), "of the first");
    assert.equal(await read(cluster.first.url, second.key, cache), "of the second");
  }
  for (const cache of ["default", "no-cache"]) {
    isUpgraded = false;
    assert.equal(await read(upgrading, first.key, cache), "of the first");
    [isUpgraded, revalidations] = [true, 0];
    assert.equal(await read(upgrading, second.key, cache), "of the second");
    assert.equal(revalidations, 1, "the browser had not stored the first value");
  }
  assert.equal(await read(cluster.first.url, first.key, "no-store", { "if-none-match": '"1"' }), 304);
});
