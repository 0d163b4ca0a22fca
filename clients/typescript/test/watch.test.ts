import assert from "node:assert/strict";
import { after, test, type TestContext } from "node:test";
import { InsiDB } from "insidb";
import { Cluster, until } from "./cluster.js";
import { collect, nextOf } from "./iteration.js";
import { serve } from "./servers.js";

const cluster = await Cluster.start();
after(() => cluster.stop());

for (const name of ["values", "cache"] as const) {
  test(`${name}: a watch has a snapshot, whole batches, bytes, large values and expiries`, async (t) => {
    const store = (await cluster.tenant()).db[name];
    const revision = await store.set("a b+/old", "1");
    const watch = await store.watch("a b+/", { snapshot: true, signal: t.signal });
    const entries = [{ type: "set", key: "a b+/old", value: "1", revision }];
    assert.deepEqual(await nextOf(watch, "snapshot"), { type: "snapshot", entries, revision });
    const large = "€\n\u2028x".repeat(100_000);
    await store.set("other", "x");
    await store.batch([
      { op: "set", key: "a b+/bytes", value: Uint8Array.of(255) },
      { op: "set", key: "a b+/large", value: large },
      { op: "delete", key: "a b+/old" },
    ]);
    const { changes } = await nextOf(watch, "changes");
    assert.deepEqual(
      changes.map((it) => [it.type, it.value]),
      [
        ["set", Uint8Array.of(255)],
        ["set", large],
        ["delete", undefined],
      ],
    );
    await store.touch("a b+/bytes", 1);
    assert.equal((await nextOf(watch, "changes")).changes[0]?.type, "touch");
    assert.equal((await nextOf(watch, "changes")).changes[0]?.reason, "expired");
  });
}

test("a watch of one key, without values, and after a revision", async (t) => {
  const { values } = (await cluster.tenant()).db;
  const options = { exact: true, values: false, signal: t.signal };
  const watch = await values.watch("k", options);
  const first = await values.set("k2", "x");
  const revision = await values.set("k", "x");
  for (const each of [watch, await values.watch("k", { ...options, after: first })]) {
    assert.deepEqual((await nextOf(each, "changes")).changes, [{ type: "set", key: "k", revision }]);
  }
});

test("close, a signal and break end a watch", async () => {
  const { values } = (await cluster.tenant()).db;
  const abort = new AbortController();
  const [closed, aborted, left] = [
    await values.watch(),
    await values.watch("", { signal: abort.signal }),
    await values.watch(),
  ];
  await Promise.all([closed.next(), aborted.next()]);
  const loops = Promise.all([collect(closed), collect(aborted)]);
  for await (const event of left) if (event.type === "alive") break;
  closed.close();
  abort.abort();
  await loops;
  assert((await left.next()).done);
  await assert.rejects(values.watch("", { signal: abort.signal }), { name: "AbortError" });
});

test("a watch and a mirror end with an error when their API key is deleted", async () => {
  const { db, key } = await cluster.tenant();
  await db.values.set("k", "v");
  const [watch, mirror] = [await db.values.watch(), await db.values.mirror()];
  await cluster.admin("/api/delete", { key });
  await assert.rejects(collect(watch), { code: "unauthorized" });
  await assert.rejects(collect(mirror), { code: "unauthorized" });
  assert.deepEqual([mirror.isConnected, mirror.error?.name], [false, "InsiDBError"]);
});

test("a loop over a mirror misses no change during its body, and ends at close", async () => {
  const { values } = (await cluster.tenant()).db;
  const mirror = await values.mirror();
  const seen = [];
  for await (const state of mirror) {
    seen.push(state.get("k"));
    if (state.get("k") === null) {
      await values.set("k", "v");
      await until("the change", () => mirror.get("k"));
    } else {
      mirror.close();
    }
  }
  assert.deepEqual(seen, [null, "v"]);
});

test("a mirror keeps its state during an outage, and is replaced after a reset", async (t) => {
  const { db } = await cluster.tenant();
  await db.cache.set("old", "1");
  const mirror = await db.cache.mirror("", { signal: t.signal });
  const watch = await db.cache.watch("", { signal: t.signal });
  await cluster.first.kill();
  await until("the mirror to notice", () => !mirror.isConnected);
  assert.equal(mirror.get("old"), "1");
  await assert.rejects(new InsiDB(cluster.urls, "key").values.set("k", "v"), {
    code: "unreachable",
    isRetrySafe: true,
  });
  await cluster.first.start();
  await nextOf(watch, "reset");
  const revision = await db.cache.set("new", "2");
  await until("the new key", () => mirror.get("new"));
  assert.deepEqual(
    [[...mirror.entries], mirror.revision, mirror.isConnected],
    [[["new", { value: "2", revision }]], revision, true],
  );
  assert.equal((await nextOf(watch, "changes")).revision, revision);
});

const frame = (id: number | "", event: string, data = {}) =>
  `id: ${id}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`;
const set = (id: number, revision: number, more?: true) =>
  frame(id, "set", { key: `k${revision}`, value: "v", revision, more });

/** A node that sends one of `streams` on each connection. It ends all but the last, unless it `hangs`. */
async function scripted(t: TestContext, streams: string[], { hangs = false } = {}) {
  const queries: string[] = [];
  const url = await serve(t, (request, response) => {
    const count = queries.push(request.url?.split("?prefix=")[1] ?? "");
    response.writeHead(200, { "content-type": "text/event-stream" }).write(streams[count - 1] ?? "");
    if (count < streams.length && !hangs) response.end();
  });
  return { values: new InsiDB(url, "key").values, queries };
}

test("an interrupted snapshot or batch is read again and reported once, and unknown events are skipped", async (t) => {
  const entry = frame("", "entry", { key: "k", value: "v", revision: 1 });
  const { values, queries } = await scripted(t, [
    entry,
    entry + frame(5, "live") + set(5, 6, true) + "id: 7\nevent: se",
    frame("", "alive") +
      set(5, 6, true) +
      set(7, 7) +
      ": comment\n\n" +
      frame(8, "novelty") +
      set(8, 9, true) +
      frame(10, "novelty"),
  ]);
  const watch = await values.watch("", { snapshot: true, signal: t.signal });
  assert.equal((await nextOf(watch, "snapshot")).entries.length, 1);
  assert.deepEqual(
    (await nextOf(watch, "changes")).changes.map((change) => change.key),
    ["k6", "k7"],
  );
  assert.equal((await nextOf(watch, "changes")).revision, 10);
  assert.deepEqual(queries, ["&snapshot=true", "&snapshot=true", "&after=5"]);
});

test("a silent connection is replaced", async (t) => {
  const { values } = await scripted(t, [frame(5, "alive"), ...Array<string>(50).fill(set(6, 6))], { hangs: true });
  const watch = await values.watch("", { silenceMs: 500, signal: t.signal });
  assert.match((await nextOf(watch, "disconnected")).error.message, /silent/);
  assert.equal((await nextOf(watch, "changes")).revision, 6);
});

test("a malformed event ends a watch", async (t) => {
  const { values } = await scripted(t, [frame(5, "alive") + frame(6, "set")]);
  await assert.rejects(collect(await values.watch()), { code: "unexpected_answer" });
});
